//! An HTTP client of one engine or fleetd. It keeps connections: a TLS handshake costs more than most requests.

use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST};
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use kv_client::{Config, Dialer, Tls};
use serde::de::DeserializeOwned;

use crate::error::{Error, Result};
use crate::lock;

pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Stopping a container includes its grace period.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(120);
const MAX_BODY: usize = 64 << 20;
const MAX_KEPT: usize = 4;

type Connection = SendRequest<Full<Bytes>>;

/// The address of an HTTP server, with the credentials for it.
pub struct Endpoint {
    config: Config,
    connections: Mutex<Vec<Connection>>,
}

impl Endpoint {
    /// `address` is `HOST:PORT`. It connects on first use.
    #[must_use]
    pub fn new(address: &str, tls: Option<Tls>) -> Self {
        let config = Config { tls, connect_timeout: Duration::from_secs(4), ..Config::new([address]) };
        Self { config, connections: Mutex::default() }
    }

    /// A server that the dialer reaches by this name.
    pub(crate) fn dialed(name: &str, dialer: Dialer) -> Self {
        let mut endpoint = Self::new(&format!("http://{name}:0"), None);
        endpoint.config.dialer = Some(dialer);
        endpoint
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Response<Incoming>> {
        let send = |connection| self.send(connection, Method::GET, path, Bytes::new());
        within(READ_TIMEOUT, async {
            // The server may have closed a kept connection just now.
            if let Some(connection) = self.take_idle()
                && let Ok(response) = send(connection).await
            {
                return Ok(response);
            }
            send(self.connect().await?).await
        })
        .await
    }

    pub(crate) async fn get_json<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        decode(self.get(path).await?).await
    }

    pub(crate) async fn change(&self, method: Method, path: &str, body: Bytes) -> Result<Response<Incoming>> {
        within(CHANGE_TIMEOUT, self.send(self.connect().await?, method, path, body)).await
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut connections = lock(&self.connections);
        connections.retain(|it| !it.is_closed());
        let index = connections.iter().position(SendRequest::is_ready)?;
        Some(connections.swap_remove(index))
    }

    /// Drops the kept connections, which lead nowhere after the server lost its power.
    pub(crate) fn disconnect(&self) {
        lock(&self.connections).clear();
    }

    async fn connect(&self) -> Result<Connection> {
        let stream = kv_client::connect::stream(&self.config.endpoints[0], &self.config).await;
        let stream = stream.map_err(Error::unreachable)?.map_err(Error::unreachable)?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await.map_err(Error::unreachable)?;
        // Ends once the sender and the last response are dropped.
        tokio::spawn(connection);
        Ok(sender)
    }

    async fn send(
        &self,
        mut connection: Connection,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Incoming>> {
        let request = Request::builder().method(method).uri(path);
        let request = request.header(HOST, "localhost").header(CONTENT_TYPE, "application/json");
        let request = request.body(Full::new(body)).map_err(Error::unreachable)?;
        let response = connection.send_request(request).await.map_err(Error::unreachable)?;
        let mut connections = lock(&self.connections);
        if connections.len() < MAX_KEPT {
            connections.push(connection);
        }
        Ok(response)
    }
}

/// The JSON of a successful response.
pub(crate) async fn decode<T: DeserializeOwned>(response: Response<Incoming>) -> Result<T> {
    let status = response.status();
    let body = read_body(response.into_body(), MAX_BODY).await?;
    if !status.is_success() {
        return Err(Error::Upstream(status));
    }
    serde_json::from_slice(&body).map_err(|error| Error::Unreachable(format!("invalid response: {error}")))
}

pub(crate) async fn read_body(body: Incoming, limit: usize) -> Result<Bytes> {
    let read = async { Limited::new(body, limit).collect().await.map_err(Error::unreachable) };
    Ok(within(READ_TIMEOUT, read).await?.to_bytes())
}

pub(crate) async fn within<T>(limit: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(limit, work).await.map_err(|_| Error::unreachable("timed out"))?
}
