//! Listens on the API's unix and TCP sockets, with or without TLS. The sockets are either opened here or passed by the
//! service manager.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use connection_limit::Limit;
use engine_cri::Cri;
use engine_http::{Handler, Limits, Probed, serve_connection};
use net_transport::accept::{self, OnStop};
use nix::sys::socket::sockopt::SndBufForce;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::api::{Api, MetricsPage};
use crate::in_flight::InFlight;
use crate::options::{Config, Host, Tls};
use crate::supervisor::{Socket, Sockets};

/// The maximum number of concurrent connections. Unix sockets and TCP are counted separately, so that remote clients
/// cannot lock out local clients.
pub(crate) const CONNECTIONS: usize = 4096;
const METRICS_CONNECTIONS: usize = 256;
/// The maximum number of CRI connections. It is high because critest opens two connections per test case and never
/// closes them.
const CRI_CONNECTIONS: usize = 4096;
const HANDSHAKE: Duration = Duration::from_secs(15);
/// The size of a socket's send buffer, in bytes.
const SEND_ROOM: usize = 512 * 1024;
/// How long requests in flight may take to end when the engine stops.
const DRAIN: Duration = Duration::from_secs(2);

/// How long to wait for a recently killed engine to release its socket.
const DYING: Duration = Duration::from_secs(1);

/// The registered port of Docker's API without TLS.
const PLAIN_PORT: u16 = 2375;

/// A socket that is open but not served yet.
pub(crate) enum Listener {
    /// A Unix socket, with its path if the engine must remove it.
    Unix(UnixListener, Option<PathBuf>),
    Tcp(TcpListener, Option<TlsAcceptor>),
    /// A socket that serves only Prometheus metrics.
    Metrics(TcpListener),
    /// Kubernetes' runtime interface, with the socket's path.
    Cri(UnixListener, PathBuf),
}

/// Opens every socket, so that a configuration error is reported before anything is served.
pub(crate) fn open(config: &Config) -> anyhow::Result<Vec<Listener>> {
    let acceptor = config.tls.as_ref().map(acceptor).transpose()?;
    let mut passed = Sockets::take()?;
    let mut open = Vec::new();
    for host in &config.hosts {
        match host {
            Host::Unix(path) => open.push(match passed.at(path) {
                Some(listener) => Listener::Unix(UnixListener::from_std(listener)?, None),
                None => Listener::Unix(open_unix(path, config.group.as_deref())?, Some(path.clone())),
            }),
            Host::Tcp(address) => {
                open.push(Listener::Tcp(open_tcp(address, acceptor.is_some())?, acceptor.clone()));
            }
            Host::Passed(number) => {
                for socket in passed.named(*number)? {
                    open.push(listener(socket, acceptor.clone())?);
                }
            }
        }
    }
    // Serve the sockets that a socket unit passed even if no `fd://` host is configured. Otherwise their clients would
    // wait for ever.
    let by_name = config.hosts.iter().any(|host| matches!(host, Host::Passed(_)));
    for socket in passed.rest() {
        if by_name {
            // Dropping the socket closes it.
            continue;
        }
        let plain = matches!(&socket, Socket::Tcp(l) if l.local_addr().is_ok_and(|a| a.port() == PLAIN_PORT));
        open.push(listener(socket, if plain { None } else { acceptor.clone() })?);
    }
    let for_agent = engine_swarm::Swarm::engine_socket(&config.exec_root).map_err(anyhow::Error::from);
    match for_agent.and_then(|path| Ok(Listener::Unix(open_unix(&path, Some(""))?, Some(path)))) {
        Ok(listener) => open.push(listener),
        Err(error) => tracing::warn!("this engine cannot run the tasks of a swarm: {error:#}"),
    }
    let for_kubelet = config.exec_root.join(engine_cri::SOCKET);
    match open_unix(&for_kubelet, Some("")) {
        Ok(listener) => {
            std::fs::set_permissions(&for_kubelet, std::fs::Permissions::from_mode(0o600))?;
            open.push(Listener::Cri(listener, for_kubelet));
        }
        Err(error) => tracing::warn!("this engine cannot run the pods of Kubernetes: {error:#}"),
    }
    let serves_tls = open.iter().any(|listener| matches!(listener, Listener::Tcp(_, Some(_))));
    if let Some(address) = config.default_tls_address
        && !serves_tls
    {
        match open_tcp(address, true) {
            Ok(socket) => open.push(Listener::Tcp(socket, acceptor)),
            Err(error) => tracing::warn!("{error:#}; name another address with -H"),
        }
    }
    if config.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some()) {
        add_ipv6(&mut open);
    }
    if let Some(address) = config.metrics {
        let socket = std::net::TcpListener::bind(address)
            .with_context(|| format!("could not listen on {address} for metrics"))?;
        socket.set_nonblocking(true)?;
        open.push(Listener::Metrics(TcpListener::from_std(socket)?));
    }
    Ok(open)
}

