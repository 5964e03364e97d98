//! The errors that prevent a container or program from starting, with the messages that Docker users know.

use std::io;

use crate::sys;

/// A failed start, with the exit code and message that Docker reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub code: i32,
    pub message: String,
}

/// The exit code for a program that was not found.
pub const NOT_FOUND: i32 = 127;
/// The exit code for a program that could not be executed.
pub const NOT_EXECUTABLE: i32 = 126;
/// The exit code for any other failure before the program ran.
pub const SETUP: i32 = 128;

impl Failure {
    pub fn new(code: i32, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Creates a failure with a message such as `what: permission denied`.
    pub fn io(what: impl std::fmt::Display, error: &io::Error) -> Self {
        Self::new(SETUP, format!("{what}: {}", sys::errno_text(error)))
    }
}

/// Prefixes an error with the operation that failed.
pub trait During<T> {
    fn during(self, what: impl FnOnce() -> String) -> Result<T, Failure>;
}

impl<T> During<T> for io::Result<T> {
    fn during(self, what: impl FnOnce() -> String) -> Result<T, Failure> {
        self.map_err(|error| Failure::io(what(), &error))
    }
}
