//! Mounts and unmounts with system calls, without a helper program.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::mount::{MntFlags, MsFlags, umount2};
use units_core::config::mounts::MountConfig;

/// So often it is looked whether a device is there now.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until a device is there; the process is ended when that takes too long.
pub(crate) fn wait_for_device(name: &str) -> PathBuf {
    loop {
        if let Some(device) = block_devices::find(name) {
            return device;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

pub(crate) fn mount(config: &MountConfig) -> io::Result<()> {
    let Options { flags, propagation, data } = Options::parse(&config.options);
    if !Path::new(&config.mount_point).exists() {
        fs::DirBuilder::new().recursive(true).mode(config.directory_mode).create(&config.mount_point)?;
    }
    let what = match block_devices::is_device_name(&config.what) {
        true => wait_for_device(&config.what),
        false => PathBuf::from(&config.what),
    };
    let plain = flags.intersects(MsFlags::MS_BIND | MsFlags::MS_REMOUNT);
    let kind = match config.kind.as_str() {
        _ if plain => None,
        "" | "auto" => Some(found_on(&what)?),
        kind => Some(kind.to_owned()),
    };
    let data = (!data.is_empty()).then_some(data.as_str());
    nix::mount::mount(Some(&what), config.mount_point.as_str(), kind.as_deref(), flags, data).map_err(
        |error| {
            let hint = match error {
                nix::Error::ENOTBLK => "; an image file needs a loop device, which mount units do not set up",
                nix::Error::ENODEV => "; the kernel does not know this filesystem",
                nix::Error::EINVAL => "; check Type= and Options=",
                _ => "",
            };
            io::Error::other(format!("{}{hint}", error.desc()))
        },
    )?;
    if flags.contains(MsFlags::MS_BIND) && flags.intersects(CHANGEABLE) {
        // A bind mount takes further flags only in a second step.
        let again = flags | MsFlags::MS_REMOUNT;
        nix::mount::mount(None::<&str>, config.mount_point.as_str(), None::<&str>, again, None::<&str>)?;
    }
    if !propagation.is_empty() {
        nix::mount::mount(
            None::<&str>,
            config.mount_point.as_str(),
            None::<&str>,
            propagation,
            None::<&str>,
        )?;
    }
    Ok(())
}

/// The filesystem on a device, for `Type=auto` and where there is none.
fn found_on(device: &Path) -> io::Result<String> {
    let found = block_devices::probe(device)?;
    match found.format.as_str() {
        "" => Err(io::Error::other("no known filesystem is on it; set Type=")),
        "swap" => Err(io::Error::other("it is swap space; use a .swap unit")),
        "crypto_LUKS" | "linux_raid_member" => {
            Err(io::Error::other(format!("it is a part of something else ({})", found.format)))
        }
        format => Ok(format.to_owned()),
    }
}

pub(crate) fn unmount(mount_point: &str) -> Result<(), String> {
    match umount2(mount_point, MntFlags::empty()) {
        Ok(()) => Ok(()),
        // For new users it is gone at once, and for the kernel when the last one lets go.
        Err(error) => umount2(mount_point, MntFlags::MNT_DETACH)
            .map_err(|_| format!("could not unmount {mount_point}: {}", error.desc())),
    }
}

const CHANGEABLE: MsFlags = MsFlags::MS_RDONLY
    .union(MsFlags::MS_NOSUID)
    .union(MsFlags::MS_NODEV)
    .union(MsFlags::MS_NOEXEC)
    .union(MsFlags::MS_NOATIME);

/// Options of a mount, by who takes them.
#[derive(Debug, PartialEq, Eq)]
struct Options {
    flags: MsFlags,
    /// `shared` and its like, which the kernel takes alone.
    propagation: MsFlags,
    /// For the filesystem.
    data: String,
}

impl Options {
    fn parse(text: &str) -> Self {
        let mut flags = MsFlags::empty();
        let mut propagation = MsFlags::empty();
        let mut rest: Vec<&str> = Vec::new();
        for option in text.split(',').map(str::trim).filter(|option| !option.is_empty()) {
            match option {
                "ro" => flags |= MsFlags::MS_RDONLY,
                "rw" => flags -= MsFlags::MS_RDONLY,
                "nosuid" => flags |= MsFlags::MS_NOSUID,
                "suid" => flags -= MsFlags::MS_NOSUID,
                "nodev" => flags |= MsFlags::MS_NODEV,
                "dev" => flags -= MsFlags::MS_NODEV,
                "noexec" => flags |= MsFlags::MS_NOEXEC,
                "exec" => flags -= MsFlags::MS_NOEXEC,
                "noatime" => flags |= MsFlags::MS_NOATIME,
                "nodiratime" => flags |= MsFlags::MS_NODIRATIME,
                "relatime" => flags |= MsFlags::MS_RELATIME,
                "strictatime" => flags |= MsFlags::MS_STRICTATIME,
                "lazytime" => flags |= MsFlags::MS_LAZYTIME,
                "sync" => flags |= MsFlags::MS_SYNCHRONOUS,
                "dirsync" => flags |= MsFlags::MS_DIRSYNC,
                "silent" => flags |= MsFlags::MS_SILENT,
                "remount" => flags |= MsFlags::MS_REMOUNT,
                "bind" => flags |= MsFlags::MS_BIND,
                "rbind" => flags |= MsFlags::MS_BIND | MsFlags::MS_REC,
                "shared" => propagation |= MsFlags::MS_SHARED,
                "rshared" => propagation |= MsFlags::MS_SHARED | MsFlags::MS_REC,
                "slave" => propagation |= MsFlags::MS_SLAVE,
                "rslave" => propagation |= MsFlags::MS_SLAVE | MsFlags::MS_REC,
                "private" => propagation |= MsFlags::MS_PRIVATE,
                "rprivate" => propagation |= MsFlags::MS_PRIVATE | MsFlags::MS_REC,
                "unbindable" => propagation |= MsFlags::MS_UNBINDABLE,
                "defaults" | "auto" | "noauto" | "nofail" | "_netdev" | "async" | "atime" | "diratime"
                | "norelatime" | "nostrictatime" | "nolazytime" | "loud" | "user" | "nouser" | "users"
                | "owner" | "group" => {}
                // For other programs: `x-systemd.growfs`, `X-mount.mkdir`, `comment=…`.
                other
                    if other.starts_with("x-")
                        || other.starts_with("X-")
                        || other.starts_with("comment=") => {}
                other => rest.push(other),
            }
        }
        Self { flags, propagation, data: rest.join(",") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_split() {
        let options = Options::parse("defaults,ro,noexec,size=1m,x-systemd.growfs,mode=755,rshared");
        assert_eq!(options.flags, MsFlags::MS_RDONLY | MsFlags::MS_NOEXEC);
        assert_eq!(options.propagation, MsFlags::MS_SHARED | MsFlags::MS_REC);
        assert_eq!(options.data, "size=1m,mode=755");
        assert_eq!(Options::parse("ro,noexec,rw,exec").flags, MsFlags::empty(), "the last one counts");
    }

    #[test]
    fn what_is_on_a_device_decides_or_is_explained() {
        let image = tempfile::NamedTempFile::new().expect("a temporary file");
        image.as_file().set_len(1 << 20).expect("it is sparse");
        let error = found_on(image.path()).expect_err("nothing is on it");
        assert!(error.to_string().contains("set Type="), "{error}");
        std::os::unix::fs::FileExt::write_all_at(image.as_file(), b"hsqs", 0).expect("it is written");
        assert_eq!(found_on(image.path()).expect("known"), "squashfs");
    }
}
