//! Relays loopback ports to the members' engines, and to the ssh servers of members on a switch.
//!
//! A Docker client can neither check a member's id nor request a tunnel from fleetd. It therefore connects to this
//! relay, with the same certificate files as for any other machine. One relay process serves a whole storage path. A
//! command sends a machine's name to the relay's socket, and receives an empty line once the ports are open, or else an
//! error. The process exits when the last of its machines is removed.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use connection_limit::Limit;
use machine_core::driver::MachineDir;
use machine_store::Store;
use machine_types::MachineName;
use net_transport::accept::{self, OnStop};
use net_transport::tls;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use workstation_os::connect_in;

use super::Membership;
use super::link::{Link, SSH_PORT};
use crate::failure::{Failure, chain};
use crate::tasks;

/// The directory in the storage path that holds the relay's socket and lock.
const DIRECTORY: &str = "network";
const SOCKET: &str = "relay.sock";
const LOCK: &str = "relay.lock";
/// The file in a machine's directory that records its relay ports.
const PORTS: &str = "relay.json";
const START_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the relay looks for removed machines. This is also how long it waits for a command to send a machine's
/// name.
const TICK: Duration = Duration::from_secs(1);
const LONGEST_LINE: u64 = 1024;
/// The maximum number of connections for each port.
const CONNECTIONS: usize = 1024;

/// A machine's relay ports. A restarted relay opens the same ports if they are free.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Ports {
    pub(super) engine: u16,
    pub(super) ssh: Option<u16>,
}

impl Ports {
    pub(super) fn read(machine_dir: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(machine_dir.join(PORTS)).ok()?).ok()
    }
}

