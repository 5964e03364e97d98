//! TLS connections to a machine's engine. A handshake costs more than most requests, so a few are kept open.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use futures_util::FutureExt as _;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::keys::renew_client_copy;
use machine_control::machine::Machine;
use machine_control::{certificate, engine};
use machine_types::MachineName;
use net_transport::{Stream, dial};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::message::{MAX_BODY, Response, malformed};
use super::reader::Reader;

/// The number of spare connections. It is chosen for `docker run`, which has three requests open at once.
const SPARE: usize = 3;
const MAX_IDLE: usize = 16;
/// The maximum idle time of a connection. It is below the idle timeouts of the engine and of providers' NAT.
pub(super) const MAX_AGE: Duration = Duration::from_secs(240);
const CONNECT_LIMIT: Duration = Duration::from_secs(20);

pub(super) struct Connection {
    pub(super) reader: Reader<ReadHalf<Stream>>,
    pub(super) writer: WriteHalf<Stream>,
}

/// A response that was read to its end.
pub(super) struct Reply {
    pub(super) head: Vec<u8>,
    pub(super) body: Vec<u8>,
    pub(super) keeps_alive: bool,
}

impl Connection {
    /// Sends a whole request whose response is a short document.
    pub(super) async fn call(&mut self, request: &[u8]) -> io::Result<Reply> {
        self.writer.write_all(request).await?;
        self.writer.flush().await?;
        let response = self.reader.head(|bytes| Response::parse(bytes, "GET")).await?;
        let head = self.reader.buffer.drain(..response.length).collect();
        let body = response.body.ok_or_else(|| malformed("the response has no length"))?;
        Ok(Reply {
            head,
            body: self.reader.content(body, MAX_BODY).await?,
            keeps_alive: response.keeps_alive,
        })
    }
}

pub(super) struct Pool {
    context: Arc<Context>,
    name: MachineName,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The engine's endpoint. It is dropped at the first sign that the engine ended, since the engine may return at
    /// another address or with other keys.
    endpoint: Option<Endpoint>,
    /// The idle connections, each with the time of its last use. The times come from the system clock, which keeps
    /// running while the workstation sleeps.
    idle: Vec<(Connection, SystemTime)>,
}

#[derive(Clone)]
struct Endpoint {
    address: SocketAddr,
    name: ServerName<'static>,
    tls: Arc<ClientConfig>,
}

impl Pool {
    pub(super) fn new(context: Arc<Context>, name: MachineName) -> Self {
        Self { context, name, state: Mutex::default() }
    }

    /// Takes a connection that is open already.
    pub(super) fn take(&self) -> Option<Connection> {
        let mut state = self.state();
        state.prune();
        state.idle.pop().map(|(connection, _)| connection)
    }

    /// Returns an idle connection to the pool.
    pub(super) fn put(&self, connection: Connection) {
        let mut state = self.state();
        if state.idle.len() < MAX_IDLE && connection.reader.buffer.is_empty() {
            state.idle.push((connection, SystemTime::now()));
        }
    }

    /// Drops everything that is known about the engine.
    pub(super) fn reset(&self) {
        *self.state() = State::default();
    }

    /// Returns whether the engine was reachable at the last attempt.
    pub(super) fn is_connected(&self) -> bool {
        self.state().endpoint.is_some()
    }

    /// Closes the connections that are too old, or dead.
    pub(super) fn prune(&self) {
        self.state().prune();
    }

    /// Opens spare connections. If the engine is gone, this does not look up its endpoint again; that happens only when
    /// a client needs the engine.
    pub(super) async fn refill(&self) {
        self.prune();
        for _ in 0..SPARE {
            if !self.is_connected() || self.state().idle.len() >= SPARE {
                return;
            }
            if let Ok(connection) = self.connect().await {
                self.put(connection);
            }
        }
    }

    /// Opens a new connection.
    pub(super) async fn connect(&self) -> Result<Connection, Failure> {
        let known = self.state().endpoint.clone();
        if let Some(endpoint) = known {
            match endpoint.connect().await {
                Ok(connection) => return Ok(connection),
                Err(_) => self.reset(),
            }
        }
        let context = self.context.clone();
        let name = self.name.clone();
        let found = tokio::task::spawn_blocking(move || Endpoint::find(&context, &name)).await;
        let endpoint = found.map_err(|error| Failure::because("could not look for the engine", &error))??;
        let connection = endpoint.connect().await.map_err(|error| {
            Failure::because(format!("its engine at {} does not answer", endpoint.address), &error)
                .hint(format!("see `rmachine status {}`", self.name))
        })?;
        self.state().endpoint = Some(endpoint);
        Ok(connection)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn prune(&mut self) {
        self.idle.retain(|(_, used)| used.elapsed().is_ok_and(|age| age < MAX_AGE));
        // An engine sends nothing between requests, so an idle connection is readable only if it was closed.
        if self.idle.iter_mut().any(|(connection, _)| connection.reader.fill().now_or_never().is_some()) {
            *self = Self::default();
        }
    }
}

impl Endpoint {
    fn find(context: &Context, name: &MachineName) -> Result<Self, Failure> {
        let machine = Machine::load(context, name)?;
        let url = machine.url()?;
        let invalid = || Failure::new(format!("`{url}` is not a valid address of an engine"));
        let (host, port) = engine::host_and_port(&url).ok_or_else(invalid)?;
        let host = host.trim_matches(['[', ']']);
        renew_client_copy(context, &machine.place.dir);
        let name = certificate::engine_name(&machine).or_else(|| host.to_owned().try_into().ok());
        Ok(Self {
            address: engine::socket_address(host, port)?,
            name: name.ok_or_else(invalid)?,
            tls: Arc::new(engine::client_config(&machine.place.dir)?),
        })
    }

    async fn connect(&self) -> io::Result<Connection> {
        let connect = async {
            let stream = TcpStream::connect(self.address).await?;
            stream.set_nodelay(true)?;
            // Keepalives detect a remote machine that vanishes while a stream is idle, which can last for hours.
            nix::sys::socket::setsockopt(&stream, nix::sys::socket::sockopt::KeepAlive, &true)?;
            nix::sys::socket::setsockopt(&stream, nix::sys::socket::sockopt::TcpKeepIdle, &60)?;
            dial::tls(stream, Arc::clone(&self.tls), self.name.clone()).await
        };
        let (reader, writer) = tokio::io::split(timeout(CONNECT_LIMIT, connect).await??);
        Ok(Connection { reader: Reader::new(reader), writer })
    }
}
