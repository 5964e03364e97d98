//! Writes small files safely: write a temporary file, sync it, rename it, and sync the directory.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use replace_file::Durability;

/// Replaces `path` with `bytes` atomically. Readers and power cuts see either the old or the new content.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write(path, bytes, Durability::Synced)
}

/// Works like [`replace`], but is durable only after the file system is synced. It is still atomic for readers and if
/// the process is killed.
pub(crate) fn replace_lazily(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write(path, bytes, Durability::Unsynced)
}

/// Writes a file through a temporary `.new` file. The store removes leftover `.new` files when it opens.
fn write(path: &Path, bytes: &[u8], durability: Durability) -> io::Result<()> {
    let temporary = path.with_added_extension(format!("{:x}.new", std::process::id()));
    replace_file::replace_via(&temporary, path, 0o600, durability, |file| file.write_all(bytes))
}

/// Removes a file. A missing file is not an error.
pub(crate) fn remove_if_there(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