/// Adds an IPv6 listener for each socket on 0.0.0.0, as dockerd does, because some servers have only IPv6. Sockets that
/// do not verify their clients are skipped, because a firewall might not cover IPv6.
fn add_ipv6(open: &mut Vec<Listener>) {
    let twin = |listener: &Listener| {
        let Listener::Tcp(socket, Some(acceptor)) = listener else { return None };
        let port = socket.local_addr().ok().filter(|address| address.ip() == Ipv4Addr::UNSPECIFIED)?.port();
        let socket =
            open_ipv6(port).inspect_err(|error| tracing::info!(port, %error, "not listening on IPv6"));
        Some(Listener::Tcp(socket.ok()?, Some(acceptor.clone())))
    };
    let twins: Vec<Listener> = open.iter().filter_map(twin).collect();
    open.extend(twins);
}

fn open_ipv6(port: u16) -> io::Result<TcpListener> {
    let socket = tokio::net::TcpSocket::new_v6()?;
    rustix::net::sockopt::set_ipv6_v6only(&socket, true)?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv6Addr::UNSPECIFIED, port).into())?;
    socket.listen(CONNECTIONS as u32)
}

/// Wraps a socket that the service manager has passed.
fn listener(socket: Socket, acceptor: Option<TlsAcceptor>) -> anyhow::Result<Listener> {
    Ok(match socket {
        Socket::Unix(listener) => Listener::Unix(UnixListener::from_std(listener)?, None),
        Socket::Tcp(listener) => {
            if acceptor.is_none() {
                warn_of_plain(&listener.local_addr()?);
            }
            Listener::Tcp(TcpListener::from_std(listener)?, acceptor)
        }
    })
}

fn warn_of_plain(address: &std::net::SocketAddr) {
    tracing::warn!(host = %address, "this socket has no TLS: it gives root on this machine to everyone who reaches it");
}

fn open_unix(path: &Path, group: Option<&str>) -> anyhow::Result<UnixListener> {
    let shown = path.display();
    let end = Instant::now() + DYING;
    while std::os::unix::net::UnixStream::connect(path).is_ok() {
        if Instant::now() >= end {
            bail!("{shown} is served by another process: stop it, or listen elsewhere with --host");
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    match std::fs::remove_file(path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => {
            return Err(e).with_context(|| format!("could not remove the stale socket {shown}"));
        }
        _ => {}
    }
    if let Some(dir) = path.parent() {
        std::fs::create_dir_all(dir).with_context(|| format!("could not make {}", dir.display()))?;
    }
    // Only root may connect before the group is set.
    let old = nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o177));
    let bound = UnixListener::bind(path);
    nix::sys::stat::umask(old);
    let listener = bound.with_context(|| format!("could not listen on {shown}"))?;
    give_to_group(path, group)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o660))
        .with_context(|| format!("could not set the mode of {shown}"))?;
    Ok(listener)
}

