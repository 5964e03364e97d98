//! The companion process of a running machine. It opens and closes ports on this workstation to match two sets of
//! ports: the ports that the machine's containers publish, and the ports added with `rmachine port add`. It follows the
//! engine's events, and relays connections itself only where QEMU cannot serve them.
//!
//! The companion exits with the machine's QEMU. If the companion exits first, the ports that QEMU itself listens on
//! stay open, and the next companion takes them over.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use machine_control::context::Context;
use machine_control::failure::{Failure, chain};
use machine_control::machine::Machine;
use machine_control::ssh;
use machine_core::driver::{Forward, MachineDir};
use machine_core::files;
use machine_core::published::{Bindings, bindings_of_list};
use machine_driver::{DriverKind, RunningMachine};
use machine_store::Store;
use machine_types::{MachineName, Record};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::claims::{self, Claim};
use super::engine::{Change, Engine, Published, follow};
use super::services::{self, ApiServer};
use super::table::{Table, has_free_number};
use super::tunnel::Login;
use super::watch::engine_starts;
use super::{OWN, Request, SOCKET, agent, lan, taken};

/// The time that a command has to send its request and read the response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the engine's first report of published ports.
const SETTLE: Duration = Duration::from_secs(3);
/// How often a member checks whether it can take a port of the routing mesh over from a member that has stopped. No
/// event reports that a port has become free.
const TAKEOVER_INTERVAL: Duration = Duration::from_secs(2);

/// Runs the companion of a machine, unless a companion is already running.
pub fn run(context: &Context, name: &MachineName) -> Result<ExitCode, Failure> {
    // Detach from the terminal, so that Ctrl-C there does not end this process. The call fails for a process group
    // leader, which means that a user started this command by hand.
    let _ = nix::unistd::setsid();
    let machine = Machine::load(context, name)?;
    let dir = &machine.place.dir;
    // Use relative paths, because a socket's full path may exceed the kernel's limit, and the store may move.
    std::env::set_current_dir(dir)
        .map_err(|error| Failure::because(format!("could not enter {}", dir.display()), &error))?;
    let place = MachineDir { dir: ".".into(), ..machine.place.clone() };
    let claimed = machine.kind.hypervisor().map(|it| it.claim(&place, machine.record.driver.clone()));
    let Some(vm) = claimed.transpose()?.flatten() else { return Ok(ExitCode::SUCCESS) };
    connection_limit::raise_descriptor_limit();
    let url = machine.forwards_published_ports().then(|| machine.driver.engine_url().unwrap_or_default());
    let target = ssh::target(&machine)?;
    let recorded = machine.driver.forwards();
    let mut companion = State {
        store: context.store.clone(),
        api_server: watch::Sender::new(None),
        services: Bindings::new(),
        table: Table::new(vm.ports()?.as_mut(), &recorded, Login::new(target.clone()))?,
        vm,
        kind: machine.kind,
        place,
        recorded,
        engine: None,
        running: url.is_none().then(Bindings::new),
        starting: BTreeMap::new(),
        listening: Bindings::new(),
        claims: BTreeMap::new(),
        answers: JoinSet::new(),
        name: name.clone(),
        is_member: false,
    };
    // A worker thread keeps relaying connections while this thread waits for QEMU.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    runtime
        .map_err(|error| Failure::because("could not start", &error))?
        .block_on(companion.serve(url, target))
}

struct State {
    vm: Box<dyn RunningMachine>,
    kind: &'static dyn DriverKind,
    place: MachineDir,
    /// The forwards in the machine's record.
    recorded: Vec<Forward>,
    engine: Option<Engine>,
    /// The ports that running containers publish, once the engine has reported them.
    running: Option<Bindings>,
    /// The ports that starting containers will publish, by container id.
    starting: BTreeMap<String, Bindings>,
    /// The ports that containers in the host's network listen on.
    listening: Bindings,
    /// The starting containers that are waiting to learn whether they may publish their ports, by claim number.
    claims: BTreeMap<u64, Value>,
    /// The task that is answering claims, if any.
    answers: JoinSet<()>,
    name: MachineName,
    /// Whether the machine is in a cluster. If so, a port that is in use is opened under another number, because
    /// members run the same units and so publish the same ports.
    is_member: bool,
    table: Table,
    store: Store,
    /// The machine's API server, if it runs Kubernetes.
    api_server: watch::Sender<Option<ApiServer>>,
    /// The ports that Kubernetes Services publish, if this machine is the one that forwards them to the workstation.
    services: Bindings,
}

