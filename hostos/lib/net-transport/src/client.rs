//! The HTTP/1 client. It does not add headers, not even `Host`, and does not follow redirects.
//!
//! [`exchange`] sends one request on a dedicated connection. A [`Pool`] keeps [`Connection`]s to one server open, since
//! a TLS handshake costs more than most requests. Every call returns when the response begins; the caller sets the
//! deadline.

use std::collections::VecDeque;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::task::JoinHandle;

use crate::Stream;
use crate::body::{Body, full};

/// Sends one request. The connection closes when the response has been read or dropped.
///
/// # Errors
/// Fails if the connection breaks or the server does not speak HTTP.
pub async fn exchange(stream: Stream, request: Request<Bytes>) -> hyper::Result<Response<Incoming>> {
    let mut connection = Connection::open(stream).await?;
    match connection.send(request.map(full)).await {
        // The request was cancelled because the connection failed. The connection's error has the cause, such as a
        // rejected client certificate.
        Err(error) if error.is_canceled() => {
            Err(connection.task.await.ok().and_then(Result::err).unwrap_or(error))
        }
        response => response,
    }
}

/// Takes over the connection of a response that switched protocols or accepted a `CONNECT`.
///
/// # Errors
/// Fails if the response did not upgrade the connection.
pub async fn upgrade(response: Response<Incoming>) -> io::Result<Stream> {
    Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await.map_err(io::Error::other)?)))
}

/// A connection that carries requests one at a time. It closes once both this value and the last response are dropped.
#[derive(Debug)]
pub struct Connection {
    sender: SendRequest<Body>,
    task: JoinHandle<hyper::Result<()>>,
}

impl Connection {
    /// Starts the task that drives `stream`.
    ///
    /// # Errors
    /// Returns the errors of hyper's handshake, which sends nothing.
    pub async fn open(stream: Stream) -> hyper::Result<Self> {
        Self::handshake(&http1::Builder::new(), stream).await
    }

    /// Opens a connection like [`Connection::open`], but writes header names in title case (`Content-Type`), as curl
    /// does.
    ///
    /// # Errors
    /// Returns the errors of hyper's handshake, which sends nothing.
    pub async fn open_title_case(stream: Stream) -> hyper::Result<Self> {
        Self::handshake(http1::Builder::new().title_case_headers(true), stream).await
    }

    async fn handshake(options: &http1::Builder, stream: Stream) -> hyper::Result<Self> {
        let (sender, connection) = options.handshake(TokioIo::new(stream)).await?;
        Ok(Self { sender, task: tokio::spawn(connection.with_upgrades()) })
    }

    /// Sends a request.
    ///
    /// # Errors
    /// Fails if the connection breaks or the previous response is still being read.
    pub async fn send(&mut self, request: Request<Body>) -> hyper::Result<Response<Incoming>> {
        self.sender.send_request(request).await
    }
}

/// A pool of open connections to one server. The server may close a connection at any moment, so use the pool only for
/// requests that can be repeated.
#[derive(Debug)]
pub struct Pool {
    size: usize,
    connections: Mutex<VecDeque<Connection>>,
}

impl Pool {
    /// Creates a pool that keeps the `size` most recently used connections.
    #[must_use]
    pub fn new(size: usize) -> Self {
        Self { size, connections: Mutex::default() }
    }

    /// Takes a connection whose last response has been read.
    pub fn take(&self) -> Option<Connection> {
        let mut connections = self.open();
        let ready = connections.iter().position(|it| it.sender.is_ready())?;
        connections.remove(ready)
    }

    /// Adds a connection to the pool. Its response may still be unread.
    pub fn put(&self, connection: Connection) {
        let mut connections = self.open();
        connections.push_front(connection);
        connections.truncate(self.size);
    }

    /// Drops all connections, for example because the server lost power.
    pub fn clear(&self) {
        self.open().clear();
    }

    fn open(&self) -> MutexGuard<'_, VecDeque<Connection>> {
        let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        connections.retain(|it| !it.sender.is_closed());
        connections
    }
}
