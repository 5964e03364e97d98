//! Creates the file of a copy, and binds it to a loop device. All calls block.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use hostos_stage1::loopdev;
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use crate::{Error, failed_to};

const MIB: u64 = 1 << 20;
/// The space that a new copy must leave free, because the same disk holds the cluster's store.
const RESERVE: u64 = 256 * MIB;

/// Creates a file of zeros with room for `size` bytes and DRBD's metadata. All of its blocks are allocated, so that a
/// full disk cannot fail a write later.
pub fn allocate(file: &Path, size: u64) -> Result<(), Error> {
    // The bitmap has one bit for 4 KiB, and the rest of the metadata takes 36 KiB.
    let length = size + (size >> 15).next_multiple_of(MIB) + MIB;
    let action = || format!("create {}", file.display());
    let created = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(file);
    let created = created.map_err(failed_to(action()))?;
    let disk = fstatvfs(&created).map_err(failed_to(action()))?;
    let free = disk.f_bavail * disk.f_frsize;
    if free < length + RESERVE {
        return Err(Error::NoSpace { free, needed: length + RESERVE });
    }
    fallocate(&created, FallocateFlags::empty(), 0, length).map_err(failed_to(action()))
}

/// Creates an empty ext4 filesystem in the first `size` bytes. `scratch` is an empty directory to mount it on.
pub fn format(file: &Path, size: u64, scratch: &Path) -> Result<(), Error> {
    let write = || {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let time = u32::try_from(now).unwrap_or(u32::MAX);
        let options = ext4_format::Options { label: String::new(), uuid: rand::random(), time };
        let mut opened = OpenOptions::new().write(true).open(file)?;
        ext4_format::format(&mut opened, size, &options).map_err(io::Error::other)?;
        opened.sync_all()?;
        // The engine fills only an empty volume from the image, and PostgreSQL refuses any other directory.
        mount(bind(file)?, scratch, "ext4", MountFlags::empty(), None)?;
        let removed = fs::remove_dir(scratch.join("lost+found"));
        unmount(scratch, UnmountFlags::empty())?;
        removed
    };
    write().and(unbind(file)).map_err(failed_to("create the volume's filesystem"))
}

/// Writes whatever the disk has cached of the file.
pub fn flush(file: &Path) -> Result<(), Error> {
    File::open(file).and_then(|file| file.sync_all()).map_err(failed_to(format!("flush {}", file.display())))
}

/// Returns the file's loop device, which is created if there is none.
pub(crate) fn bind(file: &Path) -> io::Result<PathBuf> {
    if let Some(device) = devices_of(file)?.pop() {
        return Ok(device);
    }
    let device = loopdev::attach_direct(file)?;
    // A discard would punch a hole into the file.
    let queue = Path::new("/sys/block").join(device.file_name().unwrap_or_default()).join("queue");
    fs::write(queue.join("discard_max_bytes"), "0")?;
    Ok(device)
}

/// Releases the file's loop device, if it has one.
pub(crate) fn unbind(file: &Path) -> io::Result<()> {
    devices_of(file)?.iter().try_for_each(|device| loopdev::detach(device))
}

fn devices_of(file: &Path) -> io::Result<Vec<PathBuf>> {
    let Ok(file) = file.canonicalize() else { return Ok(Vec::new()) };
    let mut devices = Vec::new();
    for entry in fs::read_dir("/sys/block")? {
        let entry = entry?;
        let backing = fs::read_to_string(entry.path().join("loop/backing_file"));
        if backing.is_ok_and(|backing| Path::new(backing.trim_end()) == file) {
            devices.push(Path::new("/dev").join(entry.file_name()));
        }
    }
    Ok(devices)
}
