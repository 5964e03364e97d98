//! Calls this machine's engine, and decides whether a failed call is worth retrying.

use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use engine_client::{Client, Error, Request};
use http::StatusCode;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The timeout for a call that does not stream.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Why a call to the engine failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum EngineError {
    /// The call may or may not have had its effect.
    #[error("the engine does not answer: {0}")]
    Unavailable(String),
    /// The engine's own status and message.
    #[error("{1}")]
    Status(StatusCode, String),
}

impl From<Error> for EngineError {
    fn from(error: Error) -> Self {
        match error {
            Error::Status(status, message) => Self::Status(status, message),
            Error::Target(error) => invalid(error),
            other => unavailable(other),
        }
    }
}

pub(crate) type Result<T> = std::result::Result<T, EngineError>;

pub(crate) fn unavailable(error: impl Display) -> EngineError {
    EngineError::Unavailable(error.to_string())
}

/// An error that repeating the call will not cure.
pub(crate) fn invalid(error: impl Display) -> EngineError {
    EngineError::Status(StatusCode::BAD_REQUEST, error.to_string())
}

/// Turns "not found" into `None`.
pub(crate) fn found<T>(result: std::result::Result<T, Error>) -> Result<Option<T>> {
    match result.map_err(EngineError::from) {
        Err(EngineError::Status(StatusCode::NOT_FOUND, _)) => Ok(None),
        other => other.map(Some),
    }
}

/// Converts between a type of the swarm API and the engine's type for the same JSON.
pub(crate) fn convert<T: DeserializeOwned>(value: &impl Serialize) -> Result<T> {
    serde_json::to_value(value).and_then(serde_json::from_value).map_err(invalid)
}

#[derive(Clone)]
pub(crate) struct Engine {
    pub(crate) client: Client,
}

impl Engine {
    pub(crate) fn new(socket: &Path) -> Self {
        Self { client: Client::local(socket, TIMEOUT) }
    }

    pub(crate) async fn call(&self, request: Request) -> Result<Bytes> {
        Ok(self.client.call(&request).await?)
    }

    pub(crate) async fn send(&self, mut request: Request, body: &impl Serialize) -> Result<Bytes> {
        request.set_json(serde_json::to_vec(body).map_err(invalid)?);
        self.call(request).await
    }
}
