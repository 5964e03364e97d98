//! Errors in scripts. Each has a message for the user, and determines how much of the script is aborted.

use std::fmt;

use crate::text::show;

/// The result of evaluating a part of a script.
pub type Result<T> = std::result::Result<T, Error>;

/// An error in a script. Inside a builtin, it fails the builtin. Elsewhere, it abandons the command that the shell read
/// last.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Error {
    /// The error message, without the script's name and line.
    pub message: String,
    /// The value of `$?` afterwards.
    pub status: i32,
    /// Whether the error terminates a non-interactive shell.
    pub is_fatal: bool,
    /// Whether this is an arithmetic error, after which bash continues despite `set -e`.
    pub is_arithmetic: bool,
}

impl Error {
    /// An error with status 1.
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), status: 1, is_fatal: false, is_arithmetic: false }
    }

    /// An error that reads `SUBJECT: PROBLEM`.
    pub fn about(subject: impl AsRef<[u8]>, problem: &str) -> Self {
        Self::new(format!("{}: {problem}", show(subject.as_ref())))
    }

    /// Creates the error for a word that is not a valid variable name.
    pub fn identifier(word: &[u8]) -> Self {
        Self::new(format!("`{}': not a valid identifier", show(word)))
    }

    /// Creates the error for a bash feature that this shell lacks.
    pub fn unsupported(feature: impl AsRef<[u8]>) -> Self {
        Self::about(feature, "not supported by this shell").usage()
    }

    /// Changes the error's status to 2, which indicates wrong syntax or usage.
    pub fn usage(self) -> Self {
        Self { status: 2, ..self }
    }

    pub(crate) fn fatal(self) -> Self {
        Self { is_fatal: true, ..self }
    }

    pub(crate) fn arithmetic(self) -> Self {
        Self { is_arithmetic: true, ..self }
    }

    pub(crate) fn unbound(name: &str) -> Self {
        Self::about(name, "unbound variable").fatal()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for Error {}
