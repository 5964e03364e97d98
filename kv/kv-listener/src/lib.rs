//! Listeners on TCP ports and unix sockets. Each accepts gRPC and plain HTTP, over HTTP/1 and HTTP/2, with or without
//! TLS.

mod authority;
pub mod browser;
mod handshakes;
mod pings;
mod prefixed;
pub mod query;
mod replies;
mod upgrade;

use std::{convert::Infallible, future::Future, io, net::SocketAddr, pin::Pin, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use connection_limit::Limit;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt as _, combinators::UnsyncBoxBody};
use hyper::{Request, Response, body::Incoming};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
};
use kv_client::coalesce::Yielding;
use kv_config::{
    Connections, TlsFiles,
    tls::{Acceptor, TlsError, common_name},
};
use net_transport::{
    Wire,
    accept::{self, OnStop},
};
use prefixed::Prefixed;
use rustls::pki_types::CertificateDer;
use tokio::{
    io::{AsyncReadExt as _, BufWriter},
    net::{TcpListener, TcpSocket, TcpStream, UnixListener, UnixStream},
    task::JoinSet,
};

pub use replies::{PLAIN, method_not_allowed, not_found, reply, too_large};
pub use upgrade::Upgrade;

/// The maximum number of client connections to one process.
pub const MAX_CLIENTS: usize = 60_000;
pub const MAX_PEERS: usize = 4096;

/// How often the TLS files are checked for newly revoked certificates.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long a client may take to open a TLS connection.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// The type of the record that each TLS connection begins with.
const HANDSHAKE_RECORD: u8 = 22;
/// The maximum number of calls that a client may cancel before they have started. If a client exceeds it, its
/// connection is closed. The limit is high because `Yielding` delays the start of calls, and a legitimate client with
/// hundreds of watches may cancel them all at once.
const CANCELLED_EARLY: usize = 1000;

/// The frame size for snapshots between members. It is large because each frame costs a system call on both sides.
const PEER_FRAME: u32 = 512 << 10;

/// The size of each connection's write buffer.
const WRITE_BUFFER: usize = 4 * 1024;

/// A type-erased response body.
pub type Body = UnsyncBoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;

/// The request handler of a listener.
pub trait Handler: Clone + Send + Sync + 'static {
    fn handle(&self, request: Request<Incoming>) -> Pin<Box<dyn Future<Output = Response<Body>> + Send>>;

    /// Returns the server for "lines", or `None` if this port does not accept them. A line is a connection between
    /// members that uses their own framing instead of HTTP.
    fn lines(&self) -> Option<&dyn Lines> {
        None
    }

    /// Returns the handler for a TLS connection.
    fn over_tls(self) -> Self {
        self
    }

    /// Returns the handler for a connection whose certificate names a user.
    fn known_as(self, _name: &str) -> Self {
        self
    }

    /// Returns the handler for a TLS connection from this address. Called after [`Handler::known_as`].
    fn called_from(self, _address: SocketAddr) -> Self {
        self
    }

    /// Returns the handler for a client that presented this certificate, or `None` to reject the client.
    fn for_holder_of(self, _certificate: &CertificateDer<'_>) -> Option<Self> {
        Some(self)
    }

    /// Whether the holder of this certificate may connect from this address.
    fn admits(
        &self,
        _certificate: &CertificateDer<'_>,
        _from: SocketAddr,
    ) -> impl Future<Output = bool> + Send {
        async { true }
    }

    /// Returns whether other processes may listen on the same port.
    fn reuses_port(&self) -> bool {
        false
    }

    /// Returns the limit on connections to all of this handler's ports together.
    fn limit(&self) -> Limit {
        Limit::new("clients", MAX_CLIENTS)
    }

    /// Returns the limits and keepalive settings of this handler's connections.
    fn connections(&self) -> Connections {
        Connections::default()
    }
}

/// The first bytes sent on a "line", which is a connection between members that uses their own framing instead of HTTP.
pub const GREETING: &[u8; 8] = b"RKVLINE1";

