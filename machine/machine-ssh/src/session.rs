//! Connecting and logging in, with a timeout and a pinned host key.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use russh::Channel;
use russh::client::{self, ChannelOpenHandle, Handle, Handler, Msg};
use russh::kex;
use russh::keys::PublicKeyOrCertificate;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::reverse::{Origin, Routes};
use crate::{HostKey, LoginKey};

/// The server and user to log in to, and the keys that authenticate both sides.
#[derive(Clone)]
pub struct Target {
    /// The server's address and port.
    pub address: SocketAddr,
    /// The user to log in as.
    pub user: String,
    /// The text of a private key file, as [`LoginKey::parse`] reads it.
    pub private_key: String,
    /// The host key that the server must have. With `None`, any key is accepted for this connection.
    pub host_key: Option<HostKey>,
    /// The timeout for connecting and logging in.
    pub limit: Duration,
}

/// Why ssh did not work.
#[derive(Debug, thiserror::Error)]
pub enum SshError {
    /// The connection to the server failed.
    #[error("could not connect to {address}")]
    Connect {
        /// The server's address.
        address: SocketAddr,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The server did not answer in time.
    #[error("the ssh server at {address} did not complete the login within {} s", limit.as_secs())]
    TimedOut {
        /// The server's address.
        address: SocketAddr,
        /// The timeout that expired.
        limit: Duration,
    },
    /// The server's host key differs from the pinned key.
    #[error(
        "the ssh server at {0} has another key than the one pinned for this machine: it is not this machine"
    )]
    HostKey(SocketAddr),
    /// Authentication failed.
    #[error("the ssh server at {address} does not let `{user}` in with this machine's key")]
    Denied {
        /// The server's address.
        address: SocketAddr,
        /// The user who was denied.
        user: String,
    },
    /// The private key is unusable.
    #[error("the private key is unreadable")]
    Key(#[source] russh::keys::ssh_key::Error),
    /// The private key is damaged, or of a kind that is not supported.
    #[error("the private key is unreadable")]
    KeyFormat(#[source] russh::keys::Error),
    /// The private key has a passphrase, and ssh-agent cannot help.
    #[error("the private key has a passphrase, and ssh-agent does not have the key")]
    Locked,
    /// There is no private key.
    #[error("there is no private key, and ssh-agent has none either")]
    NoKey,
    /// A request to ssh-agent failed.
    #[error("ssh-agent does not answer")]
    Agent(#[source] russh::keys::Error),
    /// An ssh protocol error occurred.
    #[error("the ssh connection broke")]
    Protocol(#[source] russh::Error),
    /// Reading or writing a local standard stream failed.
    #[error("could not pass on the data of the ssh session")]
    Io(#[source] std::io::Error),
}

impl From<russh::Error> for SshError {
    fn from(error: russh::Error) -> Self {
        Self::Protocol(error)
    }
}

/// A logged-in connection.
pub struct Session {
    pub(crate) handle: Handle<Client>,
    seen: Arc<Mutex<Option<HostKey>>>,
    pub(crate) routes: Arc<Routes>,
    /// Whether commands and file transfers go through `sudo`.
    pub(crate) sudo: bool,
}

impl Session {
    /// Connects and logs in.
    pub async fn connect(target: &Target) -> Result<Self, SshError> {
        let agent = std::env::var_os("SSH_AUTH_SOCK").filter(|path| !path.is_empty()).map(PathBuf::from);
        Self::connect_with(target, agent.as_deref()).await
    }

    /// Opens a session whose [`Self::output`] and [`Self::files`] work as root. If the server denies root's login, as
    /// with `PermitRootLogin no`, the session logs in as the target's user and uses `sudo`.
    pub async fn connect_as_root(target: &Target) -> Result<Self, SshError> {
        match Self::connect(&Target { user: "root".into(), ..target.clone() }).await {
            Err(SshError::Denied { .. }) if target.user != "root" => {
                Ok(Self { sudo: true, ..Self::connect(target).await? })
            }
            result => result,
        }
    }

    /// Connects and logs in, using the ssh-agent at this socket.
    pub(crate) async fn connect_with(target: &Target, agent: Option<&Path>) -> Result<Self, SshError> {
        let late = || SshError::TimedOut { address: target.address, limit: target.limit };
        timeout(target.limit, Self::log_in(target, agent)).await.map_err(|_| late())?
    }

    /// Returns the key that the server proved to have.
    #[must_use]
    pub fn host_key(&self) -> Option<HostKey> {
        self.seen.lock().ok().and_then(|seen| seen.clone())
    }

    /// Disconnects, ignoring errors.
    pub async fn close(self) {
        let goodbye = self.handle.disconnect(russh::Disconnect::ByApplication, "", "en");
        let _ = timeout(Duration::from_secs(1), goodbye).await;
    }

    async fn log_in(target: &Target, agent: Option<&Path>) -> Result<Self, SshError> {
        let key = LoginKey::parse(&target.private_key)?;
        let address = target.address;
        let stream =
            TcpStream::connect(address).await.map_err(|source| SshError::Connect { address, source })?;
        // Without `TCP_NODELAY`, a keystroke may be delayed until the previous one is acknowledged.
        let _ = stream.set_nodelay(true);
        let seen = Arc::new(Mutex::new(None));
        let routes = Arc::new(Routes::new());
        let verifier =
            Client { pinned: target.host_key.clone(), seen: Arc::clone(&seen), routes: Arc::clone(&routes) };
        let mut config = client::Config::default();
        // russh leaves these groups out by default, but a hardened server may offer no others.
        config.preferred.kex.to_mut().extend([
            kex::DH_G16_SHA512,
            kex::DH_G18_SHA512,
            kex::DH_G17_SHA512,
            kex::DH_G15_SHA512,
        ]);
        config.keepalive_interval = Some(Duration::from_secs(15));
        config.nodelay = true;
        let mut handle = client::connect_stream(Arc::new(config), stream, verifier).await.map_err(
            |error| match error {
                russh::Error::UnknownKey => SshError::HostKey(address),
                other => SshError::Protocol(other),
            },
        )?;
        if !key.log_in(&mut handle, &target.user, agent).await? {
            return Err(SshError::Denied { address, user: target.user.clone() });
        }
        Ok(Self { handle, seen, routes, sudo: false })
    }
}

/// The connection's handler, which trusts only the pinned key, and accepts only the channels that were requested.
pub(crate) struct Client {
    pinned: Option<HostKey>,
    seen: Arc<Mutex<Option<HostKey>>>,
    routes: Arc<Routes>,
}

impl Handler for Client {
    type Error = russh::Error;

    async fn check_server_key(&mut self, presented: &PublicKeyOrCertificate) -> Result<bool, russh::Error> {
        let PublicKeyOrCertificate::PublicKey { key, .. } = presented else { return Ok(false) };
        let believed = self.pinned.as_ref().is_none_or(|pinned| pinned.matches(key));
        if let (Ok(mut seen), Ok(line)) = (self.seen.lock(), key.to_openssh()) {
            *seen = HostKey::from_public(&line).ok();
        }
        Ok(believed)
    }

    async fn server_channel_open_forwarded_tcpip(
        &mut self,
        channel: Channel<Msg>,
        address: &str,
        port: u32,
        _originator_address: &str,
        _originator_port: u32,
        reply: ChannelOpenHandle,
        _session: &mut client::Session,
    ) -> Result<(), russh::Error> {
        self.routes.open(&Origin::Port(address.to_owned(), port), channel, reply);
        Ok(())
    }

    async fn server_channel_open_forwarded_streamlocal(
        &mut self,
        channel: Channel<Msg>,
        path: &str,
        reply: ChannelOpenHandle,
        _session: &mut client::Session,
    ) -> Result<(), russh::Error> {
        self.routes.open(&Origin::Socket(path.to_owned()), channel, reply);
        Ok(())
    }

    async fn server_channel_open_agent_forward(
        &mut self,
        channel: Channel<Msg>,
        reply: ChannelOpenHandle,
        _session: &mut client::Session,
    ) -> Result<(), russh::Error> {
        self.routes.open(&Origin::Agent, channel, reply);
        Ok(())
    }
}
