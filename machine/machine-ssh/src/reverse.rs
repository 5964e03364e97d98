//! Forwards connections from the machine to this workstation, like ssh's `-R` and `-A`. The server can use only the
//! forwards that this client requested.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use russh::Channel;
use russh::ChannelOpenFailure::{AdministrativelyProhibited, ConnectFailed};
use russh::client::{ChannelOpenHandle, Msg};
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::{Session, SshError};

const CONNECT_LIMIT: Duration = Duration::from_secs(20);
/// The maximum number of concurrent connections in one session.
const CONNECTIONS: usize = 512;

/// One end of a forwarded connection.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Endpoint {
    /// A host and a TCP port.
    Port(String, u16),
    /// A unix socket.
    Socket(PathBuf),
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Port(host, port) if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::Port(host, port) => write!(f, "{host}:{port}"),
            Self::Socket(path) => path.display().fmt(f),
        }
    }
}

impl Session {
    /// Asks the server to listen at `remote`, and forwards incoming connections to `local` until the session ends.
    /// Returns the actual endpoint, which differs from `remote` for port 0.
    pub async fn listen(&self, remote: &Endpoint, local: Endpoint) -> Result<Endpoint, SshError> {
        match remote {
            Endpoint::Port(address, port) => {
                // Add the route before sending the request, because a connection may arrive right after the reply.
                self.routes.add(Origin::Port(address.clone(), (*port).into()), local.clone());
                let chosen = self.handle.tcpip_forward(address, (*port).into()).await?;
                let port = if *port == 0 { u16::try_from(chosen).unwrap_or_default() } else { *port };
                self.routes.add(Origin::Port(address.clone(), port.into()), local);
                Ok(Endpoint::Port(address.clone(), port))
            }
            Endpoint::Socket(path) => {
                let path = path.to_string_lossy();
                self.routes.add(Origin::Socket(path.to_string()), local);
                self.handle.streamlocal_forward(path).await?;
                Ok(remote.clone())
            }
        }
    }

    /// Lets the commands that this session runs from now on use the ssh agent at this socket.
    pub fn forward_agent(&self, socket: PathBuf) {
        self.routes.add(Origin::Agent, Endpoint::Socket(socket));
    }
}

/// The forward that a channel belongs to. The server names this forward when it opens the channel.
#[derive(PartialEq, Eq, Hash)]
pub(crate) enum Origin {
    Port(String, u32),
    Socket(String),
    Agent,
}

/// Where a session's incoming channels lead.
pub(crate) struct Routes {
    table: Mutex<HashMap<Origin, Endpoint>>,
    room: Arc<Semaphore>,
}

impl Routes {
    pub(crate) fn new() -> Self {
        Self { table: Mutex::default(), room: Arc::new(Semaphore::new(CONNECTIONS)) }
    }

    fn table(&self) -> MutexGuard<'_, HashMap<Origin, Endpoint>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, origin: Origin, local: Endpoint) {
        self.table().insert(origin, local);
    }

    pub(crate) fn has_agent(&self) -> bool {
        self.table().contains_key(&Origin::Agent)
    }

    /// Accepts or rejects a channel in a new task, so that the session does not wait. The task ends when the channel
    /// closes.
    pub(crate) fn open(&self, origin: &Origin, channel: Channel<Msg>, reply: ChannelOpenHandle) {
        let route = self.table().get(origin).cloned().zip(Arc::clone(&self.room).try_acquire_owned().ok());
        tokio::spawn(async move {
            let Some((local, _room)) = route else { return reply.reject(AdministrativelyProhibited).await };
            match timeout(CONNECT_LIMIT, connect(&local)).await.unwrap_or_else(|late| Err(late.into())) {
                Ok(mut stream) => {
                    reply.accept().await;
                    // Errors are ignored, because either side may drop the connection at any time.
                    let _ = copy_bidirectional(&mut channel.into_stream(), &mut stream).await;
                }
                Err(error) => {
                    tracing::warn!(%local, %error, "could not connect for the machine");
                    reply.reject(ConnectFailed).await;
                }
            }
        });
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

async fn connect(local: &Endpoint) -> io::Result<Box<dyn Stream>> {
    match local {
        Endpoint::Socket(path) => Ok(Box::new(UnixStream::connect(path).await?)),
        Endpoint::Port(host, port) => {
            let stream = TcpStream::connect((host.as_str(), *port)).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream))
        }
    }
}

#[cfg(test)]
mod tests {
    use russh::keys::PrivateKey;
    use russh::server::{self, Auth, VerifiedPublicKey};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, UnixListener};

    use super::*;
    use crate::{KeyPair, Target};

    struct Server;

    impl server::Handler for Server {
        type Error = russh::Error;

        async fn auth_publickey(&mut self, _: &str, _: VerifiedPublicKey<'_>) -> Result<Auth, russh::Error> {
            Ok(Auth::Accept)
        }

        async fn tcpip_forward(
            &mut self,
            _: &str,
            port: &mut u32,
            _: &mut server::Session,
        ) -> Result<bool, russh::Error> {
            Ok(std::mem::replace(port, 4000) == 0)
        }
    }

    #[tokio::test]
    async fn a_server_reaches_only_what_was_requested() {
        let private_key = KeyPair::generate("").unwrap().private;
        let keys = vec![PrivateKey::from_openssh(&private_key).unwrap()];
        let mut config = server::Config::default();
        config.keys = keys;
        config.auth_rejection_time = Duration::ZERO;
        let config = Arc::new(config);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let target = Target { address, user: "u".into(), private_key, host_key: None, limit: CONNECT_LIMIT };
        let serve = async { server::run_stream(config, listener.accept().await.unwrap().0, Server).await };
        let (session, server) = tokio::join!(Session::connect(&target), serve);
        let session = session.unwrap();
        let server = server.unwrap().handle();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let local = UnixListener::bind(&path).unwrap();

        let remote = |port| Endpoint::Port("localhost".into(), port);
        assert_eq!(session.listen(&remote(0), Endpoint::Socket(path.clone())).await.unwrap(), remote(4000));
        session.listen(&remote(80), Endpoint::Socket(path.clone())).await.expect_err("the server refuses");
        let open = async |port| server.channel_open_forwarded_tcpip("localhost", port, "::1", 1).await;
        open(4001).await.expect_err("another port");
        server.channel_open_agent().await.expect_err("no agent was offered");
        server.channel_open_forwarded_streamlocal(path.to_string_lossy()).await.expect_err("no socket was");
        session.forward_agent(path);
        for channel in [open(4000).await, server.channel_open_agent().await] {
            let mut stream = channel.unwrap().into_stream();
            local.accept().await.unwrap().0.write_u8(7).await.unwrap();
            assert_eq!(stream.read_u8().await.unwrap(), 7);
        }
    }
}