/// Returns once the machine's ports are open.
pub(super) fn ensure(place: &MachineDir) -> Result<(), Failure> {
    let failed = format!("could not open a port that leads to `{}`", place.name);
    let directory = place.store.join(DIRECTORY);
    Store::at(&place.store)?.make_dir(&directory)?;
    let start = Instant::now();
    loop {
        match request(&directory, &place.name) {
            Ok(error) if error.is_empty() => return Ok(()),
            Ok(error) => return Err(Failure::new(error).within(&failed)),
            Err(error) if start.elapsed() >= START_TIMEOUT => return Err(Failure::because(failed, &error)),
            Err(_) => spawn(&place.store).map_err(|error| Failure::because(&failed, &error))?,
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn request(directory: &Path, name: &MachineName) -> io::Result<String> {
    let mut stream = connect_in(directory, SOCKET)?;
    stream.set_read_timeout(Some(START_TIMEOUT))?;
    writeln!(stream, "{name}")?;
    let mut line = String::new();
    if BufReader::new(stream.take(LONGEST_LINE)).read_line(&mut line)? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(line.trim().to_owned())
}

/// Starts the relay unless another relay holds the lock. The new process inherits the lock as its standard input.
fn spawn(store: &Path) -> io::Result<()> {
    let directory = store.join(DIRECTORY);
    let lock = File::create(directory.join(LOCK))?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Ok(()),
        Err(TryLockError::Error(error)) => return Err(error),
    }
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("-s").arg(store).arg("member-relay");
    command.stdin(lock).stdout(Stdio::null()).stderr(Stdio::null()).spawn().map(drop)
}

/// Runs the relay of a storage path.
pub fn run(store: &Store) -> Result<ExitCode, Failure> {
    // Detach from the terminal, so that Ctrl-C there does not end this process.
    let _ = nix::unistd::setsid();
    connection_limit::raise_descriptor_limit();
    let runtime = tasks::runtime()?;
    let served = runtime.block_on(serve(store));
    runtime.shutdown_background();
    served.map(|()| ExitCode::SUCCESS).map_err(|error| Failure::because("the relay failed", &error))
}

/// The open ports of one machine, which close when this is dropped.
struct Listeners {
    ports: Ports,
    tasks: JoinSet<()>,
}

async fn serve(store: &Store) -> io::Result<()> {
    // A socket's path must be short.
    std::env::set_current_dir(store.root().join(DIRECTORY))?;
    // Remove a stale socket file, which exists only if an earlier relay was killed.
    let _ = fs::remove_file(SOCKET);
    let listener = UnixListener::bind(SOCKET)?;
    let mut machines: BTreeMap<MachineName, Listeners> = BTreeMap::new();
    loop {
        let accepted = timeout(TICK, listener.accept()).await;
        machines.retain(|name, _| store.machine(name).join(PORTS).exists());
        match accepted {
            Ok(accepted) => {
                if let Err(error) = answer(store, &mut machines, accepted?.0).await {
                    tracing::debug!(%error, "a request was not answered");
                }
            }
            Err(_) if machines.is_empty() => return fs::remove_file(SOCKET),
            Err(_) => {}
        }
    }
}

async fn answer(
    store: &Store,
    machines: &mut BTreeMap<MachineName, Listeners>,
    mut client: UnixStream,
) -> io::Result<()> {
    let mut line = String::new();
    timeout(TICK, tokio::io::BufReader::new((&mut client).take(LONGEST_LINE)).read_line(&mut line)).await??;
    let name: MachineName = line.trim().parse().map_err(io::Error::other)?;
    let recorded = Ports::read(&store.machine(&name));
    if machines.get(&name).is_none_or(|open| Some(open.ports) != recorded) {
        match listen(store, &name, recorded.unwrap_or_default()).await {
            Ok(listeners) => drop(machines.insert(name, listeners)),
            Err(error) => client.write_all(chain(&error).as_bytes()).await?,
        }
    }
    client.write_all(b"\n").await
}

async fn listen(store: &Store, name: &MachineName, preferred: Ports) -> io::Result<Listeners> {
    let route = Route { store: store.clone(), name: name.clone() };
    let mut listeners = Listeners { ports: Ports::default(), tasks: JoinSet::new() };
    if route.link()?.member.needs_gateway() {
        listeners.ports.ssh =
            Some(listeners.add(preferred.ssh.unwrap_or(0), route.clone(), Route::carry_ssh).await?);
    }
    listeners.ports.engine = listeners.add(preferred.engine, route, Route::carry_engine).await?;
    let text = json!(listeners.ports).to_string();
    machine_store::write_unsynced(&store.machine(name).join(PORTS), text.as_bytes(), 0o600)
        .map_err(io::Error::other)?;
    Ok(listeners)
}

impl Listeners {
    /// Opens `port`, and returns the number of the opened port. If `port` is taken, opens any free port instead.
    async fn add<F>(&mut self, port: u16, route: Route, carry: fn(Route, TcpStream) -> F) -> io::Result<u16>
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let listener = match TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await {
            Ok(listener) => listener,
            Err(_) => TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?,
        };
        let port = listener.local_addr()?.port();
        let connection = move |client: TcpStream, _| {
            // A failure only costs latency.
            let _ = client.set_nodelay(true);
            let carried = carry(route.clone(), client);
            async { carried.await.unwrap_or_else(|error| tracing::debug!(%error, "connection ended")) }
        };
        self.tasks.spawn(async move {
            accept::each(Limit::new("relay", CONNECTIONS), OnStop::Finish, || listener.accept(), connection)
                .await;
        });
        Ok(port)
    }
}

/// The destination of a relay port. Each connection reads the record and the keys again, since both may change.
#[derive(Clone)]
struct Route {
    store: Store,
    name: MachineName,
}

impl Route {
    async fn carry_ssh(self, mut client: TcpStream) -> io::Result<()> {
        let mut server =
            timeout(CONNECT_TIMEOUT, self.link()?.dial(SSH_PORT)).await?.map_err(io::Error::other)?;
        copy_bidirectional(&mut client, &mut server).await.map(drop)
    }

    async fn carry_engine(self, client: TcpStream) -> io::Result<()> {
        let mut client = timeout(CONNECT_TIMEOUT, self.acceptor()?.accept(client)).await??;
        let error = match timeout(CONNECT_TIMEOUT, self.link()?.engine()).await? {
            Ok(mut engine) => return copy_bidirectional(&mut client, &mut engine).await.map(drop),
            Err(error) => error,
        };
        // Clients discard a response that comes before their request.
        timeout(CONNECT_TIMEOUT, client.read_u8()).await??;
        let body = json!({ "message": format!("machine `{}`: {}", self.name, chain(&error)) }).to_string();
        let head = "HTTP/1.1 502 Bad Gateway\r\nContent-Type: application/json\r\nConnection: close";
        client
            .write_all(format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes())
            .await?;
        client.shutdown().await
    }

    fn link(&self) -> io::Result<Link> {
        let record = self.store.load(&self.name).map_err(io::Error::other)?;
        let member = Membership::of(&record).ok_or_else(|| io::Error::other("it did not join by itself"))?;
        Ok(Link { store: self.store.root().to_owned(), member })
    }

    /// Builds a TLS acceptor that admits the same clients as an engine that rmachine configured.
    fn acceptor(&self) -> io::Result<TlsAcceptor> {
        let dir = self.store.machine(&self.name);
        let mut roots = RootCertStore::empty();
        let ca = CertificateDer::from_pem_file(dir.join("ca.pem")).map_err(io::Error::other)?;
        roots.add(ca).map_err(io::Error::other)?;
        let clients = tls::engine_clients_of(Arc::new(roots)).map_err(io::Error::other)?;
        let own =
            tls::identity(&dir.join("server.pem"), &dir.join("server-key.pem")).map_err(io::Error::other)?;
        Ok(Arc::new(tls::server(Some(clients)).with_cert_resolver(own)).into())
    }
}
