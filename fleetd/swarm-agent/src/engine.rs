//! HTTP calls to the engine's unix socket, one connection each.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{Method, Request, StatusCode, header, request};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::net::UnixStream;

/// For a call that does not stream.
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

pub(crate) type Result<T> = std::result::Result<T, EngineError>;

pub(crate) fn unavailable(error: impl Display) -> EngineError {
    EngineError::Unavailable(error.to_string())
}

/// An error that repeating the call will not cure.
pub(crate) fn invalid(error: impl Display) -> EngineError {
    EngineError::Status(StatusCode::BAD_REQUEST, error.to_string())
}

/// Turns "not found" into `None`.
pub(crate) fn found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(EngineError::Status(StatusCode::NOT_FOUND, _)) => Ok(None),
        other => other.map(Some),
    }
}

/// Converts between a type of the swarm API and the engine's type for the same JSON.
pub(crate) fn convert<T: DeserializeOwned>(value: &impl Serialize) -> Result<T> {
    serde_json::to_value(value).and_then(serde_json::from_value).map_err(invalid)
}

/// Escapes the value of a query parameter.
pub(crate) fn escape(text: &str) -> String {
    url::form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

/// The message in the body of an error response.
pub(crate) fn error_message(body: &[u8]) -> String {
    #[derive(Deserialize)]
    struct Body {
        message: String,
    }
    serde_json::from_slice(body)
        .map_or_else(|_| String::from_utf8_lossy(body).into_owned(), |body: Body| body.message)
}

#[derive(Clone)]
pub(crate) struct Engine {
    socket: Arc<Path>,
}

impl Engine {
    pub(crate) fn new(socket: &Path) -> Self {
        Self { socket: socket.into() }
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        serde_json::from_slice(&self.call(Method::GET, path).await?).map_err(unavailable)
    }

    pub(crate) async fn call(&self, method: Method, path: &str) -> Result<Bytes> {
        self.exchange(method, path, Vec::new(), TIMEOUT).await
    }

    pub(crate) async fn send(&self, method: Method, path: &str, body: &impl Serialize) -> Result<Bytes> {
        self.exchange(method, path, serde_json::to_vec(body).map_err(invalid)?, TIMEOUT).await
    }

    pub(crate) async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Bytes> {
        let exchange =
            async { read_all(self.open(Request::builder().method(method).uri(path), body).await?).await };
        tokio::time::timeout(timeout, exchange).await.map_err(unavailable)?
    }

    /// A response that may go on for ever.
    pub(crate) async fn stream(&self, request: request::Builder) -> Result<Incoming> {
        tokio::time::timeout(TIMEOUT, self.open(request, Vec::new())).await.map_err(unavailable)?
    }

    /// Without a deadline.
    pub(crate) async fn open(&self, request: request::Builder, body: Vec<u8>) -> Result<Incoming> {
        let request = request.header(header::HOST, "engine").header(header::CONTENT_TYPE, "application/json");
        let request = request.body(Full::new(Bytes::from(body))).map_err(invalid)?;
        let stream = TokioIo::new(UnixStream::connect(&self.socket).await.map_err(unavailable)?);
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(stream).await.map_err(unavailable)?;
        // Ends when the response has been read or dropped.
        tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await.map_err(unavailable)?.into_parts();
        if head.status >= StatusCode::BAD_REQUEST {
            return Err(EngineError::Status(head.status, error_message(&read_all(body).await?)));
        }
        Ok(body)
    }
}

async fn read_all(body: Incoming) -> Result<Bytes> {
    Ok(body.collect().await.map_err(unavailable)?.to_bytes())
}

/// A response of one JSON value per line.
pub(crate) struct JsonLines {
    body: Incoming,
    buffer: BytesMut,
}

impl JsonLines {
    pub(crate) fn new(body: Incoming) -> Self {
        Self { body, buffer: BytesMut::new() }
    }

    /// `None` at the end. Cancel safe.
    pub(crate) async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                return serde_json::from_slice(&self.buffer.split_to(end + 1)).map_err(unavailable);
            }
            let Some(frame) = self.body.frame().await else { return Ok(None) };
            self.buffer.extend_from_slice(&frame.map_err(unavailable)?.into_data().unwrap_or_default());
        }
    }
}
