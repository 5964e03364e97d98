//! Listens, and runs one connection per client.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};
use russh::MethodKind;
use russh::server::Config;
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;
use tracing::{info, warn};

use crate::host_key::{self, HostKeyError};
use crate::listen;
use crate::options::Options;
use crate::session::{Connection, Ends};

/// Connections at a time; more wait in the kernel's queue.
const CONNECTIONS: usize = 256;

/// How long a client may take to prove who it is.
const LOGIN_LIMIT: Duration = Duration::from_secs(60);

/// Why the server does not serve.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServeError {
    #[error("cannot start")]
    Runtime(#[source] io::Error),
    #[error(transparent)]
    HostKey(#[from] HostKeyError),
    #[error("cannot use the socket that the supervisor passed on")]
    Passed(#[source] io::Error),
    #[error("cannot listen on {address}")]
    Listen { address: SocketAddr, source: io::Error },
}

pub(crate) async fn serve(options: Options) -> Result<(), ServeError> {
    let key = host_key::load_or_make(&options.host_key)?;
    let config = Arc::new(config(key));
    let options = Arc::new(options);
    let room = Arc::new(Semaphore::new(CONNECTIONS));
    let mut listeners = JoinSet::new();
    for listener in listen::open(&options.listen).await? {
        if let Ok(address) = listener.local_addr() {
            info!(%address, "serving ssh");
        }
        listeners.spawn(accept(listener, Arc::clone(&config), Arc::clone(&options), Arc::clone(&room)));
    }
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        warn!(%error, "could not notify the supervisor that ssh is served");
    }
    let mut terminate = signal(SignalKind::terminate()).map_err(ServeError::Runtime)?;
    terminate.recv().await;
    Ok(())
}

fn config(key: russh::keys::PrivateKey) -> Config {
    Config {
        server_id: russh::SshId::Standard("SSH-2.0-rmachine".into()),
        methods: (&[MethodKind::PublicKey][..]).into(),
        keys: vec![key],
        auth_rejection_time: Duration::from_millis(300),
        auth_rejection_time_initial: Some(Duration::ZERO),
        inactivity_timeout: None,
        // As OpenSSH's `ClientAliveInterval 0`: a computer that slept goes on where it was. TCP itself finds out
        // about clients that are gone.
        keepalive_interval: None,
        nodelay: true,
        ..Config::default()
    }
}

async fn accept(listener: TcpListener, config: Arc<Config>, options: Arc<Options>, room: Arc<Semaphore>) {
    let mut connections = JoinSet::new();
    loop {
        let Ok(permit) = Arc::clone(&room).acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, peer)) => {
                let (config, options) = (Arc::clone(&config), Arc::clone(&options));
                connections.spawn(async move {
                    let _permit = permit;
                    match ends(&stream, peer) {
                        Ok(ends) => converse(stream, ends, config, options).await,
                        Err(error) => info!(%peer, %error, "connection ended before it began"),
                    }
                });
            }
            Err(error) => {
                warn!(%error, "connection not accepted");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        while connections.try_join_next().is_some() {}
    }
}

/// Addresses of IPv4 come as such, also on a socket for both families.
fn ends(stream: &TcpStream, peer: SocketAddr) -> io::Result<Ends> {
    setsockopt(stream, sockopt::KeepAlive, &true)?;
    let plain = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
    Ok(Ends { client: plain(peer), server: plain(stream.local_addr()?) })
}

async fn converse(stream: TcpStream, ends: Ends, config: Arc<Config>, options: Arc<Options>) {
    let logged_in = Arc::new(Notify::new());
    let peer = ends.client;
    let connection = Connection::new(options, ends, Arc::clone(&logged_in));
    let start = tokio::time::timeout(LOGIN_LIMIT, russh::server::run_stream(config, stream, connection));
    let mut running = match start.await {
        Ok(Ok(running)) => running,
        Ok(Err(error)) => return info!(%peer, %error, "connection ended before it began"),
        Err(_) => return info!(%peer, "connection ended: no greeting"),
    };
    tokio::select! {
        ended = &mut running => return log_end(peer, ended),
        () = logged_in.notified() => {}
        () = tokio::time::sleep(LOGIN_LIMIT) => return info!(%peer, "connection ended: no login"),
    }
    log_end(peer, running.await);
}

fn log_end(peer: SocketAddr, ended: Result<(), russh::Error>) {
    match ended {
        Ok(()) | Err(russh::Error::Disconnect | russh::Error::HUP) => {}
        Err(error) => info!(%peer, %error, "connection ended"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// russh's default ends a connection after ten idle minutes.
    #[tokio::test]
    async fn only_tcp_keepalive_ends_a_silent_connection() {
        let dir = tempfile::tempdir().expect("a directory");
        let config = config(host_key::load_or_make(&dir.path().join("key")).expect("a key"));
        assert_eq!((config.inactivity_timeout, config.keepalive_interval), (None, None));

        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let _client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
        let (stream, peer) = listener.accept().await.expect("accepted");
        ends(&stream, peer).expect("prepared");
        assert_eq!(nix::sys::socket::getsockopt(&stream, sockopt::KeepAlive), Ok(true));
    }
}
