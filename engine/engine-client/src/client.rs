//! Sends requests to one engine, with a deadline and a limit on the response size.

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use net_transport::body::{self, BodyError};
use net_transport::{Remote, Stream};
use serde::de::DeserializeOwned;
use stall_timeout::StallTimeout;
use tokio::net::UnixStream;
use tokio::time::timeout;
use tokio_stream::StreamExt as _;
use tokio_util::io::ReaderStream;

use crate::{Messages, Request, error_message};

/// Why a call failed. After any error other than `Target` or `Status`, it is unknown whether the engine performed the
/// call.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The path or the query is too long, or the version is not valid.
    #[error(transparent)]
    Target(#[from] http::uri::InvalidUri),
    #[error(transparent)]
    Connection(#[from] io::Error),
    #[error(transparent)]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// A status of 400 or above, with the engine's message.
    #[error("{1}")]
    Status(StatusCode, String),
}

/// A client for one engine. Clones share their connections.
#[derive(Clone, Debug)]
pub struct Client {
    remote: Arc<Remote>,
    timeout: Duration,
    limit: usize,
}

impl Client {
    /// Creates a client. `timeout` applies to each call. `limit` is the maximum size in bytes of a response or of one
    /// streamed message.
    pub fn new(remote: Remote, timeout: Duration, limit: usize) -> Self {
        Self { remote: Arc::new(remote), timeout, limit }
    }

    /// Creates a client for the local engine. Each call opens its own connection, and responses have no size limit.
    pub fn local(socket: &Path, timeout: Duration) -> Self {
        let socket: Arc<Path> = socket.into();
        let remote = Remote::new(0, move || {
            let socket = Arc::clone(&socket);
            Box::pin(async move { Ok(Box::new(UnixStream::connect(socket).await?) as Stream) })
        });
        Self::new(remote, timeout, usize::MAX)
    }

    /// Returns a client for the same engine with a different timeout.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Sends a request and returns the whole response body.
    pub async fn call(&self, request: &Request) -> Result<Bytes, Error> {
        let call = async { Ok(body::read(self.open(request).await?, self.limit).await?) };
        timeout(self.timeout, call).await?
    }

    /// Sends a request and decodes its JSON response.
    pub async fn json<T: DeserializeOwned>(&self, request: &Request) -> Result<T, Error> {
        Ok(serde_json::from_slice(&self.call(request).await?)?)
    }

    /// Sends a request whose response may never end. The timeout applies only to the start of the response.
    pub async fn stream(&self, request: &Request) -> Result<Incoming, Error> {
        timeout(self.timeout, self.open(request)).await?
    }

    /// Sends a request and returns its response as a stream of JSON messages.
    pub async fn messages(&self, request: &Request) -> Result<Messages, Error> {
        Ok(Messages::new(self.stream(request).await?, self.limit))
    }

    /// Loads an archive in the format of `docker save`. The client's timeout does not apply: the caller must end an
    /// upload that has stalled.
    pub async fn load_images(&self, archive: body::Body) -> Result<(), Error> {
        #[derive(serde::Deserialize)]
        struct Progress {
            error: Option<String>,
        }
        let request = Request::post("/images/load").with("quiet", "1").encode()?.map(|_| archive);
        let content = self.successful(self.remote.upload(request).await?).await?;
        let mut messages = Messages::new(content, self.limit);
        // The engine reports a bad archive after it has sent its status.
        while let Some(Progress { error }) = messages.next_valid().await? {
            if let Some(error) = error {
                return Err(Error::Status(StatusCode::INTERNAL_SERVER_ERROR, error));
            }
        }
        Ok(())
    }

    /// Loads an archive from a file. Fails if the engine makes no progress for `stall_timeout`.
    pub async fn load_file(&self, archive: &Path, stall_timeout: Duration) -> Result<(), Error> {
        const BUFFER: usize = 256 << 10;
        let stall = StallTimeout::new(stall_timeout);
        let chunks = ReaderStream::with_capacity(stall.watch(tokio::fs::File::open(archive).await?), BUFFER);
        let body = StreamBody::new(chunks.map(|chunk| chunk.map(Frame::data)));
        stall.run(self.load_images(body.boxed_unsync())).await?
    }

    async fn open(&self, request: &Request) -> Result<Incoming, Error> {
        self.successful(self.remote.send(request.encode()?).await?).await
    }

    async fn successful(&self, response: http::Response<Incoming>) -> Result<Incoming, Error> {
        let (head, content) = response.into_parts();
        if head.status < StatusCode::BAD_REQUEST {
            return Ok(content);
        }
        let text = body::read(content, self.limit).await?;
        let message = error_message(&text).unwrap_or_else(|| String::from_utf8_lossy(&text).into_owned());
        Err(Error::Status(head.status, message))
    }
}

/// Sends one `GET` for an already encoded target. The caller must set the stream's deadline. Any status other than 200
/// is an error.
pub fn blocking_get(stream: impl Read + Write, host: &str, target: &str, limit: u64) -> io::Result<Vec<u8>> {
    let response = blocking_http::Request::new("GET", host, target).send(stream, &[])?;
    match response.status {
        200 => response.into_bytes(limit),
        // A relay says why it could not reach the engine.
        502 => {
            let reason = error_message(&response.into_bytes(limit).unwrap_or_default());
            Err(io::Error::other(reason.unwrap_or_else(|| "it answers 502".to_owned())))
        }
        status => Err(io::Error::other(UnexpectedStatus { status })),
    }
}

/// An HTTP status other than 200, which [`blocking_get`] returns inside an [`io::Error`]. Status 502 is the exception:
/// it is reported as the relay's reason for failing to reach the engine.
#[derive(Debug, thiserror::Error)]
#[error("it answers {status}")]
#[non_exhaustive]
pub struct UnexpectedStatus {
    /// The HTTP status of the response.
    pub status: u16,
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::Event;

    /// Returns a client for a fake engine that gives the same response to every request.
    fn engine(status: u16, body: &'static str) -> Client {
        let remote = Remote::new(0, move || {
            let (ours, mut theirs) = tokio::io::duplex(4096);
            tokio::spawn(async move {
                theirs.read_u8().await?;
                let response = format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len());
                theirs.write_all(response.as_bytes()).await?;
                theirs.read_to_end(&mut Vec::new()).await
            });
            Box::pin(async move { Ok(Box::new(ours) as Stream) })
        });
        Client::new(remote, Duration::from_secs(60), 1000)
    }

    #[tokio::test]
    async fn an_error_has_the_engines_message_and_not_modified_is_no_error() {
        let request = Request::post("/containers/a/start");
        for (body, expected) in [(r#"{"message":"no such"}"#, "no such"), ("plain text", "plain text")] {
            let error = engine(404, body).call(&request).await.unwrap_err();
            assert!(matches!(error, Error::Status(StatusCode::NOT_FOUND, message) if message == expected));
        }
        assert!(engine(304, "").call(&request).await.is_ok());
    }

    #[tokio::test]
    async fn a_line_that_is_no_event_is_an_error_or_skipped() {
        let lines =
            "x\nx\n{\"Type\":\"a\",\"Action\":\"b\",\"Actor\":{\"ID\":\"c\",\"Attributes\":null}}\r\n";
        let mut events = engine(200, lines).messages(&Request::get("/events")).await.unwrap();
        assert!(matches!(events.next::<Event>().await, Err(Error::Json(_))));
        let event: Event = events.next_valid().await.unwrap().unwrap();
        assert_eq!((event.id(), event.attribute("name")), ("c", None));
        assert!(events.next::<Event>().await.unwrap().is_none());
    }
}
