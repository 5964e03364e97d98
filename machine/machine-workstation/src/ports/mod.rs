//! Makes containers' published ports available on this workstation, for as long as the containers run. Each machine has
//! a companion process for this, which watches the machine's engine and exits when the machine stops.
//!
//! This module is the interface for commands. The companion itself is in `companion`.

pub mod agent;
mod claims;
mod companion;
mod engine;
mod front;
pub mod lan;
mod listener;
mod services;
mod table;
pub(crate) mod taken;
mod tunnel;
mod watch;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

pub use companion::run;
pub(crate) use front::probe;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_core::driver::Forward;
use machine_core::files;
use machine_core::ports::{ENGINE_PORT, FLEET_PORT, KV_PORT, SSH_PORT};
use machine_core::published::MachinePort;
use machine_store::Store;
use machine_types::{MachineName, State};
use scaled_timeout::scaled;
use serde::{Deserialize, Serialize};
use table::CLOSED;
use workstation_os::connect_in;

use crate::{autostart, revival};

/// The ports of a machine that rmachine itself uses.
pub const OWN: [u16; 4] = [SSH_PORT, ENGINE_PORT, KV_PORT, FLEET_PORT];

/// The prefix of the note for a port that only root may open. Companions of earlier releases report that cause only
/// through this text.
pub const NEEDS_ROOT: &str = "only root may open port";

pub(crate) const SOCKET: &str = "ports.sock";
/// The time allowed from the start of a companion until it answers.
const START_LIMIT: Duration = Duration::from_secs(5);
/// The timeout for an essential response from the companion. Before it responds, the companion may have to query a busy
/// engine several times: first for the events that it is handling, and then for the command's request. The timeout must
/// cover all of these queries.
const ANSWER_LIMIT: Duration = engine::LIMIT.saturating_mul(6);
/// The timeout for the companion of another machine, whose ports are ignored if it does not answer.
const OTHER_MACHINE_LIMIT: Duration = Duration::from_secs(10);
/// The timeout for a response that only adds detail to a command's output.
const SHORT_TIMEOUT: Duration = Duration::from_millis(500);

/// How long to wait for the engine to stop the containers whose ports are taken.
const REVIEW_LIMIT: Duration = Duration::from_secs(90);

/// A request to a companion. Each answer lists all ports.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Request {
    /// Report the ports as they are currently known.
    Known,
    /// Query the engine and QEMU before reporting.
    Look,
    /// Open a port that was closed.
    Open(MachinePort),
    /// Close a port until its container is started again.
    Close(MachinePort),
}

/// A port that a container publishes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct ContainerPort {
    /// The port's forward. Its workstation port is 0 while the port is closed.
    #[serde(flatten)]
    pub forward: Forward,
    /// Name of the container.
    pub container: String,
    /// Why the port is closed or has another number, or empty.
    pub note: String,
    /// Whether the port is published on only one address of the machine, so that only the companion can reach it.
    pub inner: bool,
    /// Whether the port belongs to the routing mesh, so that every member answers the same on it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_of_mesh: bool,
}

impl ContainerPort {
    /// Creates a port that is published on all addresses of the machine.
    pub fn new(forward: Forward, container: String, note: String) -> Self {
        Self { forward, container, note, inner: false, is_of_mesh: false }
    }

    pub fn port(&self) -> MachinePort {
        MachinePort { protocol: self.forward.protocol, port: self.forward.guest_port }
    }

    /// Whether this is the same port of the routing mesh on another member, and has its own number on the workstation.
    fn stands_in_for(&self, other: &Self) -> bool {
        self.is_of_mesh && other.is_of_mesh && self.note.is_empty() && self.port() == other.port()
    }
}

/// Makes this process remain an ancestor of the QEMU processes that it starts, even though they daemonise. Raising the
/// backlog of QEMU's ports needs permission to trace QEMU, and some systems let a process trace only its descendants.
pub fn adopt_hypervisors() {
    // If this fails on such a system, the ssh and engine ports just keep QEMU's default backlog.
    let _ = workstation_os::adopt_descendants();
}

/// Returns the address of a forward on this workstation.
pub fn here(forward: &Forward) -> SocketAddr {
    SocketAddr::new(forward.host_address, forward.host_port)
}

/// Returns whether a forward's port number on the workstation differs from its number on the machine.
pub(crate) fn is_moved(forward: &Forward) -> bool {
    forward.host_port != forward.guest_port
}

/// Starts the companion of a machine that was just started.
pub fn launch(context: &Context, machine: &Machine) -> Result<(), Failure> {
    if !is_wanted(machine) {
        return Ok(());
    }
    let name = &machine.record.name;
    let failed = |error: io::Error| {
        Failure::because(format!("ports that containers on `{name}` publish are not opened here"), &error)
    };
    let mut options = File::options();
    let log = options.create(true).append(true).mode(0o600).open(machine.place.dir.join(files::PORTS_LOG));
    autostart::session::enter();
    let mut command = Command::new(std::env::current_exe().map_err(failed)?);
    command.arg("-s").arg(context.store.root()).args(["port-companion", name.as_str()]);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log.map_err(failed)?);
    command.spawn().map(drop).map_err(failed)
}

