//! Why a request failed.

use std::io;

use serde_json::Value;

/// A failed request. `request` is its method and path.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The server responded with a `Status`, whose `reason` is a word such as `AlreadyExists`.
    #[error("{request}: {message} ({code})")]
    Status { request: String, code: u16, reason: String, message: String },
    #[error("{request}: no response from Kubernetes")]
    Connection {
        request: String,
        #[source]
        source: io::Error,
    },
    #[error("{request}: could not decode the response")]
    Decode {
        request: String,
        #[source]
        source: serde_json::Error,
    },
}

impl Error {
    /// The HTTP status, if the server responded with an error.
    #[must_use]
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Status { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether the object, or its kind, does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.code() == Some(404)
    }

    /// Whether the object exists already, or has changed since it was read.
    #[must_use]
    pub fn is_conflict(&self) -> bool {
        self.code() == Some(409)
    }

    /// Builds an error from the body of an error response, which is a `Status` or plain text.
    pub(crate) fn status(request: &str, code: u16, body: &[u8]) -> Self {
        let status: Value = serde_json::from_slice(body).unwrap_or_default();
        let text = || String::from_utf8_lossy(&body[..body.len().min(1000)]).trim().to_owned();
        Self::Status {
            request: request.to_owned(),
            code,
            reason: status["reason"].as_str().unwrap_or_default().to_owned(),
            message: status["message"].as_str().map_or_else(text, str::to_owned),
        }
    }

    pub(crate) fn connection(request: &str, source: io::Error) -> Self {
        Self::Connection { request: request.to_owned(), source }
    }

    pub(crate) fn decode(request: &str, source: serde_json::Error) -> Self {
        Self::Decode { request: request.to_owned(), source }
    }
}
