//! Sends a request to whichever member of a cluster answers, and says why a request has failed. Every request of the
//! workstation to fleet's API goes through [`call_fleet`].
//!
//! A [`RequestError`] becomes a failure of one of these kinds, by which [`crate::kv::eventually`] decides whether
//! another attempt can help:
//!
//! | kind | meaning |
//! | --- | --- |
//! | [`FailureKind::Refused`] | the members have rejected the request or its sender |
//! | [`FailureKind::Unreachable`] | no connection came about, or it broke |
//! | [`FailureKind::Slow`] | no answer came in time, so a change may still take effect |
//! | another | a member has answered that it cannot do this yet |

use std::time::Duration;

use fleet_client::Request;
use hostos_api::update::{BASE_PATH, PROTOCOL_HEADER};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method};
use kv_client::Tls;
use kv_client::fetch::{FORM, FetchError, send};
use machine_control::failure::{Failure, FailureKind, chain};
use scaled_timeout::scaled;
use serde_json::Value;
use tokio::task::JoinSet;

/// The delay after which a read is also sent to the next fleetd, since the first fleetd may be waiting for a store
/// member that just died.
const HEDGE_DELAY: Duration = Duration::from_millis(300);

/// Sends a request to the fleetd at each of `endpoints` until one answers. `limit` is the time that each has for its
/// answer. `cluster` is the cluster's name, for messages.
pub(crate) async fn call_fleet(
    cluster: &str,
    endpoints: &[String],
    tls: &Tls,
    request: Request,
    limit: Duration,
) -> Result<Value, RequestError> {
    let Request { method, target: path, body, .. } = request;
    let limit = scaled(limit);
    // A read is hedged, but a change goes to the next member only after the previous request has ended.
    let delay = if method == Method::GET { scaled(HEDGE_DELAY) } else { limit * 2 };
    // The members' releases differ during an upgrade, so another member may know a route for updates.
    let asks_all = path.starts_with(BASE_PATH);
    let mut untried = endpoints.iter();
    let mut pending = JoinSet::new();
    let mut errors = Vec::new();
    loop {
        if let Some(at) = untried.next() {
            let url = format!("https://{at}{path}");
            let mut request = http::Request::new(String::from_utf8_lossy(&body).into_owned());
            request.method_mut().clone_from(&method);
            request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(FORM));
            request.headers_mut().insert(PROTOCOL_HEADER, HeaderValue::from_static("true"));
            let tls = tls.clone();
            pending.spawn(async move { (send(&url, request, Some(&tls), limit).await, url) });
        }
        let Ok(joined) = tokio::time::timeout(delay, pending.join_next()).await else { continue };
        let Some(Ok((response, url))) = joined else { return Err(most_telling(cluster, errors)) };
        let answer = response
            .map_err(RequestError::from)
            .and_then(|(status, _, text)| read(url, &path, status, &text));
        match answer {
            Err(error @ RequestError::Unknown { .. }) if asks_all => errors.push(error),
            Err(error) if error.concerns_one_member() => errors.push(error),
            answer => return answer,
        }
    }
}

fn read(url: String, path: &str, status: u16, text: &str) -> Result<Value, RequestError> {
    match status {
        200 => serde_json::from_str(text).map_err(|source| RequestError::NoJson { url, source }),
        204 => Ok(Value::Null),
        // The fleetd of an older image may answer an unknown request with 405.
        404 | 405 => Err(RequestError::Unknown { path: path.to_owned() }),
        _ => Err(RequestError::answered(url, status, text)),
    }
}

/// Chooses the error to report after every member has failed in its own way.
fn most_telling(cluster: &str, mut errors: Vec<RequestError>) -> RequestError {
    let is_unanimous = errors.iter().all(|error| matches!(error, RequestError::Forbidden(_)));
    errors.sort_by_key(|error| match error {
        RequestError::Answered { .. } => 3,
        RequestError::Unknown { .. } => 2,
        RequestError::Forbidden(_) => 1,
        _ => 0,
    });
    match errors.pop() {
        Some(RequestError::Forbidden(reason)) if is_unanimous => RequestError::Refused(reason),
        Some(error) => error,
        None => RequestError::NoFleet { cluster: cluster.to_owned() },
    }
}

