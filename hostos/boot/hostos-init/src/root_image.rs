//! Frees the memory that holds the compressed root filesystem. A machine with a state disk copies the root to that
//! disk, and reads it from there instead.
//!
//! No boot depends on the copy. Each boot starts from the release that it was given, and rewrites the copy if it
//! differs. The copy is also the first thing to be deleted when the disk is full; see [`crate::space`].

use std::fs::{self, File};
use std::io::{self, Read, Seek as _, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use hostos_stage1::loopdev;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use replace_file::Durability;

use crate::space;

const COPY: &str = "/var/lib/hostos/root.squashfs";

/// The disk space to reserve, which is about the size of a root image.
const RESERVE: u64 = 32 << 20;

/// The number of bytes compared or copied at a time.
const CHUNK: usize = 256 * 1024;

/// Whether the machine is shutting down.
static ENDING: AtomicBool = AtomicBool::new(false);

/// The lock that is held while the copy is written.
static COPYING: Mutex<()> = Mutex::new(());

/// Replaces the image in memory with the copy on disk. Blocks until that is done or [`let_go`] is called.
pub(crate) fn move_to_disk() -> io::Result<()> {
    let _copying = copying();
    let mounts = fs::read_to_string("/proc/self/mounts")?;
    let Some(device) = root_device(&mounts) else { return reserve_room() };
    let copy = Path::new(COPY);
    if !same(&device, copy) {
        goes_on()?;
        // The old copy is not in use, and there may be no room for two copies.
        remove_copy();
        let size = File::open(&device)?.seek(SeekFrom::End(0))?;
        if !space::is_room_for(size) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the state disk has no room for a copy"));
        }
        copy_to(&device, copy)?;
    }
    loopdev::change_backing(&device, &File::open(copy)?)
}

/// Reserves disk space with a placeholder file of about the root image's size. If a machine's root is on a drive, the
/// machine needs no on-disk copy of the image, and gets this placeholder instead. Like the copy, the placeholder can be
/// deleted to free space when the disk is full. Its blocks are never written, so they take no space on the workstation.
fn reserve_room() -> io::Result<()> {
    let path = Path::new(COPY);
    if path.exists() || !space::is_room_for(RESERVE) {
        return Ok(());
    }
    goes_on()?;
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    Ok(rustix::fs::fallocate(File::create(path)?, rustix::fs::FallocateFlags::empty(), 0, RESERVE)?)
}

/// Cancels any copying of the root image that is in progress, because the disk cannot be unmounted while it is being
/// written.
pub(crate) fn let_go() {
    ENDING.store(true, Ordering::Relaxed);
    drop(copying());
}

fn copying() -> MutexGuard<'static, ()> {
    COPYING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Deletes the on-disk copy of the root image to free its space. Must be called before [`move_to_disk`], which starts
/// using the copy.
pub(crate) fn remove_copy() {
    // The copy usually does not exist.
    let _ = fs::remove_file(COPY);
}

/// Returns the loop device that is mounted on `/`.
fn root_device(mounts: &str) -> Option<PathBuf> {
    let root = mounts.lines().find_map(|line| {
        let (device, rest) = line.split_once(' ')?;
        rest.starts_with("/ squashfs ").then_some(device)
    })?;
    root.starts_with("/dev/loop").then(|| root.into())
}

fn same(device: &Path, copy: &Path) -> bool {
    let (Ok(mut one), Ok(mut other)) = (File::open(device), File::open(copy)) else { return false };
    let mut left = vec![0; CHUNK];
    let mut right = vec![0; CHUNK];
    loop {
        match (fill(&mut one, &mut left), fill(&mut other, &mut right)) {
            (Ok(0), Ok(0)) => return true,
            (Ok(a), Ok(b)) if left[..a] == right[..b] => {}
            _ => return false,
        }
    }
}

fn copy_to(device: &Path, copy: &Path) -> io::Result<()> {
    fs::create_dir_all(replace_file::directory_of(copy))?;
    replace_file::replace_via(&copy.with_extension("new"), copy, 0o666, Durability::OldOrNew, |to| {
        let mut from = File::open(device)?;
        let mut chunk = vec![0; CHUNK];
        loop {
            match fill(&mut from, &mut chunk)? {
                0 => return Ok(()),
                count => to.write_all(&chunk[..count])?,
            }
        }
    })
}

fn goes_on() -> io::Result<()> {
    if ENDING.load(Ordering::Relaxed) { Err(io::Error::other("the machine ends")) } else { Ok(()) }
}

/// Reads until the buffer is full or the file ends. Fails once the machine is shutting down.
fn fill(file: &mut File, buffer: &mut [u8]) -> io::Result<usize> {
    goes_on()?;
    // Prefetch the range. Stage 1 disables read-ahead on the loop device, so the kernel would otherwise read one page
    // at a time.
    if let (Ok(from), Ok(length)) = (file.stream_position()?.try_into(), buffer.len().try_into()) {
        // If the prefetch fails, the read is merely slower.
        let _ = posix_fadvise(&*file, from, length, PosixFadviseAdvice::POSIX_FADV_WILLNEED);
    }
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_root_is_found_among_the_mounts() {
        let mounts =
            "rootfs / rootfs rw 0 0\n/dev/loop0 / squashfs ro,nodev,relatime 0 0\nproc /proc proc rw 0 0\n";
        assert_eq!(root_device(mounts), Some("/dev/loop0".into()));
        assert_eq!(root_device("/dev/vda / squashfs ro 0 0\n"), None);
        assert_eq!(root_device("/dev/loop1 /mnt squashfs ro 0 0\n"), None);
    }

    #[test]
    fn a_copy_is_made_when_there_is_none_like_it() {
        let dir = std::env::temp_dir().join(format!("hostos-init-root-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let image = dir.join("image");
        let copy = dir.join("deep/copy");
        fs::write(&image, vec![7; 3 * CHUNK + 5]).unwrap();
        assert!(!same(&image, &copy));
        copy_to(&image, &copy).unwrap();
        assert!(same(&image, &copy));
        fs::write(&image, vec![7; 3 * CHUNK + 6]).unwrap();
        assert!(!same(&image, &copy));
        fs::remove_dir_all(dir).unwrap();
    }
}
