//! Copies large sparse files, such as disks. It shares their blocks where the filesystem can (btrfs, XFS), and
//! otherwise copies only the data between the holes.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use rustix::fs::{SeekFrom, StatVfs, fstatvfs, seek, statvfs};
use rustix::io::Errno;

use crate::StoreError;

/// The number of bytes copied between two checks for cancellation.
const CHUNK: u64 = 64 << 20;

/// The block size for detecting zeros, which is one cluster of a qcow2 disk.
const BLOCK: usize = 64 << 10;
/// The number of bytes that must stay free on the file system, so that the disk files of running machines can grow.
const LEFT_FREE: u64 = 256 << 20;

/// Copies `from` to the new file `to`, and syncs it. `to` is removed after an error, or if `give_up` returns true.
pub fn copy_file(from: &Path, to: &Path, give_up: &dyn Fn() -> bool) -> Result<(), StoreError> {
    let mut source = File::open(from).map_err(|source| StoreError::Read { path: from.to_owned(), source })?;
    let write = |source| StoreError::Write { path: to.to_owned(), source };
    let mut target = OpenOptions::new().write(true).create_new(true).mode(0o600).open(to).map_err(write)?;
    let copied = copy(&mut source, &mut target, give_up).and_then(|()| target.sync_all());
    copied.map_err(|error| {
        // Best effort: the error below is the one that counts.
        let _ = fs::remove_file(to);
        match error.kind() {
            io::ErrorKind::Interrupted => StoreError::Cancelled(to.to_owned()),
            _ => write(error),
        }
    })
}

/// Fails if writing `bytes` more bytes would fill the file system that `dir` is on. A full file system halts the
/// running machines, because their disk files cannot grow.
pub fn check_room(dir: &Path, bytes: u64) -> Result<(), StoreError> {
    let stat = statvfs(dir).map_err(io::Error::from);
    stat.and_then(|stat| enough(&stat, bytes))
        .map_err(|source| StoreError::Write { path: dir.to_owned(), source })
}

fn enough(stat: &StatVfs, bytes: u64) -> io::Result<()> {
    let free = stat.f_bavail.saturating_mul(stat.f_frsize);
    let needed = bytes.saturating_add(LEFT_FREE);
    if free >= needed {
        return Ok(());
    }
    let what = format!("{} MB are free there, and {} are needed", free / 1_000_000, needed / 1_000_000);
    Err(io::Error::new(io::ErrorKind::StorageFull, what))
}

/// Writes all of `source` to the new file `to`, with holes in place of zeros.
pub fn write_sparse(source: &mut dyn io::Read, to: &Path, give_up: &dyn Fn() -> bool) -> io::Result<()> {
    let mut target = OpenOptions::new().write(true).create_new(true).mode(0o600).open(to)?;
    let mut block = vec![0; BLOCK];
    let mut size = 0;
    loop {
        if give_up() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let count = fill(source, &mut block)?;
        if count == 0 {
            target.set_len(size)?;
            return target.sync_all();
        }
        if block[..count].iter().any(|byte| *byte != 0) {
            target.write_all(&block[..count])?;
        } else {
            target.seek(io::SeekFrom::Current(count as i64))?;
        }
        size += count as u64;
    }
}

/// Reads until the block is full or nothing is left.
fn fill(source: &mut dyn io::Read, block: &mut [u8]) -> io::Result<usize> {
    let mut count = 0;
    while count < block.len() {
        match source.read(&mut block[count..])? {
            0 => break,
            read => count += read,
        }
    }
    Ok(count)
}

fn copy(source: &mut File, target: &mut File, give_up: &dyn Fn() -> bool) -> io::Result<()> {
    if workstation_os::clone_file(source, target).is_ok() {
        return Ok(());
    }
    let metadata = source.metadata()?;
    let size = metadata.len();
    enough(&fstatvfs(&*target)?, metadata.blocks() * 512)?;
    target.set_len(size)?;
    let mut end = 0;
    while let Some(data) = next(source, SeekFrom::Data(end))? {
        end = next(source, SeekFrom::Hole(data))?.unwrap_or(size);
        let mut at = data;
        while at < end {
            if give_up() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            source.seek(io::SeekFrom::Start(at))?;
            target.seek(io::SeekFrom::Start(at))?;
            let count = io::copy(&mut (&*source).take(CHUNK.min(end - at)), target)?;
            if count == 0 {
                return Err(io::Error::other("the file became shorter while it was copied"));
            }
            at += count;
        }
    }
    Ok(())
}

/// Returns where the next data or hole begins, if there is one.
fn next(file: &File, from: SeekFrom) -> io::Result<Option<u64>> {
    match seek(file, from) {
        Ok(at) => Ok(Some(at)),
        Err(Errno::NXIO) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;

    #[test]
    fn a_copy_is_equal_and_keeps_the_holes() {
        let dir = tempfile::tempdir().expect("a directory");
        let from = dir.path().join("from");
        let to = dir.path().join("to");
        let file = File::create(&from).expect("made");
        file.set_len(300 << 20).expect("sparse");
        for at in [0, 70 << 20, (300 << 20) - 5] {
            file.write_all_at(b"12345", at).expect("written");
        }
        copy_file(&from, &to, &|| false).expect("copied");
        let copy = File::open(&to).expect("there");
        let metadata = copy.metadata().expect("there");
        assert_eq!(metadata.len(), 300 << 20);
        assert!(metadata.blocks() * 512 < 2 << 20, "{} blocks", metadata.blocks());
        for at in [0, 70 << 20, (300 << 20) - 5] {
            let mut bytes = [0; 5];
            copy.read_exact_at(&mut bytes, at).expect("read");
            assert_eq!(&bytes, b"12345");
        }
        assert!(copy_file(&from, &to, &|| false).is_err(), "nothing is replaced");
    }

    #[test]
    fn giving_up_leaves_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        let from = dir.path().join("from");
        let to = dir.path().join("to");
        fs::write(&from, "data").expect("written");
        match copy_file(&from, &to, &|| true) {
            // The filesystem cloned the file at once, so there was no copy to cancel.
            Ok(()) => assert_eq!(fs::read(&to).expect("there"), b"data"),
            Err(error) => {
                assert!(matches!(error, StoreError::Cancelled(_)), "{error}");
                assert!(!to.exists());
            }
        }
    }
}
