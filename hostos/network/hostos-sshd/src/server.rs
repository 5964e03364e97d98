//! Accepts ssh clients and serves each connection.

use std::io::{self, Write as _};
use std::net::{Shutdown, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use connection_limit::{Limit, Permit};
use etc_files::sshd::Config;
use nix::sys::socket::{setsockopt, sockopt};
use russh::keys::PrivateKey;
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tracing::{info, warn};

use crate::admission::{Startup, Startups};
use crate::config::{self, Watched};
use crate::host_key::{self, HostKeyError};
use crate::listen;
use crate::options::Options;
use crate::session::{Connection, Ends};

/// The maximum number of concurrent connections.
const CONNECTIONS: usize = 1024;

/// The default of `LoginGraceTime`.
const LOGIN_LIMIT: Duration = Duration::from_secs(60);

/// Why the server could not run.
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

/// The state that all listeners share.
struct Server {
    options: Arc<Options>,
    key: PrivateKey,
    /// The listen addresses that `sshd_config` had at startup. This is `None` if the command line overrides them. The
    /// supervisor may listen on additional addresses, but the server refuses connections to an address outside this
    /// list.
    addresses: Option<Vec<SocketAddr>>,
    limit: Limit,
    state: Mutex<(Watched, Startups)>,
}

pub(crate) async fn serve(options: Options) -> Result<(), ServeError> {
    connection_limit::raise_descriptor_limit();
    let key = host_key::load_or_make(&options.host_key)?;
    let mut config = Watched::new(&options.config);
    let configured = config.current().listen();
    let addresses = if options.listen.is_empty() { configured } else { None };
    let open = listen::open(&options.listen, addresses.as_deref().unwrap_or_default()).await?;
    let limit = Limit::new("ssh", CONNECTIONS);
    let state = Mutex::new((config, Startups::default()));
    let server = Arc::new(Server { options: Arc::new(options), key, addresses, limit, state });
    let mut listeners = JoinSet::new();
    for listener in open {
        if let Ok(address) = listener.local_addr() {
            info!(%address, "serving ssh");
        }
        listeners.spawn(accept(listener, Arc::clone(&server)));
    }
    // OpenSSH reloads on this signal. Here each connection reads the configuration anyway.
    let _reload = signal(SignalKind::hangup()).map_err(ServeError::Runtime)?;
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        warn!(%error, "could not notify the supervisor that ssh is served");
    }
    let mut terminate = signal(SignalKind::terminate()).map_err(ServeError::Runtime)?;
    terminate.recv().await;
    Ok(())
}

async fn accept(listener: TcpListener, server: Arc<Server>) {
    let mut connections = JoinSet::new();
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => match server.admit(&stream, peer) {
                Ok(admitted) => drop(connections.spawn(converse(stream, admitted, Arc::clone(&server)))),
                Err(reason) => {
                    info!(%peer, reason, "connection refused");
                    // Send the reason in place of the version string. `ssh -v` shows such lines.
                    let _ =
                        stream.into_std().and_then(|mut it| it.write_all(format!("{reason}\r\n").as_bytes()));
                }
            },
            Err(error) => {
                warn!(%error, "connection not accepted");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        while connections.try_join_next().is_some() {}
    }
}

struct Admitted {
    ends: Ends,
    config: Arc<Config>,
    startup: Startup,
    _permit: Permit,
}

impl Server {
    fn admit(&self, stream: &TcpStream, peer: SocketAddr) -> Result<Admitted, String> {
        let ends = ends(stream, peer).map_err(|error| error.to_string())?;
        if self.addresses.as_ref().is_some_and(|all| !all.iter().any(|it| listen::covers(*it, ends.server))) {
            return Err("Not allowed by Port or ListenAddress".into());
        }
        let permit = self.limit.admit(stream).map_err(|full| full.to_string())?;
        let (watched, startups) = &mut *self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let config = watched.current();
        let startup = startups.admit(ends.client.ip(), &config.global(), rand::random_range(0..100));
        let startup = startup.map_err(|keyword| format!("Exceeded {keyword}"))?;
        Ok(Admitted { ends, config, startup, _permit: permit })
    }
}

/// Returns both addresses of a connection. IPv4-mapped addresses of a dual-stack socket are converted to IPv4.
fn ends(stream: &TcpStream, peer: SocketAddr) -> io::Result<Ends> {
    setsockopt(stream, sockopt::KeepAlive, &true)?;
    let plain = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
    Ok(Ends { client: plain(peer), server: plain(stream.local_addr()?) })
}

async fn converse(stream: TcpStream, admitted: Admitted, server: Arc<Server>) {
    let Admitted { ends, config, startup, _permit } = admitted;
    let peer = ends.client;
    let settings = config.global();
    let (stream, _closer) = match Closer::of(stream) {
        Ok(both) => both,
        Err(error) => return info!(%peer, %error, "connection ended before it began"),
    };
    let (logged_in, mut login) = mpsc::channel(1);
    let connection = Connection::new(Arc::clone(&server.options), config, ends, logged_in);
    let transport = Arc::new(config::transport(server.key.clone(), &settings));
    let session = async { russh::server::run_stream(transport, stream, connection).await?.await };
    tokio::pin!(session);
    let limit = settings.time("LoginGraceTime").unwrap_or(LOGIN_LIMIT);
    let user = tokio::select! {
        ended = &mut session => return log_end(peer, ended),
        Some(user) = login.recv() => user,
        () = tokio::time::sleep(limit), if !limit.is_zero() => return info!(%peer, "connection ended: no login"),
    };
    drop(startup);
    let Some(user) = user else { return log_end(peer, session.await) };
    tokio::select! {
        ended = session => log_end(peer, ended),
        () = user.until_removed() => info!(%peer, cluster_user = user.name, "connection ended: the user has no access"),
    }
}

/// A guard that closes a connection on drop. It is needed because dropping a session's handle does not end the
/// session's task.
struct Closer {
    stream: std::net::TcpStream,
}

impl Closer {
    fn of(stream: TcpStream) -> io::Result<(TcpStream, Self)> {
        let stream = stream.into_std()?;
        Ok((TcpStream::from_std(stream.try_clone()?)?, Self { stream }))
    }
}

impl Drop for Closer {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.stream.shutdown(Shutdown::Both);
    }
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

    /// Checks that an idle connection stays open, although russh by default ends it after ten minutes.
    #[tokio::test]
    async fn only_tcp_keepalive_ends_a_silent_connection() {
        let dir = tempfile::tempdir().expect("a directory");
        let key = host_key::load_or_make(&dir.path().join("key")).expect("a key");
        let config = config::transport(key, &Config::default().global());
        assert_eq!((config.inactivity_timeout, config.keepalive_interval), (None, None));

        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let _client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
        let (stream, peer) = listener.accept().await.expect("accepted");
        ends(&stream, peer).expect("prepared");
        assert_eq!(nix::sys::socket::getsockopt(&stream, sockopt::KeepAlive), Ok(true));
    }
}
