//! The errors of operations, independent of the protocol that reports them.

use kv_api::ErrorKind;

/// Why an operation failed: the cluster rejected it as etcd would, or this member cannot read its own state.
#[derive(Debug, thiserror::Error)]
pub enum OpError {
    #[error("{0}")]
    Refused(ErrorKind),
    /// A `Restriction` denies the operation to the caller. The message names the restriction.
    #[error("{0}")]
    Restricted(String),
    /// The member must stop: its storage failed or is damaged.
    #[error("could not read the state")]
    Storage(#[source] std::io::Error),
}

impl From<ErrorKind> for OpError {
    fn from(kind: ErrorKind) -> Self {
        Self::Refused(kind)
    }
}

impl From<std::io::Error> for OpError {
    fn from(error: std::io::Error) -> Self {
        Self::Storage(error)
    }
}
