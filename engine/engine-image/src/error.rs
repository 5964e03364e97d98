//! Errors of image operations, with the messages and HTTP statuses that Docker's clients expect.

use std::io;
use std::path::PathBuf;

use crate::digest::Digest;
use crate::reference::ReferenceError;

/// Docker's message for an unreadable archive. It mentions an exit status because Docker unpacks in a separate process.
pub(crate) const NO_TAR: &str = "Error processing tar file(exit status 1)";

/// Failure of a store operation.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// The image does not exist (404).
    #[error("No such image: {0}")]
    NoSuchImage(String),
    /// A not-found error (404) that has no more specific variant. Example messages are `reference does not exist` and
    /// `manifest unknown`.
    #[error("{0}")]
    NotFound(String),
    /// The operation conflicts with the current state (409).
    #[error("{0}")]
    Conflict(String),
    /// The request is invalid (400).
    #[error("{0}")]
    Invalid(String),
    /// The image reference is malformed (400).
    #[error(transparent)]
    Reference(#[from] ReferenceError),
    /// The received data does not match its digest (500).
    #[error("{what} has digest {found}, not {expected}: the data was damaged on its way")]
    Mismatch { what: String, expected: Digest, found: Digest },
    /// A file operation failed (500).
    #[error("could not {action} {}", path.display())]
    File {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Reading or writing an archive or stream failed (500).
    #[error("{what}")]
    Stream {
        what: String,
        #[source]
        source: io::Error,
    },
    /// A registry request failed, with the registry's status or 500.
    #[error("{message}")]
    Registry { message: String, status: u16 },
}

impl ImageError {
    /// The HTTP status Docker would answer with.
    pub fn status(&self) -> u16 {
        match self {
            Self::NoSuchImage(_) | Self::NotFound(_) => 404,
            Self::Conflict(_) => 409,
            Self::Invalid(_) | Self::Reference(_) => 400,
            Self::Registry { status, .. } => *status,
            Self::Mismatch { .. } | Self::File { .. } | Self::Stream { .. } => 500,
        }
    }

    /// Returns the message and its causes on one line.
    pub fn report(&self) -> String {
        engine_types::error::chain(self)
    }

    pub(crate) fn file(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { action, path, source }
    }

    pub(crate) fn stream(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        move |source| Self::Stream { what, source }
    }
}

pub type Result<T, E = ImageError> = std::result::Result<T, E>;

impl From<ImageError> for engine_types::Error {
    fn from(error: ImageError) -> Self {
        Self::with_code(error.status(), error.report())
    }
}
