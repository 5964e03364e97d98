//! Opens one connection: TCP or a unix socket, with or without TLS. Does not retry.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use net_tls::{ConfigError, Tls};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;

/// The ALPN name of HTTP/1.1.
pub const HTTP1: &[u8] = b"http/1.1";

/// A bidirectional byte stream.
pub trait Wire: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Wire for T {}

/// A connection of any kind.
pub type Stream = Box<dyn Wire>;

/// A connection being opened.
pub type Dialing = Pin<Box<dyn Future<Output = io::Result<Box<dyn Wire>>> + Send>>;

/// Opens a connection to a host and a port.
#[derive(Clone)]
pub struct Dialer {
    dial: Arc<dyn Fn(String, u16) -> Dialing + Send + Sync>,
}

impl Dialer {
    /// Creates a dialer that calls `dial` with the host and port.
    pub fn new(dial: impl Fn(String, u16) -> Dialing + Send + Sync + 'static) -> Self {
        Self { dial: Arc::new(dial) }
    }
}

impl std::fmt::Debug for Dialer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Dialer")
    }
}

/// Where a server is, and how its certificate is checked.
#[derive(Debug, Clone)]
pub struct Target {
    address: Address,
    tls: Option<(Tls, ServerName<'static>)>,
    is_store: bool,
}

#[derive(Debug, Clone)]
enum Address {
    Tcp { host: String, port: u16, dialer: Option<Dialer> },
    Unix(String),
}

impl Target {
    /// Parses `http://host:port`, `https://host:port`, `unix:///path`, `unixs:///path`, or `host:port`, which is https
    /// if `tls` is given. If `dialer` is given, it opens the TCP connections.
    ///
    /// # Errors
    /// Fails if the endpoint has an unknown form, or is https without `tls`.
    pub fn parse(endpoint: &str, tls: Option<&Tls>, dialer: Option<&Dialer>) -> Result<Self, ConfigError> {
        let bad = || ConfigError::Endpoint(endpoint.into());
        let handshake = |tls: &Tls, host: &str| {
            let name = tls.server_name.clone().unwrap_or_else(|| host.to_owned());
            ServerName::try_from(name).map(|name| (tls.clone(), name)).map_err(|_| bad())
        };
        let (is_tls, rest) = match endpoint.split_once("://") {
            Some(("http", rest)) => (false, rest),
            Some(("https", rest)) => (true, rest),
            Some((scheme @ ("unix" | "unixs"), path)) => {
                // etcd's sockets are files named HOST:PORT.
                let file = path.rsplit('/').next().unwrap_or(path);
                let host = file.rsplit_once(':').map_or("localhost", |(host, _)| host);
                let tls = if scheme == "unixs" { tls.map(|tls| handshake(tls, host)) } else { None };
                return Ok(Self {
                    address: Address::Unix(path.into()),
                    tls: tls.transpose()?,
                    is_store: false,
                });
            }
            Some(_) => return Err(bad()),
            None => (tls.is_some(), endpoint),
        };
        let (host, port) = rest.trim_end_matches('/').rsplit_once(':').ok_or_else(bad)?;
        let port = port.parse().map_err(|_| bad())?;
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        if host.is_empty() {
            return Err(bad());
        }
        let tls = match (is_tls, tls) {
            (false, _) => None,
            (true, None) => return Err(ConfigError::TlsMissing(endpoint.into())),
            (true, Some(tls)) => Some(handshake(tls, &host)?),
        };
        Ok(Self { address: Address::Tcp { host, port, dialer: dialer.cloned() }, tls, is_store: false })
    }

    /// Marks the target as a member of the store, so that the handshake uses [`tls_to_store`].
    #[must_use]
    pub fn for_store(self) -> Self {
        Self { is_store: true, ..self }
    }

    /// Opens a connection. With TLS, offers the ALPN name `protocol`.
    ///
    /// # Errors
    /// Fails unless the connection and its handshake succeed within `timeout`.
    pub async fn open(&self, protocol: &[u8], timeout: Duration) -> io::Result<Stream> {
        let opening = async {
            match &self.address {
                Address::Unix(path) => self.secure(UnixStream::connect(path).await?, protocol).await,
                Address::Tcp { host, port, dialer: Some(dialer) } => {
                    self.secure((dialer.dial)(host.clone(), *port).await?, protocol).await
                }
                Address::Tcp { host, port, dialer: None } => {
                    self.secure(tcp(host, *port).await?, protocol).await
                }
            }
        };
        tokio::time::timeout(timeout, opening).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    async fn secure(&self, stream: impl Wire + 'static, protocol: &[u8]) -> io::Result<Stream> {
        match &self.tls {
            Some((config, name)) if self.is_store => {
                tls_to_store(stream, config.for_protocol(protocol), name.clone()).await
            }
            Some((config, name)) => tls(stream, config.for_protocol(protocol), name.clone()).await,
            None => Ok(Box::new(stream)),
        }
    }
}

/// Connects to the first address of `host` that accepts, and turns Nagle's algorithm off. Has no deadline.
///
/// # Errors
/// Returns the lookup's error, or the error of the last address tried.
pub async fn tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, format!("no address known for `{host}`"));
    for ip in hostos_names::lookup_async(host).await? {
        match TcpStream::connect((ip, port)).await {
            Ok(stream) => return stream.set_nodelay(true).map(|()| stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Performs the client side of a TLS handshake, without a deadline.
///
/// # Errors
/// Fails if the connection breaks or either side rejects the other.
pub async fn tls(
    stream: impl Wire + 'static,
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
) -> io::Result<Stream> {
    Ok(Box::new(TlsConnector::from(config).connect(name, stream).await?))
}

/// Performs a TLS handshake with a member of the store. A cluster's worker is never accepted as a member.
///
/// # Errors
/// Fails if [`tls`] fails, or if the server presents a worker's certificate.
pub async fn tls_to_store(
    stream: impl Wire + 'static,
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
) -> io::Result<Stream> {
    let stream = TlsConnector::from(config).connect(name, stream).await?;
    let (_, session) = stream.get_ref();
    let certificate = session.peer_certificates().and_then(<[_]>::first);
    if certificate.is_some_and(|certificate| net_tls::is_worker_certificate(certificate)) {
        return Err(io::Error::other("a worker answers at this address, not a member of the store"));
    }
    Ok(Box::new(stream))
}
