//! The companion of a running machine: keeps the ports of this workstation in step with what its containers publish.
//! It ends with the machine's QEMU. If it ends before, QEMU keeps what is open, and the next companion takes it over.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use machine_core::driver::{DriverError, Forward, MachineDir, Protocol};
use machine_core::files;
use machine_core::published::{MachinePort, Published, PublishedPorts};
use machine_driver::{PortTable, RunningMachine};
use machine_types::MachineName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::engine::{Change, Engine, follow};
use super::tunnel::{Login, Tunnel};
use super::watch::engine_starts;
use super::{ContainerPort, Request, SOCKET};
use crate::commands::ssh;
use crate::context::Context;
use crate::failure::{Failure, chain};
use crate::machine::Machine;

const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// For a command to say what it wants, and to take the answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// For an engine to report for the first time what is published.
const SETTLE: Duration = Duration::from_secs(3);
pub(super) const CLOSED: &str = "closed by `rmachine port rm` until the container starts again";

/// Words of the hidden command that is the companion.
#[derive(Debug, Args)]
pub(crate) struct Companion {
    /// Name of the machine
    name: MachineName,
}

/// Is the companion of a machine, unless it has one.
pub(crate) fn run(context: &Context, args: &Companion) -> Result<ExitCode, Failure> {
    // Away from the terminal: its Ctrl-C is not meant for us. A leader of a group cannot do this, but
    // then a user started us by hand.
    let _ = nix::unistd::setsid();
    let machine = Machine::load(context, &args.name)?;
    let dir = &machine.place.dir;
    // Relative names: a socket's path may be longer than the kernel takes, and the store may move.
    std::env::set_current_dir(dir)
        .map_err(|error| Failure::because(format!("could not enter {}", dir.display()), &error))?;
    let place = MachineDir { dir: ".".into(), ..machine.place.clone() };
    let claimed = machine.kind.hypervisor().map(|it| it.claim(&place, machine.record.driver.clone()));
    let Some(vm) = claimed.transpose()?.flatten() else { return Ok(ExitCode::SUCCESS) };
    let url = machine.driver.engine_url().unwrap_or_default();
    let mut companion = State {
        login: Arc::new(Login::new(ssh::target(&machine)?)),
        left: left_over(vm.as_ref(), &machine.driver.forwards())?,
        vm,
        engine: None,
        running: PublishedPorts::new(),
        is_known: false,
        starting: BTreeMap::new(),
        open: BTreeMap::new(),
        closed: BTreeSet::new(),
    };
    ssh::runtime()?.block_on(companion.serve(url))
}

/// What a former companion opened.
fn left_over(vm: &dyn RunningMachine, recorded: &[Forward]) -> Result<Vec<Forward>, DriverError> {
    let mut open = vm.ports()?.all()?;
    open.retain(|forward| !recorded.contains(forward));
    Ok(open)
}

struct State {
    vm: Box<dyn RunningMachine>,
    /// Numbers for ports whose own is taken.
    login: Arc<Login>,
    engine: Option<Engine>,
    /// What running containers publish.
    running: PublishedPorts,
    /// Whether the engine has reported that yet.
    is_known: bool,
    /// What containers that are just starting will publish, by their ids.
    starting: BTreeMap<String, PublishedPorts>,
    open: BTreeMap<MachinePort, Opened>,
    /// Closed by the user, for as long as they are published.
    closed: BTreeSet<MachinePort>,
    /// Opened by a former companion, until it is known what is still published.
    left: Vec<Forward>,
}

/// A published port on this workstation.
struct Opened {
    published: Published,
    way: Transport,
    /// Why it is not under its own number, or empty.
    note: String,
}

enum Transport {
    /// QEMU listens.
    Hypervisor(Forward),
    /// We listen.
    Ssh(Tunnel),
    /// The user opened one that does as well.
    Users(Forward),
    /// There is none.
    Closed,
}

