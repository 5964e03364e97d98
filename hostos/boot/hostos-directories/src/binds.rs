//! Mounts the virtiofs device, and binds its entries to their targets.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

use hostos_api::shares::{Bind, TAG};
use nix::libc::{major, minor};
use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::changes;
use crate::mount::{make_mount_point, not_created, unescape};

/// The device's root. Only root may enter the directory above it.
const ROOT: &str = "/run/shares/root";
const FLAGS: MsFlags = MsFlags::MS_NOSUID.union(MsFlags::MS_NODEV).union(MsFlags::MS_NOATIME);
const NONE: Option<&str> = None;
/// The read-ahead in KiB. It is large because each request costs a round trip and carries up to 1 MiB.
const READ_AHEAD_KB: &str = "4096";

/// The mounts that this program has created.
#[derive(Default)]
pub(crate) struct Binds {
    /// The current binds. Each comes before the binds nested in it.
    mounted: Vec<Bind>,
    has_root: bool,
    /// The sender that wakes the thread which replays the workstation's changes. Dropping the sender ends the thread.
    doorbell: Option<SyncSender<()>>,
}

impl Binds {
    /// Removes the mounts that an earlier run left. Containers keep their mounts.
    pub(crate) fn new() -> Self {
        let mut binds = Self::default();
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        for line in mounts.lines().rev() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                [TAG, ROOT, "virtiofs", ..] => binds.has_root = true,
                [TAG, target, "virtiofs", ..] => unbind(&unescape(target)),
                _ => {}
            }
        }
        binds
    }

    pub(crate) fn ring(&self) {
        if let Some(doorbell) = &self.doorbell {
            // If the channel is full, a wake-up is already pending.
            let _ = doorbell.try_send(());
        }
    }

    /// Mounts the virtiofs device if it is not mounted yet. The kernel loads the driver on demand.
    pub(crate) fn mount_root(&mut self) -> Result<(), String> {
        let failed = |error: io::Error| format!("the virtiofs device cannot be mounted: {error}");
        if !self.has_root {
            mount_device().map_err(failed)?;
            self.has_root = true;
        }
        if self.doorbell.is_none() {
            let (doorbell, rings) = sync_channel(1);
            let replay = move || {
                if let Err(error) = changes::replay(Path::new(ROOT), &rings) {
                    eprintln!("changes on the workstation are no longer noticed: {error}");
                }
            };
            thread::Builder::new().name("changes".into()).spawn(replay).map_err(failed)?;
            self.doorbell = Some(doorbell);
        }
        Ok(())
    }

    /// Mounts and unmounts binds to match `wanted`. Returns the entries that failed.
    pub(crate) fn apply(&mut self, wanted: Vec<Bind>) -> BTreeMap<u32, String> {
        let kept = undisturbed(&self.mounted, &wanted);
        for bind in self.mounted.iter().rev().filter(|bind| !kept.contains(bind)) {
            unbind(&bind.target);
            println!("{} is unmounted", bind.target);
        }
        self.mounted.clear();
        let mut failures = BTreeMap::new();
        for bind in wanted {
            if !kept.contains(&bind) {
                if let Err(reason) = self.mount_root().and_then(|()| attach(&bind)) {
                    eprintln!("{reason}");
                    failures.insert(bind.entry, reason);
                    continue;
                }
                println!("{} is mounted", bind.target);
            }
            self.mounted.push(bind);
        }
        failures
    }
}

/// Returns the binds that can stay mounted: they are still wanted, and no enclosing bind is added or removed.
fn undisturbed(mounted: &[Bind], wanted: &[Bind]) -> Vec<Bind> {
    let going = mounted.iter().filter(|bind| !wanted.contains(bind));
    let changing: Vec<_> = going.chain(wanted.iter().filter(|bind| !mounted.contains(bind))).collect();
    let is_disturbed =
        |bind: &Bind| changing.iter().any(|other| Path::new(&bind.target).starts_with(&other.target));
    mounted.iter().filter(|bind| !is_disturbed(bind)).cloned().collect()
}

