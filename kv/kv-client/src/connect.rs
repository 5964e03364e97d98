//! Opens one connection to one endpoint: TCP, TLS over TCP, or a unix socket. Does not retry. Calls on it show the
//! configuration's token.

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
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, UnixStream},
};
use tonic::{
    body::Body,
    transport::{self, Endpoint, Uri},
};
use tower_service::Service;

use crate::{
    Config, ConfigError, Tls,
    coalesce::{Unvectored, YieldingExecutor},
    resolve,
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
        if let Some(token) = &self.token {
            request.headers_mut().insert("token", token.clone());
        }
        if self.needs_leader {
            request.headers_mut().insert("hasleader", HeaderValue::from_static("true"));
        }
        self.inner.call(request)
    }
}

/// Bytes both ways.
pub trait Wire: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Wire for T {}

/// Opens a connection to a host and a port.
#[derive(Clone)]
pub struct Dialer(Arc<dyn Fn(String, u16) -> Dialing + Send + Sync>);

/// A connection being opened.
pub type Dialing = Pin<Box<dyn Future<Output = io::Result<Box<dyn Wire>>> + Send>>;

impl Dialer {
    /// By this function.
    pub fn new(dial: impl Fn(String, u16) -> Dialing + Send + Sync + 'static) -> Self {
        Self(Arc::new(dial))
    }
}

impl std::fmt::Debug for Dialer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Dialer")
    }
}

#[derive(Clone)]
enum Target {
    Tcp { host: String, port: u16, tls: Option<Handshake> },
    Dialed { host: String, port: u16, dialer: Dialer, tls: Option<Handshake> },
    Unix { path: String, tls: Option<Handshake> },
}

type Handshake = (Tls, ServerName<'static>);

/// One endpoint as a lazy channel.
///
/// # Errors
/// When it cannot be parsed, or is https and the configuration has no TLS.
pub fn channel(endpoint: &str, config: &Config) -> Result<Channel, ConfigError> {
    let target = parse(endpoint, config)?;
    let connector =
        Connector { name: endpoint.into(), target: Arc::new(target), deadline: config.connect_timeout };
    let endpoint = Endpoint::from_static("http://kv.invalid")
        .tcp_nodelay(true)
        .executor(YieldingExecutor)
        // A watch says nothing for hours: only this shows that the machine behind it is gone.
        .http2_keep_alive_interval(Duration::from_secs(2))
        .keep_alive_timeout(Duration::from_secs(3))
        .initial_connection_window_size(4 << 20)
        .initial_stream_window_size(1 << 20)
        .keep_alive_while_idle(false);
    let inner = endpoint.connect_with_connector_lazy(connector);
    Ok(Channel { inner, token: config.token.clone(), needs_leader: false })
}

/// One connection to an endpoint, speaking HTTP/1 if it is TLS.
///
/// # Errors
/// Outer: the endpoint cannot be parsed. Inner: it cannot be reached within the connect timeout.
pub async fn stream(endpoint: &str, config: &Config) -> Result<io::Result<Box<dyn Wire>>, ConfigError> {
    let target = parse(endpoint, config)?;
    let opened = tokio::time::timeout(config.connect_timeout, open(&target, b"http/1.1")).await;
    Ok(opened.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())))
}

fn parse(endpoint: &str, config: &Config) -> Result<Target, ConfigError> {
    let bad = || ConfigError::Endpoint(endpoint.into());
    let handshake = |tls: &Tls, host: &str| {
        let name = tls.server_name.clone().unwrap_or_else(|| host.to_owned());
        ServerName::try_from(name).map(|name| (tls.clone(), name)).map_err(|_| bad())
    };
    let (tls, rest) = match endpoint.split_once("://") {
        Some(("http", rest)) => (false, rest),
        Some(("https", rest)) => (true, rest),
        Some((scheme @ ("unix" | "unixs"), path)) => {
            // etcd's sockets are files named HOST:PORT.
            let file = path.rsplit('/').next().unwrap_or(path);
            let host = file.rsplit_once(':').map_or("localhost", |(host, _)| host);
            let tls = config.tls.as_ref().filter(|_| scheme == "unixs").map(|tls| handshake(tls, host));
            return Ok(Target::Unix { path: path.into(), tls: tls.transpose()? });
        }
        Some(_) => return Err(bad()),
        None => (config.tls.is_some(), endpoint),
    };
    let (host, port) = rest.trim_end_matches('/').rsplit_once(':').ok_or_else(bad)?;
    let port = port.parse().map_err(|_| bad())?;
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    if host.is_empty() {
        return Err(bad());
    }
    let tls = match (tls, &config.tls) {
        (false, _) => None,
        (true, None) => return Err(ConfigError::TlsMissing(endpoint.into())),
        (true, Some(tls)) => Some(handshake(tls, &host)?),
    };
    Ok(match config.dialer.clone() {
        Some(dialer) => Target::Dialed { host, port, dialer, tls },
        None => Target::Tcp { host, port, tls },
    })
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
            let opened = tokio::time::timeout(deadline, open(&target, b"h2")).await;
            opened
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
                .map(|wire| TokioIo::new(Unvectored(wire)))
                .map_err(|source| Unreachable { endpoint: name, source })
        })
    }
}

async fn open(target: &Target, protocol: &[u8]) -> io::Result<Box<dyn Wire>> {
    match target {
        Target::Unix { path, tls } => secure(UnixStream::connect(path).await?, tls.as_ref(), protocol).await,
        Target::Dialed { host, port, dialer, tls } => {
            secure((dialer.0)(host.clone(), *port).await?, tls.as_ref(), protocol).await
        }
        Target::Tcp { host, port, tls } => {
            let tcp = connect_any(host, *port).await?;
            tcp.set_nodelay(true)?;
            secure(tcp, tls.as_ref(), protocol).await
        }
    }
}

async fn secure(
    stream: impl Wire + 'static,
    tls: Option<&Handshake>,
    protocol: &[u8],
) -> io::Result<Box<dyn Wire>> {
    let Some((config, name)) = tls else { return Ok(Box::new(stream)) };
    Ok(Box::new(
        tokio_rustls::TlsConnector::from(config.for_protocol(protocol)).connect(name.clone(), stream).await?,
    ))
}

async fn connect_any(host: &str, port: u16) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, format!("no address known for `{host}`"));
    for ip in resolve::lookup(host).await? {
        match TcpStream::connect((ip, port)).await {
            Ok(tcp) => return Ok(tcp),
            Err(error) => last = error,
        }
    }
    Err(last)
}