/// A server for lines: connections between members that use their own framing instead of HTTP.
pub trait Lines: Sync {
    /// Serves calls until the peer connection closes. The caller must already have read the [`GREETING`].
    fn serve(&self, stream: Box<dyn Wire>) -> BoxFuture<'_, io::Result<()>>;
}

/// Why a port cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    #[error("could not listen on {url}")]
    Bind {
        url: String,
        #[source]
        source: io::Error,
    },
    #[error("could not offer TLS on {url}")]
    Tls {
        url: String,
        #[source]
        source: TlsError,
    },
}

/// Creates a response body from complete data.
pub fn full(bytes: impl Into<Bytes>) -> Body {
    http_body_util::Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// Whether an address serves plain text, TLS or both.
#[derive(Clone)]
enum Security {
    Plain,
    Tls(Arc<Acceptor>),
    /// Both plain text and TLS, distinguished by the client's first byte.
    Either(Arc<Acceptor>),
}

impl Security {
    fn acceptor(&self) -> Option<&Arc<Acceptor>> {
        match self {
            Self::Plain => None,
            Self::Tls(acceptor) | Self::Either(acceptor) => Some(acceptor),
        }
    }
}

/// Listens on URLs and serves them with `handler`, spawning the tasks into `tasks`. The same address may be given both
/// as `http://` and as `https://`.
pub async fn listen_all<H: Handler>(
    urls: &[String],
    files: &TlsFiles,
    handler: &H,
    tasks: &mut JoinSet<()>,
) -> Result<(), ListenError> {
    let is_tls =
        |url: &str| url.starts_with("https://") || url.starts_with("unixs://") && files.cert.is_some();
    let twin = |url: &str| match url.strip_prefix("https://") {
        Some(rest) => format!("http://{rest}"),
        None => url.replacen("http://", "https://", 1),
    };
    let limit = handler.limit();
    for url in urls {
        let shared = url.starts_with("http") && urls.contains(&twin(url));
        match (shared, is_tls(url)) {
            (true, true) => {}
            (true, false) => listen_on(url, Some(files), true, handler.clone(), limit.clone(), tasks).await?,
            (false, tls) => {
                listen_on(url, tls.then_some(files), false, handler.clone(), limit.clone(), tasks).await?
            }
        }
    }
    Ok(())
}

async fn listen_on<H: Handler>(
    url: &str,
    tls: Option<&TlsFiles>,
    or_plain: bool,
    handler: H,
    limit: Limit,
    tasks: &mut JoinSet<()>,
) -> Result<(), ListenError> {
    let bind = |source| ListenError::Bind { url: url.to_owned(), source };
    let acceptor = |files| {
        Acceptor::new(files).map(Arc::new).map_err(|source| ListenError::Tls { url: url.into(), source })
    };
    if let Some(path) = url.strip_prefix("unix://").or_else(|| url.strip_prefix("unixs://")) {
        let acceptor = tls.map(acceptor).transpose()?;
        let _ = std::fs::remove_file(path);
        let listener = UnixListener::bind(path).map_err(bind)?;
        let connection = move |stream: UnixStream, _| {
            let acceptor = acceptor.clone();
            let handler = handler.clone();
            async move {
                match acceptor {
                    Some(acceptor) => serve_tls(Box::new(stream), None, &acceptor, handler).await,
                    None => serve(Box::new(stream), handler).await,
                }
            }
        };
        tasks
            .spawn(async move { accept::each(limit, OnStop::Close, || listener.accept(), connection).await });
        return Ok(());
    }

    let security = match tls {
        None => Security::Plain,
        Some(files) if or_plain => Security::Either(acceptor(files)?),
        Some(files) => Security::Tls(acceptor(files)?),
    };
    let listener = bind_tcp(address(url).await.map_err(bind)?, handler.reuses_port()).map_err(bind)?;
    tasks.spawn(accept_tcp(listener, security, handler, limit));
    Ok(())
}

fn bind_tcp(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(reuse_port)?;
    socket.bind(address)?;
    socket.listen(1024)
}

async fn address(url: &str) -> io::Result<SocketAddr> {
    let (_, rest) = url.split_once("://").unwrap_or(("", url));
    let (host, port) = rest.rsplit_once(':').ok_or(io::ErrorKind::InvalidInput)?;
    let port = port.parse().map_err(|_| io::ErrorKind::InvalidInput)?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let ip = kv_client::resolve::lookup(host).await?.into_iter().next().ok_or(io::ErrorKind::NotFound)?;
    Ok(SocketAddr::new(ip, port))
}

async fn accept_tcp<H: Handler>(listener: TcpListener, security: Security, handler: H, limit: Limit) {
    let revoking = security.acceptor().filter(|acceptor| acceptor.revokes()).cloned();
    // New revocations must be noticed even when no client connects.
    let polling = async move {
        let Some(acceptor) = revoking else { return };
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            acceptor.config();
        }
    };
    let connection = move |stream: TcpStream, from: SocketAddr| {
        let _ = stream.set_nodelay(true);
        let security = security.clone();
        let handler = handler.clone();
        async move {
            match security {
                Security::Plain => serve(Box::new(stream), handler).await,
                Security::Tls(acceptor) => serve_tls(Box::new(stream), Some(from), &acceptor, handler).await,
                Security::Either(acceptor) => match begins_tls(&stream).await {
                    Some(true) => serve_tls(Box::new(stream), Some(from), &acceptor, handler).await,
                    Some(false) => serve(Box::new(stream), handler).await,
                    None => {}
                },
            }
        }
    };
    tokio::join!(accept::each(limit, OnStop::Close, || listener.accept(), connection), polling);
}

