//! Finds the disk that the machine booted from, and the root filesystem in the booted slot.
//!
//! The boot loader reads slowly, so it loads an initramfs that does not contain the root filesystem. The root is read
//! from the slot on demand, which is safe because the running slot is never written.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use boot_disk::device::Device;
use boot_disk::{BootDisk, DiskError, Extent, root_drive};
use nix::fcntl::PosixFadviseAdvice::POSIX_FADV_WILLNEED;
use nix::fcntl::posix_fadvise;
use update_core::Boot;

use crate::drivers::Drivers;
use crate::loopdev::{self, LoopDevice};

/// How long to wait for the disk. USB disks and RAID controllers are slow to appear.
const APPEAR_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Why the boot disk cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OwnDiskError {
    /// No disk has the id that the loader passed on.
    #[error(
        "the boot disk did not appear: attach it by virtio or NVMe, or use the metal image, which has more drivers"
    )]
    Missing,
    /// The boot disk cannot be read or written.
    #[error("cannot use the boot disk {}", .0.display())]
    Unusable(PathBuf, #[source] DiskError),
}

/// Binds the root of the booted slot to a loop device. Loads drivers from the directory `tree` until the disk appears.
pub fn attach_root(boot: &Boot, tree: &Path) -> Result<LoopDevice, OwnDiskError> {
    let mut drivers = Drivers::in_tree(tree);
    let (path, disk) = wait_for(|| {
        find(boot).or_else(|| {
            drivers.load_missing();
            find(boot)
        })
    })?;
    // The loop device is backed by a range of the whole disk, because an open partition would keep PID 1 from growing
    // the partition table.
    disk.root(boot.slot)
        .and_then(|root| {
            let device = loopdev::attach_range(&path, root.start, root.size)?;
            read_ahead(&File::open(&path)?, root);
            Ok(device)
        })
        .map_err(|error| OwnDiskError::Unusable(path, error))
}

/// Returns the device of a local machine's [`root_drive`]. Loads drivers from the directory `tree` until the drive
/// appears.
pub fn find_root_drive(tree: &Path) -> Result<PathBuf, OwnDiskError> {
    let class = Path::new("/sys/block");
    let is_root = |name: &String| {
        fs::read_to_string(class.join(name).join("serial")).is_ok_and(|serial| serial == root_drive::SERIAL)
    };
    let mut drivers = Drivers::in_tree(tree);
    wait_for(|| {
        drivers.load_missing();
        disks(class).into_iter().find(is_root).map(|name| Path::new("/dev").join(name))
    })
}

/// Prefetches the start of the root filesystem with a few large reads. Without the prefetch, a boot would wait for a
/// thousand scattered reads.
fn read_ahead(disk: &File, root: Extent) {
    /// The number of bytes to prefetch. This covers the programs, which come first in a root image, before firmware and
    /// modules.
    const PROGRAMS: u64 = 28 << 20;
    /// The size of each request. The kernel truncates larger requests.
    const STEP: u32 = 1 << 20;
    for offset in (root.start..root.start + root.size.min(PROGRAMS)).step_by(STEP as usize) {
        // Prefetching is an optimisation, so a failure is harmless.
        let _ = posix_fadvise(disk, offset.cast_signed(), STEP.into(), POSIX_FADV_WILLNEED);
    }
}

/// The boot disk and its device, if the kernel has found it yet.
#[must_use]
pub fn find(boot: &Boot) -> Option<(PathBuf, BootDisk<Device>)> {
    disks(Path::new("/sys/block")).into_iter().find_map(|name| {
        let path = Path::new("/dev").join(name);
        let disk = BootDisk::open(Device::open(&path).ok()?).ok()?;
        (disk.state().ok()?.disk == boot.disk).then_some((path, disk))
    })
}

/// Repeats `attempt` for as long as a disk may take to appear.
pub fn wait_for<T>(mut attempt: impl FnMut() -> Option<T>) -> Result<T, OwnDiskError> {
    let start = Instant::now();
    while start.elapsed() < APPEAR_TIMEOUT {
        if let Some(found) = attempt() {
            return Ok(found);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Err(OwnDiskError::Missing)
}

/// The sorted names of the block devices in the sysfs directory `class`, without virtual devices and CD drives.
#[must_use]
pub fn disks(class: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(class) else { return Vec::new() };
    let mut names: Vec<_> =
        entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.retain(|name| !["loop", "ram", "zram", "sr", "fd", "dm-"].iter().any(|no| name.starts_with(no)));
    names.sort();
    names
}
