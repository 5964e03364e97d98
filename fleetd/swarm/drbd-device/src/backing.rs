//! Creates and enlarges the two files in the directory of a copy, and binds them to loop devices. All calls block.
//!
//! DRBD's metadata has a file of its own. At the end of the data it would have to move whenever the volume grows, and a
//! power cut at that moment would leave a copy that cannot be attached.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use hostos_stage1::loopdev;
use rustix::fs::{FallocateFlags, IFlags, fallocate, ioctl_getflags, ioctl_setflags, statvfs};

use crate::{Error, failed_to, ioctl};

const MIB: u64 = 1 << 20;
const SECTOR: u64 = 512;
/// The space that copies must leave free, because the same disk holds the cluster's store.
const RESERVE: u64 = 256 * MIB;

/// Returns how many bytes new copies may take on the disk that has this directory.
pub fn room(directory: &Path) -> io::Result<u64> {
    let disk = statvfs(directory)?;
    Ok((disk.f_bavail * disk.f_frsize).saturating_sub(RESERVE))
}

/// Creates or enlarges a copy's files, so that they have room for `size` bytes. The new blocks are zeros, and are
/// allocated, so that a full disk cannot fail a write later.
pub fn reserve(copy: &Path, size: u64) -> Result<(), Error> {
    let [data, metadata] = files(copy);
    // The bitmap has one bit for 4 KiB.
    let lengths = [(metadata, MIB + (size >> 15).next_multiple_of(4096)), (data, size)];
    let present = |file: &Path| fs::metadata(file).map_or(0, |it| it.len());
    let needed = lengths.iter().map(|(file, length)| length.saturating_sub(present(file))).sum();
    let free = room(copy).map_err(failed_to(format!("measure the disk of {}", copy.display())))?;
    if free < needed {
        return Err(Error::NoSpace { free, needed });
    }
    lengths.iter().try_for_each(|(file, length)| {
        lengthen(file, *length).map_err(failed_to(format!("allocate {}", file.display())))
    })
}

fn lengthen(file: &Path, length: u64) -> io::Result<()> {
    let opened = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(file)?;
    let present = opened.metadata()?.len();
    if present < length {
        if let Err(error) = fallocate(&opened, FallocateFlags::KEEP_SIZE, present, length - present) {
            // This frees the blocks that were allocated before the failure.
            opened.set_len(present)?;
            return Err(error.into());
        }
        opened.set_len(length)?;
    }
    opened.sync_all()?;
    devices_of(file)?.iter().try_for_each(|device| ioctl::update_capacity(&File::open(device)?))
}

/// Returns the bytes that DRBD could use of a copy, or 0 if the copy is not attached.
pub fn capacity(copy: &Path) -> u64 {
    let [data, _] = files(copy);
    let sectors = || -> Option<u64> {
        let device = devices_of(&data).ok()?.pop()?;
        fs::read_to_string(Path::new("/sys/block").join(device.file_name()?).join("size"))
            .ok()?
            .trim()
            .parse()
            .ok()
    };
    sectors().unwrap_or(0) * SECTOR
}

/// Writes whatever the disk has cached of a copy.
pub fn flush(copy: &Path) -> Result<(), Error> {
    let flushed = files(copy).iter().try_for_each(|file| File::open(file)?.sync_all());
    flushed.map_err(failed_to(format!("flush {}", copy.display())))
}

/// Returns the files with a copy's data and metadata.
pub(crate) fn files(copy: &Path) -> [PathBuf; 2] {
    ["data", "metadata"].map(|name| copy.join(name))
}

/// Makes each write to a file complete only when it is on the disk, so that its users need no flushes. The flag of the
/// inode does that, because a loop device with direct I/O ignores `O_SYNC`.
pub(crate) fn make_synchronous(file: &Path) -> io::Result<()> {
    let opened = File::open(file)?;
    let flags = ioctl_getflags(&opened)?;
    if !flags.contains(IFlags::SYNC) {
        ioctl_setflags(&opened, flags | IFlags::SYNC)?;
    }
    Ok(())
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

/// Returns the loop devices that stay bound to a file. A device that was released while another process had it open,
/// as init has when it examines the device, keeps its file until that process closes it. Its number may then go to
/// another file at any moment.
fn devices_of(file: &Path) -> io::Result<Vec<PathBuf>> {
    let Ok(file) = file.canonicalize() else { return Ok(Vec::new()) };
    let mut devices = Vec::new();
    for entry in fs::read_dir("/sys/block")? {
        let entry = entry?;
        let attribute = |name| fs::read_to_string(entry.path().join("loop").join(name)).unwrap_or_default();
        if attribute("autoclear").trim_end() == "0" && Path::new(attribute("backing_file").trim_end()) == file
        {
            devices.push(Path::new("/dev").join(entry.file_name()));
        }
    }
    Ok(devices)
}
