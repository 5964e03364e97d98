//! The reasons why a lock request is denied, each with its HTTP status and error kind in the FleetLock protocol.

use fleet_registry::RegistryError;
use http::StatusCode;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("the header `fleet-lock-protocol: true` is missing")]
    MissingHeader,
    #[error("the request is not valid: {0}")]
    Decode(String),
    #[error("this route does not take that method")]
    Method,
    #[error("there is no such route")]
    NotFound,
    #[error("a worker may only lock and report for itself; do this on a manager")]
    Forbidden,
    #[error("the restart lock is held by {0}")]
    Held(String),
    #[error("`{0}` does not hold the restart lock")]
    NotHeld(String),
    #[error("another upgrade is running")]
    Upgrading,
    #[error("the cluster is still removing {0}")]
    Removing(String),
    #[error("restarts are paused: the lock has no slots")]
    Paused,
    #[error("another client changed the restart lock; try again")]
    Contended,
    #[error(
        "a restart would cost the store its quorum: {needed} of {voters} members must serve, and {left} would"
    )]
    Quorum { left: usize, needed: usize, voters: usize },
    #[error(
        "the machine has the only current copy of the volume {0}; `rmachine volume ls` shows the other copy"
    )]
    LastCopy(String),
    #[error("{0} does not run on another machine yet")]
    Draining(String),
    #[error("{0} does not run again yet")]
    Resuming(String),
    #[error("{0}")]
    Unhealthy(&'static str),
    #[error("the value of the key {0} is not valid; correct or delete it")]
    Corrupt(String),
    #[error("the store does not answer: {0}")]
    Store(#[from] kv_client::Error),
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

impl Error {
    pub(crate) fn status_and_kind(&self) -> (StatusCode, &'static str) {
        match self {
            Self::MissingHeader => (StatusCode::BAD_REQUEST, "missing_header"),
            Self::Decode(_) => (StatusCode::BAD_REQUEST, "decode_error"),
            Self::Method => (StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed"),
            Self::NotFound | Self::NotHeld(_) => (StatusCode::NOT_FOUND, "not_found"),
            Self::Forbidden => (StatusCode::FORBIDDEN, "forbidden"),
            Self::Held(_) | Self::Paused | Self::Contended => (StatusCode::LOCKED, "lock_held"),
            Self::Upgrading => (StatusCode::LOCKED, "upgrading"),
            Self::Removing(_) => (StatusCode::LOCKED, "removing"),
            Self::Quorum { .. } => (StatusCode::LOCKED, "quorum_at_risk"),
            Self::LastCopy(_) => (StatusCode::LOCKED, "volume_at_risk"),
            Self::Draining(_) => (StatusCode::LOCKED, "draining"),
            Self::Resuming(_) => (StatusCode::LOCKED, "resuming"),
            Self::Unhealthy(_) => (StatusCode::SERVICE_UNAVAILABLE, "unhealthy"),
            Self::Corrupt(_) => (StatusCode::INTERNAL_SERVER_ERROR, "internal_error"),
            Self::Store(_) | Self::Registry(_) => (StatusCode::SERVICE_UNAVAILABLE, "store_unavailable"),
        }
    }
}