impl State {
    async fn serve(&mut self, url: String) -> Result<ExitCode, Failure> {
        let failed = |error: io::Error| Failure::because("could not watch over ports", &error);
        let process = self.vm.as_fd().try_clone_to_owned().map_err(failed)?;
        let starts = engine_starts(process, Path::new(files::REPORT)).map_err(failed)?;
        match std::fs::remove_file(SOCKET) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(error)),
            _ => {}
        }
        let listener = UnixListener::bind(SOCKET).map_err(failed)?;
        let (sender, mut changes) = mpsc::channel(64);
        let follower = follow(url, Path::new("."), starts, sender);
        // Commands wait for an answer until there is something to say.
        let deadline = sleep(SETTLE);
        let mut is_settled = false;
        tokio::pin!(follower, deadline);
        loop {
            tokio::select! {
                () = &mut follower => return Ok(ExitCode::SUCCESS),
                () = &mut deadline, if !is_settled => is_settled = true,
                Some(change) = changes.recv() => {
                    is_settled = true;
                    self.take(change).await;
                    // Compose starts many at once.
                    while let Ok(change) = changes.try_recv() {
                        self.take(change).await;
                    }
                    self.update().await;
                }
                Ok((stream, _)) = listener.accept(), if is_settled => {
                    // The command may be gone; then the answer is not needed.
                    let _ = self.answer(stream).await;
                }
            }
        }
    }

    async fn answer(&mut self, mut stream: UnixStream) -> io::Result<()> {
        let mut words = Vec::new();
        timeout(REQUEST_TIMEOUT, stream.read_to_end(&mut words)).await??;
        let request: Request = serde_json::from_slice(&words)?;
        match request {
            Request::Known => {}
            Request::Look => self.refresh().await,
            Request::Open(port) => drop(self.closed.remove(&port)),
            Request::Close(port) => drop(self.closed.insert(port)),
        }
        if !matches!(request, Request::Known) {
            self.update().await;
        }
        let ports: Vec<ContainerPort> = self.open.iter().map(|(port, opened)| opened.shown(*port)).collect();
        timeout(REQUEST_TIMEOUT, stream.write_all(&serde_json::to_vec(&ports)?)).await?
    }

    async fn take(&mut self, change: Change) {
        match change {
            Change::Connected(engine) => {
                self.engine = Some(engine);
                self.starting.clear();
                self.refresh().await;
            }
            Change::Starting(id) => {
                let Some(engine) = &self.engine else { return };
                // It may be gone already.
                let ports = engine.requested(&id).await.unwrap_or_default();
                if !ports.is_empty() {
                    self.starting.insert(id, ports);
                }
            }
            Change::Other(id) => {
                self.starting.remove(&id);
                self.refresh().await;
            }
        }
    }

    /// Asks the engine what is published. While it does not answer, its containers run on.
    async fn refresh(&mut self) {
        let Some(engine) = &self.engine else { return };
        match engine.published().await {
            Ok(ports) => (self.running, self.is_known) = (ports, true),
            Err(error) => tracing::debug!(error = chain(&error), "the engine does not list its containers"),
        }
    }

    async fn update(&mut self) {
        if let Err(error) = self.reconcile().await {
            eprintln!("{}", chain(&error));
        }
    }

    /// Closes what is not published any more, and opens what is new.
    async fn reconcile(&mut self) -> Result<(), DriverError> {
        let mut wanted = self.running.clone();
        for (port, published) in self.starting.values().flatten() {
            wanted.entry(*port).or_insert_with(|| published.clone());
        }
        self.closed.retain(|port| wanted.contains_key(port));
        if wanted.is_empty() && self.open.is_empty() && self.left.is_empty() {
            return Ok(());
        }
        // QEMU answers within a millisecond. One that does not would carry no connection meanwhile either.
        let mut ports = self.vm.ports()?;
        let mut others = ports.all()?;
        self.left.retain(|forward| others.contains(forward));
        others.retain(|forward| !self.left.contains(forward));
        let mut before = std::mem::take(&mut self.open);
        for (port, opened) in std::mem::take(&mut before) {
            let own =
                others.iter().position(|it| matches!(&opened.way, Transport::Hypervisor(own) if own == it));
            let own = own.map(|at| others.swap_remove(at));
            let is_there = match &opened.way {
                Transport::Hypervisor(_) => own.is_some(),
                Transport::Ssh(_) => true,
                Transport::Users(forward) => others.contains(forward),
                Transport::Closed => false,
            };
            let published = wanted.get(&port).filter(|it| it.only_at == opened.published.only_at);
            match published.filter(|_| is_there && !self.closed.contains(&port)) {
                Some(published) => {
                    self.open.insert(port, Opened { published: published.clone(), ..opened });
                }
                None => {
                    if let Some(own) = own {
                        self.close(ports.as_mut(), own);
                    }
                    before.insert(port, Opened { way: Transport::Closed, ..opened });
                }
            }
        }
        for (port, published) in wanted {
            if self.open.contains_key(&port) {
                continue;
            }
            if self.closed.contains(&port) {
                self.open.insert(port, Opened { published, way: Transport::Closed, note: CLOSED.to_owned() });
                continue;
            }
            let (way, note) = match published.only_at {
                None => self.open_direct(ports.as_mut(), &others, port)?,
                Some(address) => self.open_tunnel(port, address).await,
            };
            let is_news = before.get(&port).is_none_or(|before| before.note != note);
            if is_news && !note.is_empty() {
                eprintln!("{}: {note}", published.container);
            }
            self.open.insert(port, Opened { published, way, note });
        }
        // What is left and not published any more is of no use.
        if self.is_known {
            for forward in std::mem::take(&mut self.left) {
                self.close(ports.as_mut(), forward);
            }
        }
        Ok(())
    }

    fn close(&mut self, ports: &mut dyn PortTable, forward: Forward) {
        if let Err(error) = ports.close(&forward) {
            eprintln!("{}", chain(&error));
            // The next change is another chance.
            self.left.push(forward);
        }
    }

    /// Has QEMU listen: under the same number, or one that is close, or any.
    fn open_direct(
        &mut self,
        ports: &mut dyn PortTable,
        others: &[Forward],
        port: MachinePort,
    ) -> Result<(Transport, String), DriverError> {
        let MachinePort { protocol, port: guest_port } = port;
        if let Some(at) = self.left.iter().position(|forward| port.is_behind(forward)) {
            let forward = self.left.swap_remove(at);
            let note = if forward.host_port == guest_port { String::new() } else { why_not(port) };
            return Ok((Transport::Hypervisor(forward), note));
        }
        if let Some(users) = others.iter().find(|forward| port.is_served_by(forward)) {
            return Ok((Transport::Users(users.clone()), String::new()));
        }
        let mut note = String::new();
        for host_port in port.numbers() {
            let forward = Forward { protocol, host_address: LOCALHOST, host_port, guest_port };
            if ports.open(&forward)? {
                return Ok((Transport::Hypervisor(forward), note));
            }
            if note.is_empty() {
                note = why_not(port);
                if let Some(users) = others.iter().find(|forward| port.is_behind(forward)) {
                    return Ok((Transport::Users(users.clone()), note));
                }
            }
        }
        Ok((Transport::Hypervisor(ports.open_anywhere(protocol, guest_port)?), note))
    }

    async fn open_tunnel(&self, port: MachinePort, address: IpAddr) -> (Transport, String) {
        if port.protocol == Protocol::Udp {
            let note =
                format!("it is published on {address} of the machine only, where UDP from here does not get");
            return (Transport::Closed, note);
        }
        let to = SocketAddr::new(address, port.port);
        let mut note = String::new();
        // With 0 the kernel chooses.
        for number in port.numbers().chain([0]) {
            match Tunnel::open(&self.login, number, to).await {
                Ok(tunnel) => return (Transport::Ssh(tunnel), note),
                Err(_) if note.is_empty() => note = why_not(port),
                Err(_) => {}
            }
        }
        (Transport::Closed, note)
    }
}

impl Opened {
    fn shown(&self, port: MachinePort) -> ContainerPort {
        let closed = SocketAddr::new(LOCALHOST, 0);
        let here = match &self.way {
            Transport::Hypervisor(forward) | Transport::Users(forward) => {
                SocketAddr::new(forward.host_address, forward.host_port)
            }
            Transport::Ssh(tunnel) => tunnel.here,
            Transport::Closed => closed,
        };
        ContainerPort {
            forward: Forward {
                protocol: port.protocol,
                host_address: here.ip(),
                host_port: here.port(),
                guest_port: port.port,
            },
            container: self.published.container.clone(),
            note: self.note.clone(),
            inner: self.published.only_at.is_some(),
        }
    }
}

/// Why a port does not have its own number here. QEMU does not say.
fn why_not(port: MachinePort) -> String {
    let own = (LOCALHOST, port.port);
    let tried = match port.protocol {
        Protocol::Tcp => std::net::TcpListener::bind(own).map(drop),
        Protocol::Udp => std::net::UdpSocket::bind(own).map(drop),
    };
    match tried {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            format!("only root may open port {} here", port.port)
        }
        Err(_) => format!("another program has port {} here", port.port),
        Ok(()) => format!("another program had port {} here", port.port),
    }
}