fn mount_device() -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(ROOT)?;
    mount(Some(TAG), ROOT, Some("virtiofs"), FLAGS, NONE)?;
    // Otherwise a mount inside one bind would appear in the root, and in other binds.
    mount(NONE, ROOT, NONE, MsFlags::MS_PRIVATE, NONE)?;
    // Reading the metadata waits for FUSE's INIT to finish. INIT would reset a read-ahead that was set earlier.
    let device = fs::metadata(ROOT)?.dev();
    let setting = format!("/sys/class/bdi/{}:{}/read_ahead_kb", major(device), minor(device));
    if let Err(error) = fs::write(&setting, READ_AHEAD_KB) {
        eprintln!("{setting}: {error}");
    }
    Ok(())
}

fn attach(bind: &Bind) -> Result<(), String> {
    let source = Path::new(ROOT).join(bind.entry.to_string());
    let target = Path::new(&bind.target);
    let failed = |error: io::Error| format!("{} cannot be mounted: {error}", target.display());
    let is_directory = fs::metadata(&source).map_err(failed)?.is_dir();
    create_target(target, is_directory).map_err(|error| not_created(target, &error))?;
    mount(Some(&source), target, NONE, MsFlags::MS_BIND, NONE).map_err(|error| failed(error.into()))?;
    let read_only = MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY | FLAGS;
    if bind.read_only
        && let Err(error) = mount(NONE, target, NONE, read_only, NONE)
    {
        unbind(&bind.target);
        return Err(failed(error.into()));
    }
    Ok(())
}

/// Creates a file or directory as a mount point. An empty mount point of the wrong type is replaced, because the engine
/// creates a directory for any missing path.
fn create_target(target: &Path, is_directory: bool) -> io::Result<()> {
    let is_in_share = |found: &fs::Metadata| fs::metadata(ROOT).is_ok_and(|root| root.dev() == found.dev());
    match fs::metadata(target) {
        Ok(found) if found.is_dir() == is_directory => return Ok(()),
        Ok(found) if is_in_share(&found) => return Err(io::ErrorKind::AlreadyExists.into()),
        Ok(found) if found.is_dir() => fs::remove_dir(target)?,
        Ok(found) if found.len() == 0 => fs::remove_file(target)?,
        _ => {}
    }
    if is_directory {
        return make_mount_point(target);
    }
    make_mount_point(target.parent().unwrap_or(target))?;
    File::create_new(target).map(drop)
}

fn unbind(target: &str) {
    // The bind may already have been unmounted together with an enclosing mount.
    let _ = umount2(target, MntFlags::MNT_DETACH);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binds_inside_one_that_comes_or_goes_are_mounted_again() {
        let bind = |entry, target: &str| Bind::new(entry, target.into(), false);
        let outer = bind(1, "/mnt/a");
        let inner = bind(2, "/mnt/a/b");
        let beside = bind(3, "/mnt/ab");
        let all = [outer.clone(), inner.clone(), beside.clone()];
        assert_eq!(undisturbed(&all, &all), all);
        assert_eq!(undisturbed(&all[1..], &all), all[2..]);
        assert_eq!(undisturbed(&all, &all[1..]), all[2..]);
        assert_eq!(undisturbed(&all[..1], &all), all[..1]);
        assert_eq!(undisturbed(&all, &[outer, bind(4, &inner.target)]), all[..1]);
    }

    #[test]
    fn a_mount_point_changes_its_kind_only_while_it_is_empty() {
        let dir = tempfile::tempdir().expect("a directory");
        let target = dir.path().join("a/b");
        for is_directory in [false, true, true, false] {
            create_target(&target, is_directory).expect("created");
            assert_eq!(fs::metadata(&target).expect("there").is_dir(), is_directory);
        }
        fs::write(&target, "data").expect("written");
        assert!(create_target(&target, true).is_err());
        assert!(create_target(&dir.path().join("a"), false).is_err());
    }
}
