//! Mounts the machine's state: /var and the writable layer of /etc. They are on the state disk, or in memory if there
//! is no such disk.

use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;

use hostos_stage1::console;
use hostos_stage1::mounts::{MountError, mount_at, mount_virtual};
use nix::mount::{MntFlags, MsFlags, umount2};

use crate::report::Reporter;
use crate::root_image;
use crate::state_disk::{self, DiskError, StateDisk};

/// Why the machine's state could not be mounted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateError {
    #[error(transparent)]
    Mount(#[from] MountError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("cannot prepare the writable directories")]
    Prepare(#[source] io::Error),
}

impl StateError {
    /// Returns advice on how to fix the error.
    pub(crate) fn hint(&self) -> &'static str {
        match self {
            Self::Disk(DiskError::Newer { .. }) => {
                "the disk is unchanged; boot a newer release with `rmachine upgrade`"
            }
            Self::Disk(DiskError::Own(_)) => "",
            Self::Disk(DiskError::Mount(_)) => {
                "the kernel argument rmachine.rescue gives a shell with `dmesg` and `e2fsck`; or replace the disk"
            }
            _ => "give the machine a blank disk, or one that rmachine created, and start it again",
        }
    }
}

/// Where the machine's state is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// The state is in memory, and is lost at shutdown.
    Memory,
    /// The state persists on this disk.
    Disk(StateDisk),
}

/// User and group `core` in the image's /etc/passwd.
const CORE: u32 = 500;

/// Group `systemd-journal` in the image's /etc/group, of which user `core` is a member.
pub(crate) const JOURNAL: u32 = 190;

/// Directories of /var with their permissions.
const VAR: &[(&str, u32)] = &[
    ("cache", 0o755),
    ("home", 0o755),
    ("lib", 0o755),
    ("log", 0o755),
    // With the setgid bit, new files belong to the group that may read the journal.
    ("log/journal", 0o2750),
    ("mnt", 0o755),
    ("opt", 0o755),
    ("opt/bin", 0o755),
    ("roothome", 0o700),
    ("spool", 0o755),
    ("srv", 0o755),
    ("tmp", 0o1777),
    ("usrlocal", 0o755),
    ("usrlocal/bin", 0o755),
];

/// The directories that the links /data, /work and /workspace point to. Their permissions are left alone, because a
/// directory may belong to a database.
const USER_DIRECTORIES: [&str; 3] =
    ["/var/directories/data", "/var/directories/work", "/var/directories/workspace"];

/// Makes /var and /etc writable.
pub(crate) fn mount_state(reporter: &Reporter) -> Result<State, StateError> {
    let state = match state_disk::mount(Path::new("/var"), reporter)? {
        Some(disk) => State::Disk(disk),
        None => {
            let restricted = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
            mount_virtual("tmpfs", "/var", restricted, "mode=0755,size=80%")?;
            State::Memory
        }
    };
    prepare_var().map_err(StateError::Prepare)?;
    overlay_etc(Path::new("/var/.etc"))?;
    Ok(state)
}

/// Unmounts the state disk, so that the next boot finds nothing to repair.
pub(crate) fn unmount() {
    root_image::let_go();
    nix::unistd::sync();
    crate::reclaim::disk::finish();
    for path in ["/etc", "/var"] {
        // Remount read-only first, because that takes effect in all mount namespaces. Otherwise a container that is
        // still exiting would keep the filesystem writable, and unmount it during the reboot.
        let flags = MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY;
        let read_only = nix::mount::mount(None::<&str>, path, None::<&str>, flags, None::<&str>);
        if let Err(error) = umount2(path, MntFlags::empty()).or(read_only) {
            console::say(&format!(
                "rmachine: {path} is still written to ({error}): the next boot repairs it"
            ));
        }
    }
}

fn prepare_var() -> io::Result<()> {
    for (name, mode) in VAR {
        let path = Path::new("/var").join(name);
        fs::create_dir_all(&path)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(*mode))?;
    }
    for path in USER_DIRECTORIES {
        // A machine with a full disk must still boot.
        if let Err(error) = fs::create_dir_all(path) {
            console::say(&format!("rmachine: could not create {path}: {error}"));
        }
    }
    chown("/var/log/journal", Some(0), Some(JOURNAL))?;
    // Set the mode again, in case changing the owner cleared the setgid bit.
    fs::set_permissions("/var/log/journal", fs::Permissions::from_mode(0o2750))?;
    // Create the home directory of `core`, the account that is built into the image.
    let home = Path::new("/var/home/core");
    if !home.exists() {
        fs::create_dir(home)?;
        fs::set_permissions(home, fs::Permissions::from_mode(0o700))?;
        chown(home, Some(CORE), Some(CORE))?;
    }
    link("/run", "/var/run")?;
    link("/run/lock", "/var/lock")?;
    fs::create_dir_all("/run/lock")?;
    fs::create_dir_all("/run/media")
}

fn link(target: &str, at: &str) -> io::Result<()> {
    match std::os::unix::fs::symlink(target, at) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}

/// Mounts an overlay on /etc, with the image's files as the lower layer and this machine's changes as the upper layer.
fn overlay_etc(layer: &Path) -> Result<(), StateError> {
    let upper = layer.join("upper");
    let work = layer.join("work");
    for dir in [&upper, &work] {
        fs::create_dir_all(dir).map_err(StateError::Prepare)?;
    }
    fs::set_permissions(layer, fs::Permissions::from_mode(0o700)).map_err(StateError::Prepare)?;
    let data = format!("lowerdir=/etc,upperdir={},workdir={}", upper.display(), work.display());
    mount_at(
        Some(Path::new("etc")),
        Path::new("/etc"),
        Some("overlay"),
        MsFlags::MS_NOSUID | MsFlags::MS_NODEV,
        Some(&data),
    )?;
    Ok(())
}
