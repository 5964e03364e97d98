//! Build errors, with the same messages as Docker's.

use engine_image::{Event, ImageError};

use crate::dockerfile::ParseError;

#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    #[error(transparent)]
    Parse(#[from] ParseError),
    #[error("The command '{command}' returned a non-zero code: {code}")]
    Command { command: String, code: i64 },
    #[error("{}", .0.report())]
    Image(#[from] ImageError),
    /// A message for the user. `bad_request` is set if the client is at fault.
    #[error("{message}")]
    Message { message: String, bad_request: bool },
    #[error("Build cancelled")]
    Cancelled,
}

impl BuildError {
    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self::Message { message: message.into(), bad_request: false }
    }

    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::Message { message: message.into(), bad_request: true }
    }

    /// Returns the HTTP status to send if the response has not started yet.
    pub fn status(&self) -> u16 {
        match self {
            Self::Parse(_) | Self::Message { bad_request: true, .. } => 400,
            Self::Image(error) => error.status(),
            _ => 500,
        }
    }

    /// Returns the event to send if the response stream has already started.
    pub fn event(&self) -> Event {
        let code = match self {
            Self::Command { code, .. } => i32::try_from(*code).ok(),
            _ => None,
        };
        Event::Error { message: self.to_string(), code }
    }
}
