//! The local files that a Butane config may include.

use std::io;

/// A directory of local files. Paths are relative to it, and an implementation must not let them escape it.
pub trait Files {
    /// The contents of a regular file.
    ///
    /// # Errors
    /// Fails if the file cannot be read or has more than `limit` bytes.
    fn read(&self, path: &str, limit: usize) -> io::Result<Vec<u8>>;

    /// The names and kinds of a directory's entries, in any order.
    ///
    /// # Errors
    /// Fails if the directory cannot be read or holds something that is not an [`Entry`].
    fn list(&self, path: &str) -> io::Result<Vec<(String, Entry)>>;
}

/// The kind of a directory entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Entry {
    /// A directory.
    Directory,
    /// A regular file without execute permission.
    File,
    /// A regular file with execute permission.
    Executable,
    /// A symbolic link with this target.
    Link(String),
}

/// A source without local files, for a config that has no directory, such as user data.
#[derive(Clone, Copy, Debug)]
pub struct NoFiles;

impl Files for NoFiles {
    fn read(&self, _: &str, _: usize) -> io::Result<Vec<u8>> {
        Err(no_directory())
    }

    fn list(&self, _: &str) -> io::Result<Vec<(String, Entry)>> {
        Err(no_directory())
    }
}

fn no_directory() -> io::Error {
    io::Error::other(
        "this config has no directory of local files; use `inline`, or translate it first with \
         `hostos ignition translate --files-dir DIR`",
    )
}
