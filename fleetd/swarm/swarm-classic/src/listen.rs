//! The sockets of `swarm manage`.

use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use anyhow::Result;
use connection_limit::Limit;
use net_transport::accept::{self, OnStop};
use swarm_endpoint::port::Probed;
use swarm_endpoint::{Endpoint, Stream};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixSocket, UnixStream};
use tokio_rustls::TlsAcceptor;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECTIONS: usize = 4096;
const BACKLOG: u32 = 1024;

pub(crate) enum Listener {
    Tcp(TcpListener, Option<TlsAcceptor>),
    Unix(UnixListener),
}

impl Listener {
    /// Opens `unix://PATH`, or `[tcp://][HOST]:PORT`.
    pub(crate) async fn bind(address: &str, tls: Option<TlsAcceptor>) -> Result<Self> {
        if let Some(path) = address.strip_prefix("unix://") {
            return Ok(Self::Unix(bind_unix(path).await?));
        }
        let address = address.trim_start_matches("tcp://");
        let address = if address.starts_with(':') { format!("0.0.0.0{address}") } else { address.to_owned() };
        let (host, port) = crate::discovery::split(&address)?;
        let addresses: Vec<std::net::SocketAddr> =
            hostos_names::lookup_async(host).await?.into_iter().map(|ip| (ip, port).into()).collect();
        let listener = TcpListener::bind(&addresses[..]).await?;
        if tls.is_none() && !listener.local_addr()?.ip().is_loopback() {
            tracing::warn!(%address, "any client that reaches this address controls all engines: use --tlsverify");
        }
        Ok(Self::Tcp(listener, tls))
    }

    /// Accepts and serves connections. Never returns.
    pub(crate) async fn serve(self, endpoint: Arc<Endpoint>) {
        connection_limit::raise_descriptor_limit();
        let limit = Limit::new("clients", CONNECTIONS);
        match self {
            Self::Unix(listener) => {
                let client = move |stream: UnixStream, _| {
                    serve_client(Arc::clone(&endpoint), Box::new(Probed::new(stream)), None)
                };
                accept::each(limit, OnStop::Close, || listener.accept(), client).await;
            }
            Self::Tcp(listener, tls) => {
                let client = move |stream: TcpStream, _| {
                    let _ = stream.set_nodelay(true);
                    serve_client(Arc::clone(&endpoint), Box::new(Probed::tcp(stream)), tls.clone())
                };
                accept::each(limit, OnStop::Close, || listener.accept(), client).await;
            }
        }
    }
}

/// Binds a Unix socket. An existing socket is replaced if no process listens on it. No connection is accepted before
/// the socket's mode is set.
async fn bind_unix(path: &str) -> io::Result<UnixListener> {
    if fs::metadata(path).is_ok_and(|it| it.file_type().is_socket())
        && UnixStream::connect(path)
            .await
            .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    {
        fs::remove_file(path)?;
    }
    let socket = UnixSocket::new_stream()?;
    socket.bind(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
    socket.listen(BACKLOG)
}

async fn serve_client(endpoint: Arc<Endpoint>, stream: Stream, tls: Option<TlsAcceptor>) {
    let Some(tls) = tls else { return endpoint.serve(stream).await };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream))
        .await
        .unwrap_or_else(|late| Err(late.into()))
    {
        Ok(stream) => endpoint.serve(Box::new(stream)).await,
        Err(error) => tracing::info!(%error, "TLS handshake failed"),
    }
}
