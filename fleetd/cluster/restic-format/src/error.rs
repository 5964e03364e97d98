//! Why an operation on a repository failed.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

/// The result of an operation on a repository.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why an operation on a repository failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The caller's [`Storage`](crate::Storage) or callback failed.
    #[error(transparent)]
    Caller(Box<dyn std::error::Error + Send + Sync>),
    #[error("the password does not open the backups")]
    WrongPassword,
    #[error("the backup {0} does not exist any more")]
    NoSnapshot(crate::Id),
    #[error("the backup is damaged: {0}")]
    Damaged(String),
    /// Another program pruned the repository while it was read. Another attempt can succeed.
    #[error("the backups were pruned meanwhile")]
    Pruned,
    #[error(
        "a program on `{0}` has locked the backups; if it was interrupted, its lock ends within seven minutes"
    )]
    Locked(String),
    #[error("the lock on the backups has expired, because the work stalled or the clock jumped")]
    LockExpired,
    #[error("the files changed while they were read")]
    Changed,
    #[error("the disk is too full for the data that changed during the backup; delete something there")]
    DiskFull,
    #[error("it has too many files for this machine's memory; a million files need a machine with 1 GiB")]
    TooManyFiles,
    #[error("could not {action} {}", path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
}

pub(crate) fn damaged(what: impl Display) -> Error {
    Error::Damaged(what.to_string())
}

/// Returns a function that converts an error of a local file.
pub(crate) fn could_not<E: Into<io::Error>>(action: &'static str, path: &Path) -> impl Fn(E) -> Error {
    move |source| Error::File { action, path: path.to_owned(), source: source.into() }
}
