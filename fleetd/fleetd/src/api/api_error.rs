//! The error response that handlers return, with a status and a message.

use std::time::Duration;

use bytes::Bytes;
use fleet_registry::{FormatError, RegistryError};
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::Incoming;

use super::reply::{Reply, error, with_causes};

/// The time limit for discarding the rest of an oversized body.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

/// An API error, consisting of an HTTP status and a message.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ApiError {
    code: StatusCode,
    message: String,
}

pub(super) fn api_error(code: StatusCode, message: &str) -> ApiError {
    ApiError { code, message: message.to_owned() }
}

impl ApiError {
    pub(super) fn into_reply(self) -> Reply {
        error(self.code, &self.message)
    }
}

impl From<FormatError> for ApiError {
    fn from(failure: FormatError) -> Self {
        match failure {
            FormatError::Unknown(failure) => failure.into(),
            newer => api_error(StatusCode::SERVICE_UNAVAILABLE, &newer.to_string()),
        }
    }
}

/// Maps registry errors to API errors. An unresponsive store results in status 503.
impl From<RegistryError> for ApiError {
    fn from(failure: RegistryError) -> Self {
        match failure {
            RegistryError::NoUnit => api_error(StatusCode::NOT_FOUND, "unit does not exist"),
            RegistryError::Contended { .. } => api_error(StatusCode::CONFLICT, &failure.to_string()),
            RegistryError::Removed => api_error(StatusCode::FORBIDDEN, &failure.to_string()),
            RegistryError::Store(_)
            | RegistryError::Watch(_)
            | RegistryError::Deposed
            | RegistryError::Twin
            | RegistryError::Restarted => {
                // The message begins with fleet's original text, because scripts wait until that text no longer
                // appears.
                let reason = with_causes(&failure);
                let message = format!("fleet server unable to communicate with etcd: {reason}");
                api_error(StatusCode::SERVICE_UNAVAILABLE, &message)
            }
        }
    }
}

/// Reads the body of a request. Fails if it exceeds `longest` bytes.
pub(super) async fn body_of(request: Request<Incoming>, longest: usize) -> Result<Bytes, ApiError> {
    let mut body = request.into_body();
    let reason = match Limited::new(&mut body, longest).collect().await {
        Ok(read) => return Ok(read.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => {
            format!("as JSON, the request exceeds the limit of {} KiB", longest / 1024)
        }
        Err(error) => error.to_string(),
    };
    // A client that is still sending would see a broken connection instead of the answer, which follows in any case.
    let discard = async { while let Some(Ok(_)) = body.frame().await {} };
    let _ = tokio::time::timeout(DISCARD_TIMEOUT, discard).await;
    Err(api_error(StatusCode::BAD_REQUEST, &format!("unable to read body: {reason}")))
}

/// Converts a failure to parse a body into an API error.
pub(super) fn understood<T>(read: Result<T, serde_json::Error>) -> Result<T, ApiError> {
    read.map_err(|failure| api_error(StatusCode::BAD_REQUEST, &format!("unable to decode body: {failure}")))
}
