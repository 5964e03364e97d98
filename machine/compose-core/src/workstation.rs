//! What a translation needs to know about the workstation. The caller does the I/O.

use std::path::{Path, PathBuf};

use serde_json::Value;

/// The workstation's files and environment. Errors are the system's messages, without the path.
pub trait Files {
    /// Describes what is at an absolute path, following symbolic links.
    fn entry(&self, path: &Path) -> Result<Entry, String>;
    /// Reads a file. It is only called for an [`Entry::File`] of at most a megabyte.
    fn read(&self, path: &Path) -> Result<Vec<u8>, String>;
    /// Returns some of the files below a directory, those nearest to it first. Unreadable directories are left out.
    fn sample(&self, _directory: &Path) -> Vec<PathBuf> {
        Vec::new()
    }
    /// Returns a variable as Compose sees it, which includes those of `.env`: see `docker compose config --environment`.
    fn variable(&self, name: &str) -> Option<String>;
}

/// What is at a path of the workstation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    Missing,
    /// A regular file. `mode` has the permission bits.
    File {
        size: u64,
        mode: u32,
        uid: u32,
        gid: u32,
    },
    Directory,
    /// A socket, a device or a pipe.
    Other,
}

/// What Compose's model does not tell.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The project's absolute directory, which is that of the first Compose file.
    pub directory: PathBuf,
    /// The output of `docker compose config --format json --no-path-resolution`, run with `PWD=.` in its environment.
    /// The model's paths are all absolute, so only this tells `./data` and `${PWD}/data`, which are on the workstation,
    /// from `/srv/data`, which is on a machine.
    pub as_written: Value,
    /// Whether a service without `restart` is restarted even after it exits with 0, as by `docker stack deploy`. The
    /// stacks of a cluster file have always behaved so.
    pub restarts_by_default: bool,
}

impl Options {
    pub fn new(directory: PathBuf, as_written: Value) -> Self {
        Self { directory, as_written, restarts_by_default: false }
    }
}
