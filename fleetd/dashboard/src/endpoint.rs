//! An HTTP client for one engine or fleetd. It reuses connections, because a TLS handshake costs more than most
//! requests.

use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response};
use hyper::body::Incoming;
use net_transport::tls::Tls;
use net_transport::{Dialer, Remote, body};
use serde::de::DeserializeOwned;

use crate::error::{Error, Result};

pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a request that changes something. It covers the grace period of a stopping container.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(120);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const MAX_BODY: usize = 64 << 20;
const MAX_KEPT: usize = 4;

/// The address of an HTTP server, with the credentials for it.
pub struct Endpoint {
    remote: Remote,
}

impl Endpoint {
    /// Creates a client for `HOST:PORT`, which connects on first use.
    #[must_use]
    pub fn new(address: &str, tls: Option<Tls>) -> Self {
        Self { remote: Remote::at(address.to_owned(), tls, None, MAX_KEPT, CONNECT_TIMEOUT) }
    }

    /// Creates a client for the server that `dialer` reaches under `name`.
    pub(crate) fn dialed(name: &str, dialer: Dialer) -> Self {
        Self { remote: Remote::at(format!("http://{name}:0"), None, Some(dialer), MAX_KEPT, CONNECT_TIMEOUT) }
    }

    pub(crate) async fn call_fleet(&self, request: fleet_client::Request) -> Result<Response<Incoming>> {
        self.send(request.encode().map_err(Error::unreachable)?).await
    }

    pub(crate) async fn call_engine(&self, request: engine_client::Request) -> Result<Response<Incoming>> {
        self.send(request.encode().map_err(Error::unreachable)?).await
    }

    pub(crate) async fn read_engine<T: DeserializeOwned>(
        &self,
        request: engine_client::Request,
    ) -> Result<T> {
        decode(self.call_engine(request).await?).await
    }

    pub(crate) fn disconnect(&self) {
        self.remote.disconnect();
    }

    async fn send(&self, request: Request<Bytes>) -> Result<Response<Incoming>> {
        let limit = if request.method() == Method::GET { READ_TIMEOUT } else { CHANGE_TIMEOUT };
        within(limit, async { self.remote.send(request).await.map_err(Error::unreachable) }).await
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

pub(crate) async fn read_body(content: Incoming, limit: usize) -> Result<Bytes> {
    within(READ_TIMEOUT, async { body::read(content, limit).await.map_err(Error::unreachable) }).await
}

pub(crate) async fn within<T>(limit: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(limit, work).await.map_err(|_| Error::unreachable("timed out"))?
}
