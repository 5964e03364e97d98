//! The errors of the container runtime.

use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    /// The container or its program could not be set up or executed. The message is the innermost part of Docker's
    /// error message, such as `exec: "nosuch": executable file not found in $PATH`.
    #[error("{message}")]
    Start {
        /// The exit code: 126 or 127 if the program could not be executed, and 128 for any other failure.
        code: i32,
        message: String,
    },
    #[error("the shim refused: {0}")]
    Refused(String),
    #[error("could not spawn the shim of container {id}")]
    Spawn {
        id: String,
        #[source]
        source: io::Error,
    },
    #[error("lost the shim of container {id}")]
    ShimGone {
        id: String,
        #[source]
        source: io::Error,
    },
    #[error("the shim of container {id} did not answer within {seconds} s")]
    Timeout { id: String, seconds: u64 },
    #[error("container {0} is not running")]
    NotRunning(String),
    #[error("{action} {path}")]
    File {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot {what}: {why}")]
    Unsupported { what: String, why: String },
    /// All errors of a teardown, which continues after each error.
    #[error("left behind: {}", .0.join("; "))]
    Cleanup(Vec<String>),
}

pub(crate) trait At<T> {
    fn at(self, action: &'static str, path: impl Into<PathBuf>) -> Result<T, RuntimeError>;
}

impl<T> At<T> for io::Result<T> {
    fn at(self, action: &'static str, path: impl Into<PathBuf>) -> Result<T, RuntimeError> {
        self.map_err(|source| RuntimeError::File { action, path: path.into(), source })
    }
}

impl From<RuntimeError> for engine_types::Error {
    fn from(error: RuntimeError) -> Self {
        Self::from_error(&error)
    }
}
