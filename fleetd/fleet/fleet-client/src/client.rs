//! Sends requests to one fleetd, and reads its responses and errors.

use std::time::Duration;

use bytes::Bytes;
use fleet_api::ErrorReply;
use http::{Method, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use net_transport::{Remote, body};
use serde::de::DeserializeOwned;

use crate::request::{BASE, Request};

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("fleetd at {at} does not answer: {reason}")]
    Unreachable { at: String, reason: String },
    #[error("fleetd at {at} did not answer within {seconds} s")]
    Timeout { at: String, seconds: f64 },
    /// An error status, with fleetd's message.
    #[error("{message} ({code})")]
    Api { code: u16, message: String },
    #[error("fleetd answered something that is not understood: {0}")]
    Protocol(String),
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        Self::Protocol(error.to_string())
    }
}

/// A client of one fleetd.
pub struct Client {
    remote: Remote,
    name: String,
    timeout: Duration,
    /// Called with the method and the path of each request.
    pub on_request: fn(&Method, &str),
}

impl Client {
    /// Creates a client. `name` identifies the fleetd in errors. `timeout` limits the wait for a response's headers.
    /// Unless the response is streamed, the same timeout applies separately to reading its body.
    pub fn new(remote: Remote, name: String, timeout: Duration) -> Self {
        Self { remote, name, timeout, on_request: |_, _| {} }
    }

    /// Passes each chunk of a response body to `each` as it arrives. Returns the exit code of the program that wrote
    /// the body, or 0 if the response has none.
    pub async fn stream(&self, path: &str, mut each: impl FnMut(&[u8])) -> Result<u8, Error> {
        let response = self.send(Request::get(path)).await?;
        if response.status() != StatusCode::OK {
            return self.read(response).await.map(|_| 0);
        }
        let mut body = response.into_body();
        let mut code = 0;
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| Error::Protocol(error.to_string()))?;
            if let Some(data) = frame.data_ref() {
                each(data);
            } else if let Some(value) = frame.trailers_ref().and_then(|it| it.get(fleet_api::EXIT_CODE)) {
                code = value.to_str().ok().and_then(|it| it.parse().ok()).unwrap_or(code);
            }
        }
        Ok(code)
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        Ok(serde_json::from_slice(&self.call(Request::get(path)).await?)?)
    }

    pub(crate) async fn call(&self, request: Request) -> Result<Bytes, Error> {
        self.read(self.send(request).await?).await
    }

    async fn send(&self, request: Request) -> Result<Response<Incoming>, Error> {
        (self.on_request)(&request.method, request.target.trim_start_matches(BASE));
        let response = self.within(async { self.remote.send(request.encode()?).await }).await?;
        response.map_err(|error| Error::Unreachable { at: self.name.clone(), reason: error.to_string() })
    }

    async fn read(&self, response: Response<Incoming>) -> Result<Bytes, Error> {
        let status = response.status();
        let body = self.within(body::read(response.into_body(), usize::MAX)).await?;
        let body = body.map_err(|error| Error::Protocol(error.to_string()))?;
        if status.is_success() {
            return Ok(body);
        }
        let message = serde_json::from_slice::<ErrorReply>(&body).ok().map(|reply| reply.error.message);
        let message = message.filter(|it| !it.is_empty()).unwrap_or_else(|| status.to_string());
        Err(Error::Api { code: status.as_u16(), message })
    }

    async fn within<T>(&self, work: impl Future<Output = T>) -> Result<T, Error> {
        let outcome = tokio::time::timeout(self.timeout, work).await;
        outcome.map_err(|_| Error::Timeout { at: self.name.clone(), seconds: self.timeout.as_secs_f64() })
    }
}
