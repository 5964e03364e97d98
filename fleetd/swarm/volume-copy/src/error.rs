//! Why a pass failed, and whether another pass can succeed.

use std::io;

use rustix::io::Errno;

pub(crate) type Result<T> = std::result::Result<T, CopyError>;

/// The reason why a pass ended early. The copy is then incomplete, and a later pass completes it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CopyError {
    #[error("the copy was cancelled")]
    Cancelled,
    /// The copy would not fit, so no file was written.
    #[error(
        "the disk is too full for the copy, which needs {} MiB more than is free; delete something there, or use a \
         larger disk",
        missing_bytes.div_ceil(1 << 20)
    )]
    NoSpace { missing_bytes: u64 },
    #[error("the disk became full while {path:?} was copied; delete something there, or use a larger disk")]
    DiskFull { path: String },
    #[error("could not read {path:?}")]
    Read { path: String, source: io::Error },
    #[error("could not write the copy of {path:?}")]
    Write { path: String, source: io::Error },
    #[error("the path that begins with {start:?} is longer than 4095 bytes; shorten it")]
    PathTooLong { start: String },
    #[error(
        "the list of the files needs more than half of the machine's memory; use a machine with more memory"
    )]
    TooManyFiles,
    /// The source reported an error of its own.
    #[error("{message}")]
    Source { message: String, is_permanent: bool },
    #[error("the connection failed")]
    Connection(#[source] io::Error),
    #[error("the other machine sent an invalid message ({0}); check that both machines run the same release")]
    Protocol(&'static str),
}

impl CopyError {
    /// Returns whether another pass would fail in the same way until a person has removed the cause.
    pub fn is_permanent(&self) -> bool {
        match self {
            Self::Cancelled | Self::Connection(_) => false,
            Self::Source { is_permanent, .. } => *is_permanent,
            Self::Read { source, .. } | Self::Write { source, .. } => {
                !matches!(Errno::from_io_error(source), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM))
            }
            Self::NoSpace { .. }
            | Self::DiskFull { .. }
            | Self::PathTooLong { .. }
            | Self::TooManyFiles
            | Self::Protocol(_) => true,
        }
    }
}

/// Adds the path within the tree to the error of a system call.
pub(crate) trait Context<T> {
    fn reading(self, path: &[u8]) -> Result<T>;
    fn writing(self, path: &[u8]) -> Result<T>;
}

impl<T, E: Into<io::Error>> Context<T> for std::result::Result<T, E> {
    fn reading(self, path: &[u8]) -> Result<T> {
        self.map_err(|error| CopyError::Read { path: printable(path), source: error.into() })
    }

    fn writing(self, path: &[u8]) -> Result<T> {
        self.map_err(|error| {
            let source = error.into();
            match Errno::from_io_error(&source) {
                Some(Errno::NOSPC | Errno::DQUOT) => CopyError::DiskFull { path: printable(path) },
                _ => CopyError::Write { path: printable(path), source },
            }
        })
    }
}

pub(crate) fn printable(path: &[u8]) -> String {
    if path.is_empty() { ".".to_owned() } else { String::from_utf8_lossy(path).into_owned() }
}