/// Why a request to the members failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    /// The request is not valid, or no member permits it.
    #[error("{0}")]
    Refused(String),
    /// One member does not permit the request. It may be a worker, which forwards requests under its own name.
    #[error("{0}")]
    Forbidden(String),
    /// The cluster's present state does not allow the request.
    #[error("{0}")]
    NotNow(String),
    /// The requested resource does not exist.
    #[error("the fleet does not know {path}")]
    Unknown { path: String },
    #[error("{url} answered {status}: {body}")]
    Answered { url: String, status: u16, body: String },
    #[error("{url} gave no JSON")]
    NoJson {
        url: String,
        #[source]
        source: serde_json::Error,
    },
    #[error(transparent)]
    Unanswered(Box<FetchError>),
    #[error("no machine of cluster `{cluster}` runs")]
    NoneRuns { cluster: String },
    #[error("cluster `{cluster}` has no machine whose fleetd is reached")]
    NoFleet { cluster: String },
}

impl RequestError {
    pub(crate) fn answered(url: String, status: u16, text: &str) -> Self {
        let answer: Value = serde_json::from_str(text).unwrap_or_default();
        // The routes for updates write their errors as the FleetLock protocol does.
        let of_lock = answer["value"].as_str();
        match (status, answer["error"]["message"].as_str().or(of_lock)) {
            (403, Some(reason)) => Self::Forbidden(reason.to_owned()),
            (422, reason) => Self::Refused(reason.unwrap_or(text).to_owned()),
            (423, Some(reason)) => Self::NotNow(reason.to_owned()),
            _ => Self::Answered { url, status, body: of_lock.unwrap_or(text).trim().to_owned() },
        }
    }

    fn concerns_one_member(&self) -> bool {
        matches!(self, Self::Forbidden(_) | Self::Answered { .. } | Self::Unanswered(_))
    }

    fn kind(&self) -> FailureKind {
        match self {
            Self::Refused(_) => FailureKind::Refused,
            Self::Unanswered(error) if matches!(**error, FetchError::Timeout { .. }) => FailureKind::Slow,
            Self::Unanswered(_) | Self::NoneRuns { .. } | Self::NoFleet { .. } => FailureKind::Unreachable,
            _ => FailureKind::Other,
        }
    }
}

impl From<FetchError> for RequestError {
    fn from(error: FetchError) -> Self {
        Self::Unanswered(Box::new(error))
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        let failure = Self::new(chain(&error)).with_kind(error.kind());
        match error {
            RequestError::NoneRuns { .. } => failure.hint("start its machines with `rmachine start`"),
            other => failure.with_source(other),
        }
    }
}

/// Returns the kind of an error of the store's gRPC client.
pub(crate) fn kind_of(error: &kv_client::Error) -> FailureKind {
    match error {
        kv_client::Error::Etcd(kv_api::ErrorKind::PermissionDenied) => FailureKind::Refused,
        kv_client::Error::NoEndpoint { .. } => FailureKind::Unreachable,
        kv_client::Error::Timeout(_) => FailureKind::Slow,
        _ => FailureKind::Other,
    }
}

#[cfg(test)]
mod tests {
    use tokio_rustls::rustls::{CertificateError, Error};

    use super::*;

    fn unconnected(source: std::io::Error) -> RequestError {
        FetchError::Connect { url: "https://member".into(), source }.into()
    }

    #[test]
    fn a_request_is_refused_only_if_no_member_could_answer_otherwise() {
        let answer = |status| read("url".into(), "/", status, r#"{"error":{"message":"no"}}"#).unwrap_err();
        let off = || unconnected(std::io::ErrorKind::ConnectionRefused.into());
        let slow = || RequestError::from(FetchError::Timeout { url: "url".into() });
        for (errors, kind, text) in [
            (vec![answer(403), answer(403)], FailureKind::Refused, "no"),
            (vec![answer(422)], FailureKind::Refused, "no"),
            (vec![answer(403), off()], FailureKind::Other, "no"),
            (vec![answer(503), answer(404), answer(403)], FailureKind::Other, "url answered 503"),
            (vec![answer(404), off()], FailureKind::Other, "the fleet does not know"),
            (vec![off()], FailureKind::Unreachable, "could not connect"),
            (vec![off(), slow()], FailureKind::Slow, "url did not answer in time"),
            (vec![], FailureKind::Unreachable, "cluster `prod` has no machine"),
        ] {
            let failure = Failure::from(most_telling("prod", errors));
            assert!(failure.kind() == kind && failure.message.starts_with(text), "{failure:?}");
        }
    }

    #[test]
    fn an_untrusted_ca_is_recognised_by_the_type_of_the_error() {
        let kind_of = |source| Failure::from(unconnected(source)).within("no status").kind();
        let untrusted = Error::InvalidCertificate(CertificateError::UnknownIssuer);
        assert_eq!(kind_of(std::io::Error::other(untrusted)), FailureKind::UnknownIssuer);
        assert_eq!(kind_of(std::io::Error::other("UnknownIssuer")), FailureKind::Unreachable);
    }
}