impl State {
    /// Runs the companion's main loop. If `url` is `None`, the companion does not follow the engine's events.
    async fn serve(&mut self, url: Option<String>, target: machine_ssh::Target) -> Result<ExitCode, Failure> {
        let failed = |error: io::Error| Failure::because("could not watch over ports", &error);
        let process = self.vm.as_fd().try_clone_to_owned().map_err(failed)?;
        let mut starts = engine_starts(process, Path::new(files::REPORT)).map_err(failed)?;
        match std::fs::remove_file(SOCKET) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(error)),
            _ => {}
        }
        let listener = UnixListener::bind(SOCKET).map_err(failed)?;
        let (sender, mut changes) = mpsc::channel(64);
        let (check_agent, agent_checks) = mpsc::channel(1);
        let agent = agent::serve(target, starts.clone(), agent_checks);
        // Commands get no answer until the engine's first report has arrived or this deadline has passed.
        let deadline = sleep(SETTLE);
        let mut is_settled = url.is_none();
        let (ports, mut service_ports) = watch::channel(Bindings::new());
        let services = services::follow(url.is_some(), self.api_server.subscribe(), ports);
        let follower = async move {
            match url {
                Some(url) => follow(url, Path::new("."), starts, sender).await,
                None => while starts.changed().await.is_ok() {},
            }
        };
        let mut takeover = interval(TAKEOVER_INTERVAL);
        takeover.set_missed_tick_behavior(MissedTickBehavior::Delay);
        tokio::pin!(follower, agent, services, deadline);
        self.update().await;
        loop {
            tokio::select! {
                () = &mut follower => return Ok(ExitCode::SUCCESS),
                () = &mut agent => return Ok(ExitCode::SUCCESS),
                () = &mut services => return Ok(ExitCode::SUCCESS),
                Ok(()) = service_ports.changed() => {
                    self.services = service_ports.borrow().clone();
                    self.services.retain(|(port, only_at), _| only_at.is_some() || !OWN.contains(&port.port));
                    self.update().await;
                }
                _ = takeover.tick(), if self.table.displaced().next().is_some() => {
                    if self.table.displaced().any(has_free_number) {
                        self.update().await;
                    }
                }
                () = &mut deadline, if !is_settled => is_settled = true,
                Some(change) = changes.recv() => {
                    is_settled = true;
                    // Query the engine once for all queued changes, because Compose starts many containers at once.
                    let mut needs_refresh = self.take(change).await;
                    while let Ok(change) = changes.try_recv() {
                        needs_refresh |= self.take(change).await;
                    }
                    if needs_refresh {
                        self.refresh().await;
                    }
                    self.update().await;
                    self.answer_claims();
                }
                Some(_) = self.answers.join_next() => self.answer_claims(),
                Ok((stream, _)) = listener.accept(), if is_settled => {
                    // If a check is already pending, that check will see the change too.
                    let _ = check_agent.try_send(());
                    // Ignore errors: the command that sent the request may have exited, and then needs no answer.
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
            Request::Open(port) => drop(self.table.closed.remove(&port)),
            Request::Close(port) => drop(self.table.closed.insert(port)),
        }
        if !matches!(request, Request::Known) {
            self.update().await;
        }
        let ports = self.table.list();
        timeout(REQUEST_TIMEOUT, stream.write_all(&serde_json::to_vec(&ports)?)).await?
    }

    /// Records a change, and returns whether the published ports must be queried again.
    async fn take(&mut self, change: Change) -> bool {
        match change {
            Change::Connected(engine) => {
                self.engine = Some(engine);
                self.starting.clear();
                self.claims.clear();
                self.answers.abort_all();
                true
            }
            Change::Starting(id) => {
                let Some(engine) = &self.engine else { return false };
                // The container may be gone already.
                let ports = engine.requested(&id).await.unwrap_or_default();
                if !ports.is_empty() {
                    self.starting.insert(id, ports);
                }
                false
            }
            Change::Status(status) => {
                self.listening = bindings_of_list(&status.listeners);
                self.claims = status.claims;
                false
            }
            Change::Other(id) => {
                self.starting.remove(&id);
                true
            }
        }
    }

    fn answer_claims(&mut self) {
        // One batch at a time. The main loop calls again when the batch is answered.
        if !self.answers.is_empty() {
            return;
        }
        let claims = std::mem::take(&mut self.claims);
        let Some(engine) = &self.engine else { return };
        if claims.is_empty() {
            return;
        }
        let is_own = |port| self.table.holds(port, &self.recorded);
        let taken = taken::list(is_own);
        let check = |(number, container)| {
            let bindings = bindings_of_list(&Value::Array(vec![container]));
            let conflicts = if self.is_member {
                Vec::new()
            } else {
                taken::conflicts(&bindings, self.table.is_on_lan, is_own)
            };
            Claim { number, container: bindings.into_values().next().unwrap_or_default(), conflicts }
        };
        let claims: Vec<_> = claims.into_iter().map(check).collect();
        let names = self.store.names().unwrap_or_default();
        let others =
            names.iter().filter(|name| **name != self.name).map(|name| self.store.machine(name)).collect();
        self.answers.spawn(claims::answer(engine.clone(), claims, taken, others));
    }

    /// Queries the engine for the published ports. If the engine does not answer, its containers are assumed to be
    /// still running.
    async fn refresh(&mut self) {
        let Some(engine) = &self.engine else { return };
        match engine.published().await {
            Ok(Published { containers, mesh }) => {
                self.table.mesh = mesh.keys().map(|(port, _)| *port).collect();
                self.running = Some(containers.into_iter().chain(mesh).collect());
            }
            Err(error) => tracing::debug!(error = chain(&error), "the engine does not list its containers"),
        }
    }

    async fn update(&mut self) {
        // If the record cannot be read, keep the forwards that were last read from it.
        if let Some((recorded, cluster)) = self.read_record() {
            self.is_member = cluster.is_some();
            let server = cluster.and_then(|name| ApiServer::of(self.store.cluster(&name), &recorded));
            self.api_server.send_if_modified(|old| std::mem::replace(old, server) != *old);
            self.recorded = recorded;
        }
        self.table.is_on_lan = lan::is_on(&self.place.dir);
        let mut published = self.running.clone().unwrap_or_default();
        for (binding, container) in
            self.starting.values().flatten().chain(&self.services).chain(&self.listening)
        {
            published.entry(*binding).or_insert_with(|| container.clone());
        }
        let is_complete = self.running.is_some();
        if let Err(error) =
            self.table.reconcile(self.vm.as_ref(), &self.recorded, published, is_complete).await
        {
            eprintln!("{}", chain(&error));
        }
    }

    /// Reads the machine's forwards and its cluster.
    fn read_record(&self) -> Option<(Vec<Forward>, Option<MachineName>)> {
        let record: Record = serde_json::from_slice(&std::fs::read("config.json").ok()?).ok()?;
        Some((self.kind.load(&self.place, record.driver).ok()?.forwards(), record.host_options.cluster))
    }
}
