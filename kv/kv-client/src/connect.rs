//! The gRPC channel to one endpoint. It adds the configured token to each call, and does not retry.

use std::{
    future::Future,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use http::HeaderValue;
use hyper_util::rt::TokioIo;
use net_transport::dial::{HTTP1, Target};
pub use net_transport::{Dialer, Dialing, Wire};
use tonic::{
    body::Body,
    transport::{self, Endpoint, Uri},
};
use tower_service::Service;

use crate::{
    Config, ConfigError,
    coalesce::{Unvectored, YieldingExecutor},
    login::Login,
};

/// The error for a connection that was never established, so no part of the request was sent.
#[derive(Debug, thiserror::Error)]
#[error("could not connect to {endpoint}: {source}")]
pub struct Unreachable {
    endpoint: String,
    #[source]
    source: io::Error,
}

/// A gRPC channel to one endpoint.
#[derive(Debug, Clone)]
pub struct Channel {
    inner: transport::Channel,
    token: Option<HeaderValue>,
    /// The shared login state, whose token overrides the configured token.
    pub(crate) login: Login,
    needs_leader: bool,
}

impl Channel {
    /// Makes calls require a leader, so that a partitioned member rejects them at once. Otherwise that member would
    /// hold the calls until they time out, although another member could respond.
    pub(crate) fn needing_a_leader(mut self) -> Self {
        self.needs_leader = true;
        self
    }
}

impl Service<http::Request<Body>> for Channel {
    type Response = http::Response<Body>;
    type Error = transport::Error;
    type Future = <transport::Channel as Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        if let Some(token) = self.login.token().or_else(|| self.token.clone()) {
            request.headers_mut().insert("token", token);
        }
        if self.needs_leader {
            request.headers_mut().insert("hasleader", HeaderValue::from_static("true"));
        }
        self.inner.call(request)
    }
}

/// Creates a channel to one endpoint, which connects on first use.
///
/// # Errors
/// Fails if the endpoint cannot be parsed, or uses https without TLS settings.
pub fn channel(endpoint: &str, config: &Config) -> Result<Channel, ConfigError> {
    let target = parse(endpoint, config)?.for_store();
    let connector =
        Connector { name: endpoint.into(), target: Arc::new(target), deadline: config.connect_timeout };
    let endpoint = Endpoint::from_static("http://kv.invalid")
        .tcp_nodelay(true)
        .executor(YieldingExecutor)
        // A watch can be idle for hours, and then only keep-alive pings reveal that the server's machine is gone.
        .http2_keep_alive_interval(Duration::from_secs(2))
        .keep_alive_timeout(config.connect_timeout.max(Duration::from_secs(3)))
        .initial_connection_window_size(4 << 20)
        .initial_stream_window_size(1 << 20)
        .keep_alive_while_idle(false);
    let inner = endpoint.connect_with_connector_lazy(connector);
    Ok(Channel { inner, token: config.token.clone(), login: Login::default(), needs_leader: false })
}

/// Opens one connection to an endpoint. With TLS, it negotiates HTTP/1.
///
/// # Errors
/// The outer error means that the endpoint cannot be parsed. The inner error means that it was not reached within the
/// connect timeout.
pub async fn stream(endpoint: &str, config: &Config) -> Result<io::Result<Box<dyn Wire>>, ConfigError> {
    Ok(parse(endpoint, config)?.open(HTTP1, config.connect_timeout).await)
}

/// Opens a connection like [`stream`], but only to a member of the store. Like [`channel`], it rejects a server that is
/// a worker machine of the cluster instead of a member.
///
/// # Errors
/// Fails in the same cases as [`stream`].
pub async fn stream_to_member(
    endpoint: &str,
    config: &Config,
) -> Result<io::Result<Box<dyn Wire>>, ConfigError> {
    Ok(parse(endpoint, config)?.for_store().open(HTTP1, config.connect_timeout).await)
}

fn parse(endpoint: &str, config: &Config) -> Result<Target, ConfigError> {
    Target::parse(endpoint, config.tls.as_ref(), config.dialer.as_ref())
}

#[derive(Clone)]
struct Connector {
    name: String,
    target: Arc<Target>,
    deadline: Duration,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Unvectored<Box<dyn Wire>>>;
    type Error = Unreachable;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Unreachable>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Unreachable>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let Self { name, target, deadline } = self.clone();
        Box::pin(async move {
            target
                .open(b"h2", deadline)
                .await
                .map(|wire| TokioIo::new(Unvectored { stream: wire }))
                .map_err(|source| Unreachable { endpoint: name, source })
        })
    }
}
