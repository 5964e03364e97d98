//! An error as Docker's API reports it.

use std::fmt::Display;

/// Part of the error for removing a network that a task still uses. Docker's API has no error kinds, so clients
/// recognise the error by this text.
pub const IN_USE_BY_TASK: &str = "in use by task";

/// An HTTP status and the `message` of the body.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    pub status: u16,
    pub message: String,
}

impl ApiError {
    /// Creates an error with any status, and the message as given.
    pub fn new(status: u16, message: impl Display) -> Self {
        Self { status, message: message.to_string() }
    }

    /// Creates a 400 error of the kind that Docker detects before it calls the cluster.
    pub fn bad_request(message: impl Display) -> Self {
        Self::new(400, message)
    }

    /// Creates a 404 error for an object of a kind such as `service`.
    pub fn not_found(kind: &str, name: &str) -> Self {
        Self::new(404, format!("{kind} {name} not found"))
    }

    /// Creates an error with the prefix of Docker's cluster errors, which scripts match on.
    pub fn rpc(status: u16, code: &str, message: impl Display) -> Self {
        Self::new(status, format!("rpc error: code = {code} desc = {message}"))
    }

    /// Creates a 400 error for an invalid request.
    pub fn invalid(message: impl Display) -> Self {
        Self::rpc(400, "InvalidArgument", message)
    }

    /// Creates a 400 error for a request that the cluster's state does not allow.
    pub fn precondition(message: impl Display) -> Self {
        Self::rpc(400, "FailedPrecondition", message)
    }

    /// Creates a 409 error for a name that is already taken.
    pub fn exists(message: impl Display) -> Self {
        Self::rpc(409, "AlreadyExists", message)
    }

    /// Creates a 501 error for a change that updates do not support.
    pub fn unsupported(message: impl Display) -> Self {
        Self::rpc(501, "Unimplemented", message)
    }

    /// Creates a 500 error for an object that has changed since the client read it.
    pub fn out_of_sequence() -> Self {
        Self::rpc(500, "Unknown", "update out of sequence")
    }
}
