//! Crash-safe small files: written aside, synced, renamed, and the directory synced.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use replace_file::Durability;

/// Replaces `path` with `bytes`; after it returns, a power cut leaves the old or the new content, and a reader never half.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write(path, bytes, Durability::Synced)
}

/// As [`replace`], but durable only once the file system is synced. Atomic for readers and against kill.
pub(crate) fn replace_lazily(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write(path, bytes, Durability::Unsynced)
}

/// When the store opens, it removes the files that end in `.new`.
fn write(path: &Path, bytes: &[u8], durability: Durability) -> io::Result<()> {
    let temporary = path.with_added_extension(format!("{:x}.new", std::process::id()));
    replace_file::replace_via(&temporary, path, 0o600, durability, |file| file.write_all(bytes))
}

/// Removes a file; that it is gone already is fine.
pub(crate) fn remove_if_there(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
