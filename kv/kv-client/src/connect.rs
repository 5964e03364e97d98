//! The gRPC channel to one endpoint. Does not retry. Calls on it show the configuration's token.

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

/// The connection was never made, so nothing of a request has left.
#[derive(Debug, thiserror::Error)]
#[error("could not connect to {endpoint}: {source}")]
pub struct Unreachable {
    endpoint: String,
    #[source]
    source: io::Error,
}

/// What calls go through.
#[derive(Debug, Clone)]
pub struct Channel {
    inner: transport::Channel,
    token: Option<HeaderValue>,
    /// Its token replaces that of the configuration.
    pub(crate) login: Login,
    needs_leader: bool,
}

impl Channel {
    /// A member that is cut off refuses these calls at once. It would keep others until their time is over, though a
    /// second member could answer.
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

/// One endpoint as a lazy channel.
///
/// # Errors
/// When it cannot be parsed, or is https and the configuration has no TLS.
pub fn channel(endpoint: &str, config: &Config) -> Result<Channel, ConfigError> {
    let target = parse(endpoint, config)?.for_store();
    let connector =
        Connector { name: endpoint.into(), target: Arc::new(target), deadline: config.connect_timeout };
    let endpoint = Endpoint::from_static("http://kv.invalid")
        .tcp_nodelay(true)
        .executor(YieldingExecutor)
        // A watch says nothing for hours: only this shows that the machine behind it is gone.
        .http2_keep_alive_interval(Duration::from_secs(2))
        .keep_alive_timeout(config.connect_timeout.max(Duration::from_secs(3)))
        .initial_connection_window_size(4 << 20)
        .initial_stream_window_size(1 << 20)
        .keep_alive_while_idle(false);
    let inner = endpoint.connect_with_connector_lazy(connector);
    Ok(Channel { inner, token: config.token.clone(), login: Login::default(), needs_leader: false })
}

/// One connection to an endpoint, speaking HTTP/1 if it is TLS.
///
/// # Errors
/// Outer: the endpoint cannot be parsed. Inner: it cannot be reached within the connect timeout.
pub async fn stream(endpoint: &str, config: &Config) -> Result<io::Result<Box<dyn Wire>>, ConfigError> {
    Ok(parse(endpoint, config)?.open(HTTP1, config.connect_timeout).await)
}

/// As [`stream`], to a member of the store: a cluster's worker is refused, as by [`channel`].
///
/// # Errors
/// As [`stream`].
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