/// Returns whether the client starts a TLS handshake, or `None` if it sends nothing.
async fn begins_tls(stream: &TcpStream) -> Option<bool> {
    let mut first = [0];
    match tokio::time::timeout(HANDSHAKE, stream.peek(&mut first)).await {
        Ok(Ok(1)) => Some(first[0] == HANDSHAKE_RECORD),
        _ => None,
    }
}

async fn serve_tls<H: Handler>(
    stream: Box<dyn Wire>,
    from: Option<SocketAddr>,
    acceptor: &Acceptor,
    handler: H,
) {
    let tls = tokio_rustls::TlsAcceptor::from(acceptor.config());
    match tokio::time::timeout(HANDSHAKE, handshakes::run(tls.accept(stream))).await {
        Ok(Ok(stream)) => {
            let chain = stream.get_ref().1.peer_certificates().map(<[_]>::to_vec);
            let name = chain.as_deref().and_then(|chain| common_name(chain.first()?));
            let handler = handler.over_tls();
            let handler = name.map_or(handler.clone(), |name| handler.known_as(&name));
            let handler = from.map_or(handler.clone(), |from| handler.called_from(from));
            let certificate = chain.as_deref().and_then(<[_]>::first);
            if let Some((certificate, from)) = certificate.zip(from)
                && !handler.admits(certificate, from).await
            {
                return;
            }
            let Some(handler) = certificate.map_or(Some(handler.clone()), |it| handler.for_holder_of(it))
            else {
                return;
            };
            tokio::select! {
                // A resumed session was not verified again, so no request is served before this check.
                biased;
                () = acceptor.distrusts(chain) => {
                    tracing::info!("connection closed: its certificate is not valid any more");
                }
                () = serve(Box::new(stream), handler) => {}
            }
        }
        // A probe that only connects.
        Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
            tracing::debug!(from = from.map(tracing::field::display), "connection closed in the handshake");
        }
        Ok(Err(error)) => {
            let endpoint = if handler.lines().is_some() { "peer" } else { "client" };
            tracing::info!(from = from.map(tracing::field::display), %error, "rejected connection on {endpoint} endpoint");
        }
        Err(_) => tracing::info!("a client did not finish its handshake"),
    }
}

