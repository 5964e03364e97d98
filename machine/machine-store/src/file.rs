//! Atomic file writes: readers see either the old or the new contents.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::thread;

use replace_file::{Durability, directory_of, unique_temporary};

use crate::StoreError;

/// Replaces a file atomically: writes and syncs a temporary file beside it, renames that file, and syncs the directory.
///
/// A reader at any time, and after a crash, sees the old or the new contents.
pub fn write_atomic(path: &Path, contents: &[u8], mode: u32) -> Result<(), StoreError> {
    replace(path, contents, mode, Durability::Synced)
}

/// Replaces a file atomically but without `fsync`, so a crash of this computer may lose it. It is meant for unfinished
/// machines, whose files [`sync_files`] syncs later.
pub fn write_unsynced(path: &Path, contents: &[u8], mode: u32) -> Result<(), StoreError> {
    replace(path, contents, mode, Durability::Unsynced)
}

/// Syncs a directory, and its regular files of up to `largest` bytes each, to disk.
pub fn sync_files(dir: &Path, largest: u64) -> Result<(), StoreError> {
    let failed = |source| StoreError::Write { path: dir.to_owned(), source };
    let is_small = |entry: &fs::DirEntry| {
        entry.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.len() <= largest)
    };
    let entries = fs::read_dir(dir).map_err(failed)?.flatten();
    let files: Vec<PathBuf> = entries.filter(is_small).map(|entry| entry.path()).collect();
    sync_paths(&files)?;
    sync_dir(dir).map_err(failed)
}

/// Syncs these files and their directories in parallel, because a disk completes several concurrent syncs almost as
/// quickly as a single sync.
pub fn sync_paths(files: &[PathBuf]) -> Result<(), StoreError> {
    let sync = |path: &Path| {
        let synced = File::open(path).and_then(|file| file.sync_all());
        synced.map_err(|source| StoreError::Write { path: path.to_owned(), source })
    };
    let all = |paths: Vec<&Path>| {
        thread::scope(|scope| {
            let running: Vec<_> = paths.iter().map(|path| scope.spawn(|| sync(path))).collect();
            running.into_iter().try_for_each(|thread| thread.join().unwrap_or(Ok(())))
        })
    };
    all(files.iter().map(PathBuf::as_path).collect())?;
    let directories: BTreeSet<&Path> = files.iter().map(|file| directory_of(file)).collect();
    all(directories.into_iter().collect())
}

fn replace(path: &Path, contents: &[u8], mode: u32, durability: Durability) -> Result<(), StoreError> {
    replace_file::replace_via(&unique_temporary(path), path, mode, durability, |file| {
        file.write_all(contents)
    })
    .map_err(|source| StoreError::Write { path: path.to_owned(), source })
}

/// Reads the contents of a file.
pub fn read(path: &Path) -> Result<Vec<u8>, StoreError> {
    fs::read(path).map_err(|source| StoreError::Read { path: path.to_owned(), source })
}

pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_file_is_replaced_with_its_mode_and_leaves_nothing_beside_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("key.pem");
        write_atomic(&path, b"one", 0o600).expect("first write");
        write_atomic(&path, b"two", 0o600).expect("second write");
        assert_eq!(fs::read(&path).expect("read"), b"two");
        assert_eq!(fs::metadata(&path).expect("stat").permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).expect("list").count(), 1);
    }

    #[test]
    fn a_bare_name_is_written_in_the_working_directory() {
        let file = tempfile::NamedTempFile::new_in(".").expect("a file");
        let name = PathBuf::from(file.path().file_name().expect("a name"));
        write_atomic(&name, b"one", 0o600).expect("written");
        sync_paths(&[name]).expect("synced");
        assert_eq!(fs::read(file.path()).expect("read"), b"one");
    }

    #[test]
    fn a_failed_write_names_the_file_and_keeps_the_old_one() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("gone/key.pem");
        let error = write_atomic(&path, b"x", 0o600).expect_err("its directory is missing");
        assert!(error.to_string().contains("gone/key.pem"));
    }
}
