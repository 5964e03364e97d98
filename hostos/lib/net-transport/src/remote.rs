//! A client of one HTTP server, with a pool of connections.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response};
use hyper::body::Incoming;
use net_tls::Tls;

use crate::body::{Body, full};
use crate::client::{Connection, Pool};
use crate::dial::{Dialer, Dialing, HTTP1, Target};

/// A client for one HTTP server. It does not connect before the first request.
pub struct Remote {
    dial: Box<dyn Fn() -> Dialing + Send + Sync>,
    pool: Pool,
}

impl Remote {
    /// Creates a client that connects with `dial`, and keeps at most `kept` connections open.
    pub fn new(kept: usize, dial: impl Fn() -> Dialing + Send + Sync + 'static) -> Self {
        Self { dial: Box::new(dial), pool: Pool::new(kept) }
    }

    /// Creates a client for an endpoint in the syntax of [`Target::parse`]. If the endpoint is invalid, every request
    /// fails.
    #[must_use]
    pub fn at(
        endpoint: String,
        tls: Option<Tls>,
        dialer: Option<Dialer>,
        kept: usize,
        connect_timeout: Duration,
    ) -> Self {
        Self::new(kept, move || {
            let target = Target::parse(&endpoint, tls.as_ref(), dialer.as_ref()).map_err(io::Error::other);
            Box::pin(async move { target?.open(HTTP1, connect_timeout).await })
        })
    }

    /// Sends a request, and returns when the response begins. The caller sets the deadline.
    ///
    /// The server may just have closed a pooled connection, so only a `GET`, which is safe to repeat, takes a
    /// connection from the pool. If that attempt fails, the `GET` is repeated on a new connection.
    ///
    /// # Errors
    /// Fails if a connection cannot be opened, or if it breaks.
    pub async fn send(&self, request: Request<Bytes>) -> io::Result<Response<Incoming>> {
        if request.method() == Method::GET
            && let Some(connection) = self.pool.take()
            && let Ok(response) = self.send_on(connection, request.clone().map(full)).await
        {
            return Ok(response);
        }
        self.upload(request.map(full)).await
    }

    /// Sends a request with a streamed body on a new connection. The caller sets the deadline.
    ///
    /// # Errors
    /// Fails if the connection cannot be opened, if it breaks, or if the body fails.
    pub async fn upload(&self, request: Request<Body>) -> io::Result<Response<Incoming>> {
        let stream = (self.dial)().await?;
        let connection = Connection::open(stream).await.map_err(io::Error::other)?;
        self.send_on(connection, request).await.map_err(io::Error::other)
    }

    /// Drops the pooled connections, for example because the server lost power.
    pub fn disconnect(&self) {
        self.pool.clear();
    }

    async fn send_on(
        &self,
        mut connection: Connection,
        request: Request<Body>,
    ) -> hyper::Result<Response<Incoming>> {
        let response = connection.send(request).await?;
        self.pool.put(connection);
        Ok(response)
    }
}

impl std::fmt::Debug for Remote {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Remote")
    }
}