/// Sets a socket's group. A group that the user named must exist, but the default group `docker` may be missing.
fn give_to_group(path: &Path, group: Option<&str>) -> anyhow::Result<()> {
    let name = group.unwrap_or("docker");
    if name.is_empty() {
        return Ok(());
    }
    let groups = std::fs::read_to_string("/etc/group").unwrap_or_default();
    match (passwd_file::gid(&groups, name), group) {
        (Some(gid), _) => std::os::unix::fs::chown(path, None, Some(gid))
            .with_context(|| format!("could not give {} to group {name}", path.display())),
        (None, None) => Ok(()),
        (None, Some(_)) => {
            bail!("group {name} not found: add it to /etc/group, or name another with --group")
        }
    }
}

fn open_tcp(address: &str, tls: bool) -> anyhow::Result<TcpListener> {
    let address = match address.strip_suffix(":0") {
        Some(host) if !host.is_empty() && host != "127.0.0.1" => {
            format!("{host}:{}", if tls { 2376 } else { 2375 })
        }
        _ => address.to_owned(),
    };
    let address = address.replace("localhost:", "127.0.0.1:");
    let Ok(address) = address.parse::<std::net::SocketAddr>() else {
        bail!("tcp://{address} is not an IP address with a port: write tcp://0.0.0.0:2376")
    };
    if !tls {
        warn_of_plain(&address);
    }
    let socket = std::net::TcpListener::bind(address)
        .with_context(|| format!("could not listen on tcp://{address}"))?;
    // The standard library asks for a backlog of 128. The kernel cuts this one to `somaxconn`.
    rustix::net::listen(&socket, i32::MAX)?;
    socket.set_nonblocking(true)?;
    Ok(TcpListener::from_std(socket)?)
}

