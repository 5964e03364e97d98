//! Converts errors for Docker's clients. An unreachable store gives status 503, and an unexpected error gives 500.

use fleet_api::health::NO_QUORUM;
use http::StatusCode;
use swarm_api::ApiError;

use crate::api::reply::{self, Reply};

pub(super) use anyhow::{Error, Result};

/// An error with this status.
pub(super) fn status(code: u16, message: impl std::fmt::Display) -> Error {
    ApiError::new(code, message).into()
}

/// Converts an error to status 400, with its causes in the message.
pub(super) fn bad_request(error: Error) -> Error {
    status(400, format!("{error:#}"))
}

pub(super) fn classify(error: Error) -> ApiError {
    use kv_client::Error::{NoEndpoint, Timeout};
    if error
        .chain()
        .any(|it| matches!(it.downcast_ref::<kv_client::Error>(), Some(NoEndpoint { .. } | Timeout(_))))
    {
        return ApiError::new(503, NO_QUORUM);
    }
    let is_full = |it: &kv_client::Error| it.kind() == Some(kv_client::ErrorKind::NoSpace);
    if error.chain().any(|it| it.downcast_ref().is_some_and(is_full)) {
        return ApiError::new(503, swarm_control::NO_SPACE);
    }
    error.downcast().unwrap_or_else(|error| ApiError::new(500, format!("{error:#}")))
}

/// Converts an error to a response in Docker's format.
pub(super) fn to_engine(error: Error) -> Reply {
    let ApiError { status, message } = classify(error);
    let mut reply = reply::json(&serde_json::json!({ "message": message }));
    *reply.status_mut() = code(status);
    reply
}

/// Converts an error to a response in fleet's format.
pub(super) fn to_peer(error: Error) -> Reply {
    let ApiError { status, message } = classify(error);
    reply::error(code(status), &message)
}

fn code(status: u16) -> StatusCode {
    StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}
