//! Replaces a file atomically: writes a temporary file, and renames it.
//!
//! A reader sees the old or the new contents, even if the writer is killed. A symbolic link is replaced, not followed,
//! and no directory is created.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// What the file contains after a power cut right after the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Durability {
    /// Nothing is synced, so the file may contain anything or be empty.
    Unsynced,
    /// Only the file is synced, so after a power cut it has either the complete old or the complete new contents.
    OldOrNew,
    /// The file and its directory are synced, so the file has the new contents.
    Synced,
}

/// Replaces or creates the file at `path`. Its permissions are `mode`, reduced by the umask.
///
/// The temporary file is `path` with the extension `new`, so the next call removes any file that a crash left behind.
/// Concurrent writers could collide on that name, and must use [`replace_via`] with a [`unique_temporary`] instead.
pub fn replace(path: &Path, bytes: impl AsRef<[u8]>, mode: u32, durability: Durability) -> io::Result<()> {
    replace_via(&path.with_extension("new"), path, mode, durability, |file| file.write_all(bytes.as_ref()))
}

/// Replaces a file like [`replace`], but lets `fill` write the contents to `temporary`, which must be on the same file
/// system. The temporary file is removed on failure.
pub fn replace_via(
    temporary: &Path,
    path: &Path,
    mode: u32,
    durability: Durability,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let mut file = create(temporary, mode)?;
    let filled = fill(&mut file).and_then(|()| match durability {
        Durability::Unsynced => Ok(()),
        Durability::OldOrNew | Durability::Synced => file.sync_all(),
    });
    drop(file);
    if let Err(error) = filled.and_then(|()| fs::rename(temporary, path)) {
        // Remove the temporary file, since the disk may be full. Only the original error is reported.
        let _ = fs::remove_file(temporary);
        return Err(error);
    }
    if durability == Durability::Synced { File::open(directory_of(path))?.sync_all() } else { Ok(()) }
}

/// Creates the temporary file. A leftover file is not reused, because it may have a wider mode or be a link.
fn create(path: &Path, mode: u32) -> io::Result<File> {
    let open = || File::options().read(true).write(true).create_new(true).mode(mode).open(path);
    match open() {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            fs::remove_file(path).and_then(|()| open())
        }
        opened => opened,
    }
}

/// Returns the path `.NAME.PID.NUMBER.tmp` beside `path`. No other thread or process gets the same path.
#[must_use]
pub fn unique_temporary(path: &Path) -> PathBuf {
    static COUNTER: AtomicU64 = AtomicU64::new(0);
    let number = COUNTER.fetch_add(1, Ordering::Relaxed);
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    path.with_file_name(format!(".{name}.{}.{number}.tmp", std::process::id()))
}

/// Returns the parent of `path`. For a bare file name it returns `.`, because an empty path cannot be opened.
#[must_use]
pub fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, symlink};

    use super::*;

    #[test]
    fn a_leftover_passes_on_neither_its_mode_nor_its_target() {
        for durability in [Durability::Unsynced, Durability::OldOrNew, Durability::Synced] {
            let dir = tempfile::tempdir().unwrap();
            let [path, leftover, other] = ["key.pem", "key.new", "other"].map(|name| dir.path().join(name));
            fs::write(&path, "the old key").unwrap();
            fs::write(&other, "other").unwrap();
            symlink(&other, &leftover).unwrap();
            replace(&path, "key", 0o600, durability).unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"key");
            assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
            assert_eq!(fs::read(&other).unwrap(), b"other");
            assert_eq!(dir.path().read_dir().unwrap().count(), 2);
        }
    }

    #[test]
    fn a_failure_leaves_only_the_old_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, "old").unwrap();
        let fill = |file: &mut File| file.write_all(b"half").and(Err(io::ErrorKind::StorageFull.into()));
        let error =
            replace_via(&unique_temporary(&path), &path, 0o644, Durability::Synced, fill).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(dir.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn of_two_overlapping_writers_the_last_to_finish_wins() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let write = |fill: &dyn Fn(&mut File) -> io::Result<()>| {
            replace_via(&unique_temporary(&path), &path, 0o644, Durability::Unsynced, fill)
        };
        write(&|slow| write(&|fast| fast.write_all(b"fast")).and_then(|()| slow.write_all(b"slow"))).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"slow");
    }
}
