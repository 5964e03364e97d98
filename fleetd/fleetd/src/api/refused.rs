//! An answer that says no, with its status and a sentence: what handlers end with by `?`.

use bytes::Bytes;
use fleet_registry::{FormatError, RegistryError};
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;

use super::reply::{Reply, error, with_causes};

/// A status and a message.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Refused {
    code: StatusCode,
    message: String,
}

pub(super) fn refused(code: StatusCode, message: &str) -> Refused {
    Refused { code, message: message.to_owned() }
}

impl Refused {
    pub(super) fn into_reply(self) -> Reply {
        error(self.code, &self.message)
    }
}

impl From<FormatError> for Refused {
    fn from(failure: FormatError) -> Self {
        match failure {
            FormatError::Unknown(failure) => failure.into(),
            newer => refused(StatusCode::SERVICE_UNAVAILABLE, &newer.to_string()),
        }
    }
}

/// A store that does not answer is 503.
impl From<RegistryError> for Refused {
    fn from(failure: RegistryError) -> Self {
        match failure {
            RegistryError::NoUnit => refused(StatusCode::NOT_FOUND, "unit does not exist"),
            RegistryError::Contended { .. } => refused(StatusCode::CONFLICT, &failure.to_string()),
            RegistryError::Removed => refused(StatusCode::FORBIDDEN, &failure.to_string()),
            RegistryError::Store(_)
            | RegistryError::Watch(_)
            | RegistryError::Deposed
            | RegistryError::Twin
            | RegistryError::Restarted => {
                // fleet's own sentence goes first: scripts wait for it to vanish.
                let reason = with_causes(&failure);
                let message = format!("fleet server unable to communicate with etcd: {reason}");
                refused(StatusCode::SERVICE_UNAVAILABLE, &message)
            }
        }
    }
}

/// The body of a request, if it is no longer than that.
pub(super) async fn body_of(request: Request<Incoming>, longest: usize) -> Result<Bytes, Refused> {
    let read = Limited::new(request.into_body(), longest).collect().await;
    let unread = |failure| refused(StatusCode::BAD_REQUEST, &format!("unable to read body: {failure}"));
    Ok(read.map_err(unread)?.to_bytes())
}

/// What a body says.
pub(super) fn understood<T>(read: Result<T, serde_json::Error>) -> Result<T, Refused> {
    read.map_err(|failure| refused(StatusCode::BAD_REQUEST, &format!("unable to decode body: {failure}")))
}