/// Waits until the engine has checked the containers that started with the machine. The engine stops a container if
/// another program uses one of its published ports. Call this function after [`launch`].
///
/// Returns a warning for each stopped container, and for each port that is known to have been moved because its number
/// was taken.
pub fn await_review(machine: &Machine) -> Vec<String> {
    let may_conflict = machine.forwards_published_ports() && machine.record.host_options.cluster.is_none();
    if !may_conflict || !machine.record.is_complete() {
        return Vec::new();
    }
    let url = machine.driver.engine_url().unwrap_or_default();
    let body =
        machine_control::engine::get(&url, &machine.place.dir, "/_node/workstation/review", REVIEW_LIMIT);
    // An engine of an earlier release has no review endpoint. Its conflicting ports get other numbers, which `status`
    // reports.
    let stopped: BTreeMap<String, String> =
        serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
    let stopped = stopped.iter().map(|(name, reason)| format!("container `{name}` does not run: {reason}"));
    let mut moved = known(machine);
    moved.retain(|port| !port.note.is_empty() && !port.note.starts_with(NEEDS_ROOT));
    stopped.chain(moved.iter().map(|port| warning(&machine.record.name, port))).collect()
}

/// Starts the companion of a running machine if it has none, as after a crash.
pub fn ensure(context: &Context, machine: &Machine) -> Result<(), Failure> {
    if is_wanted(machine) && connect_in(&machine.place.dir, SOCKET).is_err() {
        launch(context, machine)
    } else {
        Ok(())
    }
}

/// Sends a request to the machine's companion, which is started if necessary, and returns the published ports. Returns
/// no ports if the machine is stopped or needs no companion.
pub fn call_companion(
    context: &Context,
    machine: &Machine,
    request: Request,
) -> Result<Vec<ContainerPort>, Failure> {
    if !is_wanted(machine) || machine.state(START_LIMIT)? == State::Stopped {
        return Ok(Vec::new());
    }
    ensure(context, machine)?;
    let start = Instant::now();
    loop {
        match request_from(&machine.place.dir, request, scaled(ANSWER_LIMIT)) {
            Ok(ports) => return Ok(ports),
            Err(error) if start.elapsed() >= scaled(START_LIMIT) => {
                let name = &machine.record.name;
                let message = format!("the ports that containers on `{name}` publish are not known");
                return Err(
                    Failure::because(message, &error).hint(format!("see `rmachine logs --log ports {name}`"))
                );
            }
            Err(_) => context.cancel().check()?,
        }
        thread::sleep(Duration::from_millis(20));
    }
}

/// Returns a warning for each port of a machine that is closed on the workstation, or open under another number, and
/// one if a background process has died. Does not wait for the engine.
pub fn warnings(machine: &Machine) -> Vec<String> {
    let ports = known(machine);
    // A port that the user closed needs no warning.
    let mut unexpected = Vec::from_iter(ports.iter().filter(|it| !it.note.is_empty() && it.note != CLOSED));
    if !unexpected.is_empty() {
        let of_members = of_other_members(machine);
        unexpected.retain(|port| !of_members.iter().any(|other| other.stands_in_for(port)));
    }
    let warnings = unexpected.into_iter().map(|port| warning(&machine.record.name, port));
    warnings.chain(revival::warning(machine)).collect()
}

/// Returns the published ports of the other local machines in a machine's cluster.
fn of_other_members(machine: &Machine) -> Vec<ContainerPort> {
    let cluster = &machine.record.host_options.cluster;
    let (Some(_), Ok(store)) = (cluster, Store::at(&machine.place.store)) else { return Vec::new() };
    let is_member = |name: &MachineName| store.load(name).is_ok_and(|it| it.host_options.cluster == *cluster);
    let names = store.names().unwrap_or_default();
    let others = names.iter().filter(|name| **name != machine.record.name && is_member(name));
    others
        .flat_map(|name| {
            request_from(&store.machine(name), Request::Known, SHORT_TIMEOUT).unwrap_or_default()
        })
        .collect()
}

/// Returns the published ports as the companion knows them, without a wait.
pub fn known(machine: &Machine) -> Vec<ContainerPort> {
    if !is_wanted(machine) {
        return Vec::new();
    }
    request_from(&machine.place.dir, Request::Known, SHORT_TIMEOUT).unwrap_or_default()
}

/// Returns the forwards of the ports that the store's other machines publish. A stopped machine has none.
pub(crate) fn of_other_machines(context: &Context, machine: &MachineName) -> Vec<Forward> {
    let names = context.store.names().unwrap_or_default();
    let others = names.iter().filter(|name| *name != machine).map(|name| context.store.machine(name));
    let ports =
        others.flat_map(|dir| request_from(&dir, Request::Known, OTHER_MACHINE_LIMIT).unwrap_or_default());
    ports.map(|port| port.forward).collect()
}

fn warning(machine: &MachineName, port: &ContainerPort) -> String {
    let place = match port.forward.host_port {
        0 => "closed here".to_owned(),
        _ => format!("open at {}", here(&port.forward)),
    };
    format!("port {} of `{}` on `{machine}` is {place}: {}", port.port(), port.container, port.note)
}

fn is_wanted(machine: &Machine) -> bool {
    machine.kind.hypervisor().is_some()
}

fn request_from(dir: &Path, request: Request, limit: Duration) -> io::Result<Vec<ContainerPort>> {
    let mut stream = connect_in(dir, SOCKET)?;
    stream.set_read_timeout(Some(limit))?;
    stream.set_write_timeout(Some(limit))?;
    stream.write_all(&serde_json::to_vec(&request)?)?;
    stream.shutdown(Shutdown::Write)?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => {
            io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {limit:?}"))
        }
        _ => error,
    })?;
    Ok(serde_json::from_slice(&answer)?)
}