fn acceptor(tls: &Tls) -> anyhow::Result<TlsAcceptor> {
    let certs = read_certs(&tls.cert)?;
    let key = PrivateKeyDer::from_pem_file(&tls.key)
        .map_err(|e| anyhow::anyhow!("could not read the key {}: {e}", tls.key.display()))?;
    let clients = match &tls.client_ca {
        None => None,
        Some(path) => {
            let unusable = || format!("{} holds no usable CA", path.display());
            let mut roots = rustls::RootCertStore::empty();
            for cert in read_certs(path)? {
                roots.add(cert).with_context(unusable)?;
            }
            Some(net_tls::engine_clients_of(Arc::new(roots)).with_context(unusable)?)
        }
    };
    let config = net_tls::server(clients).with_single_cert(certs, key).with_context(|| {
        format!("{} and {} do not belong together", tls.cert.display(), tls.key.display())
    })?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

fn read_certs(path: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let fail = |e| anyhow::anyhow!("could not read the certificate {}: {e}", path.display());
    let certs: Vec<_> =
        CertificateDer::pem_file_iter(path).map_err(fail)?.collect::<Result<_, _>>().map_err(fail)?;
    if certs.is_empty() {
        bail!("{} holds no certificate in PEM form", path.display());
    }
    Ok(certs)
}

/// Serves until the stop signal arrives, and then waits briefly for requests in flight to finish.
pub(crate) async fn serve<T>(
    listeners: Vec<Listener>,
    api: Arc<Api>,
    metrics: Arc<MetricsPage>,
    cri: Arc<Cri>,
    until: impl Future<Output = T>,
) -> T {
    let api = Arc::new(InFlight::new(api));
    let local = Limit::new("unix", CONNECTIONS).privileged();
    let remote = Limit::new("tcp", CONNECTIONS);
    let mut loops = JoinSet::new();
    let mut sockets = Vec::new();
    for listener in listeners {
        let api = api.clone();
        let metrics = metrics.clone();
        match listener {
            Listener::Unix(listener, path) => {
                if let Some(bound) =
                    listener.local_addr().ok().and_then(|a| a.as_pathname().map(Path::to_owned))
                {
                    tracing::info!("API listen on {}", bound.display());
                }
                sockets.extend(path);
                loops.spawn(accept_unix(listener, api, local.clone()));
            }
            Listener::Tcp(listener, tls) => {
                if let Ok(address) = listener.local_addr() {
                    tracing::info!("API listen on {address}");
                }
                loops.spawn(accept_tcp(listener, tls, api, remote.clone()));
            }
            Listener::Metrics(listener) => {
                if let Ok(address) = listener.local_addr() {
                    tracing::info!("metrics on http://{address}/metrics");
                }
                loops.spawn(accept_tcp(listener, None, metrics, Limit::new("metrics", METRICS_CONNECTIONS)));
            }
            Listener::Cri(listener, path) => {
                sockets.push(path);
                loops.spawn(accept_cri(listener, cri.clone()));
            }
        }
    }
    let outcome = until.await;
    loops.shutdown().await;
    for path in sockets {
        // A newer engine may have replaced the socket file, or an administrator may have removed it.
        let _ = std::fs::remove_file(path);
    }
    if tokio::time::timeout(DRAIN, api.drained()).await.is_err() {
        tracing::info!("requests that are still open are cut off");
    }
    outcome
}

async fn accept_unix(listener: UnixListener, api: Arc<InFlight>, limit: Limit) {
    let connection = move |stream: UnixStream, _| {
        // Logs and images are sent in large chunks, each of which would block on the default send buffer. Without the
        // privilege to enlarge the buffer, the default size still works.
        let _ = nix::sys::socket::setsockopt(&stream, SndBufForce, &SEND_ROOM);
        // `requester` duplicates the descriptor. Call it outside the task, so that the duplicate is already open when
        // the next client is admitted.
        let drained = crate::unread::requester(&stream);
        let api = api.clone();
        async move {
            let (read, write) = stream.into_split();
            talk(Box::new(read), Box::new(Probed::new(write)), api, drained).await;
        }
    };
    accept::each(limit, OnStop::Finish, || listener.accept(), connection).await;
}

async fn accept_cri(listener: UnixListener, cri: Arc<Cri>) {
    let limit = Limit::new("cri", CRI_CONNECTIONS).privileged();
    accept::each(limit, OnStop::Close, || listener.accept(), |stream, _| cri.clone().serve(stream)).await;
}

async fn accept_tcp<H: Handler>(listener: TcpListener, tls: Option<TlsAcceptor>, api: Arc<H>, limit: Limit) {
    let connection = move |stream: TcpStream, _| {
        let api = api.clone();
        let tls = tls.clone();
        async move {
            // A terminal's small frames must be sent at once, not batched.
            let _ = stream.set_nodelay(true);
            let stream = Probed::tcp(stream);
            let Some(tls) = tls else {
                let (read, write) = tokio::io::split(stream);
                return talk(Box::new(read), Box::new(write), api, None).await;
            };
            match tokio::time::timeout(HANDSHAKE, tls.accept(stream)).await {
                Ok(Ok(stream)) => {
                    let (read, write) = tokio::io::split(stream);
                    talk(Box::new(read), Box::new(write), api, None).await;
                }
                Ok(Err(error)) => tracing::debug!(%error, "TLS handshake failed"),
                Err(_) => tracing::debug!("TLS handshake took too long"),
            }
        }
    };
    accept::each(limit, OnStop::Finish, || listener.accept(), connection).await;
}

async fn talk<H: Handler>(
    read: engine_http::BoxRead,
    write: engine_http::BoxWrite,
    api: Arc<H>,
    drained: Option<engine_http::Drained>,
) {
    if let Err(error) = serve_connection(read, write, api, Limits::default(), drained).await {
        tracing::debug!(%error, "connection ended");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_burst_of_connections_waits_in_the_backlog() {
        let listener = open_tcp("127.0.0.1:0", true).expect("a listener");
        let address = listener.local_addr().expect("its address");
        let limit = std::time::Duration::from_secs(5);
        let burst: Vec<_> =
            (0..300).map_while(|_| std::net::TcpStream::connect_timeout(&address, limit).ok()).collect();
        assert_eq!(burst.len(), 300);
    }
}