async fn serve<H: Handler>(mut stream: Box<dyn Wire>, handler: H) {
    let Some(answering) = handler.lines() else { return serve_http(stream, handler).await };
    let mut prefix = BytesMut::with_capacity(GREETING.len());
    // Other traffic differs from the greeting in its first byte, so the loop ends after one read for it.
    while GREETING.starts_with(&prefix) && prefix.len() < GREETING.len() {
        let mut rest = (&mut stream).take((GREETING.len() - prefix.len()) as u64);
        // Silent connections time out, so that they cannot use up the capacity that is reserved for members.
        if !matches!(tokio::time::timeout(HANDSHAKE, rest.read_buf(&mut prefix)).await, Ok(Ok(1..))) {
            return;
        }
    }
    if prefix[..] == GREETING[..] {
        if let Err(error) = answering.serve(stream).await {
            tracing::debug!(%error, "a line between members ended");
        }
    } else {
        serve_http(Box::new(Prefixed { prefix: prefix.freeze(), stream }), handler).await;
    }
}

async fn serve_http<H: Handler>(stream: Box<dyn Wire>, handler: H) {
    let connections = handler.connections();
    let max_frame = handler.lines().map(|_| PEER_FRAME);
    serve_boxed(stream, connections, max_frame, Box::new(move |request| handler.handle(request))).await;
}

/// Serves one connection. This function is neither generic nor `async`, because hyper's server would otherwise be
/// compiled forty times, once for each combination of stream and handler.
#[inline(never)]
fn serve_boxed(
    stream: Box<dyn Wire>,
    Connections { most_streams, ping_every, ping_timeout, min_ping_interval, .. }: Connections,
    max_frame: Option<u32>,
    handle: Box<dyn Fn(Request<Incoming>) -> BoxFuture<'static, Response<Body>> + Send + Sync>,
) -> BoxFuture<'static, ()> {
    let stream = match min_ping_interval {
        Some(interval) => Box::new(pings::Policed::new(stream, interval)),
        None => stream,
    };
    let upgrade = Upgrade::default();
    let offered = upgrade.clone();
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        if request.version() == http::Version::HTTP_11
            && request.headers().contains_key(http::header::UPGRADE)
        {
            request.extensions_mut().insert(offered.clone());
        }
        let answer = handle(request);
        async move { Ok::<_, Infallible>(answer.await) }
    });
    let mut server = auto::Builder::new(TokioExecutor::new());
    // Scripts look for `X-Etcd-Index`, as etcd writes it.
    server.http1().title_case_headers(true);
    server
        .http2()
        .max_pending_accept_reset_streams(CANCELLED_EARLY)
        .initial_connection_window_size(4 << 20)
        .initial_stream_window_size(1 << 20)
        .max_frame_size(max_frame)
        .max_concurrent_streams(most_streams)
        .timer(TokioTimer::new())
        .keep_alive_interval(ping_every)
        .keep_alive_timeout(ping_timeout);
    // Vectored writes would send each frame separately. The buffer combines small frames into one write.
    let stream = authority::Corrected::new(BufWriter::with_capacity(WRITE_BUFFER, stream));
    Box::pin(async move {
        let connection = server.serve_connection_with_upgrades(TokioIo::new(stream), service);
        if let Err(error) = Yielding::new(connection).await {
            tracing::debug!(%error, "connection ended");
        }
        upgrade.run().await;
    })
}

/// Returns whether a request is gRPC.
pub fn is_grpc<B>(request: &Request<B>) -> bool {
    let kind = request.headers().get(http::header::CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Passes a request to gRPC services.
pub async fn grpc<B>(mut routes: tonic::service::Routes, request: Request<B>) -> Response<Body>
where
    B: hyper::body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    use tower_service::Service as _;
    let request = request.map(tonic::body::Body::new);
    match routes.call(request).await {
        Ok(response) => response.map(|body| body.map_err(Into::into).boxed_unsync()),
        Err(never) => match never {},
    }
}
