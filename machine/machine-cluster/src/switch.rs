//! A cluster's Ethernet switch: a detached rmachine process that runs as long as machines are connected to it. Machines
//! outside clusters may share a switch too. For that switch, the cluster argument in this module is `None`.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use machine_control::context::Context;
use machine_control::failure::{Failure, chain};
use machine_control::machine::Machine;
use machine_control::tasks;
use machine_driver::{LocalNetwork, SHARED_SWITCH};
use machine_switch::{Network, Options, ServeError};
use machine_types::MachineName;
use machine_workstation::autostart;
use scaled_timeout::scaled;
use workstation_os::connect_in;

use crate::cluster;

const SOCKET: &str = "switch.sock";
const LEASES: &str = "leases";
const LOG: &str = "switch.log";
/// How long a switch without machines keeps running, so that a restarting machine can reconnect.
const IDLE: Duration = Duration::from_secs(60);
const START_LIMIT: Duration = Duration::from_secs(10);
/// How long to wait for an unused switch to exit after it was told to stop. The wait is limited because a boot server
/// may keep the switch running even without machines.
const END_LIMIT: Duration = Duration::from_millis(500);
/// The network of the shared switch. It is next to 10.66.0.0/16, which is divided among clusters.
const SHARED_NETWORK: std::net::Ipv4Addr = std::net::Ipv4Addr::new(10, 67, 0, 0);

/// Returns the socket of a cluster's switch, relative to the store.
pub fn socket(cluster: &MachineName) -> String {
    format!("clusters/{cluster}/{SOCKET}")
}

/// Starts the switch that a machine is attached to, unless it is already running.
pub fn ensure_for(context: &Context, machine: &Machine) -> Result<(), Failure> {
    if is_missing_for(context, machine) { ensure(context, machine.switch()) } else { Ok(()) }
}

/// Returns whether a machine is attached to a switch that does not run.
pub fn is_missing_for(context: &Context, machine: &Machine) -> bool {
    machine.local_network() == Some(LocalNetwork::Switch) && !listens(&dir(context, machine.switch()))
}

/// Starts the switch unless it is already running.
pub fn ensure(context: &Context, cluster: Option<&MachineName>) -> Result<(), Failure> {
    let owner = cluster.map_or("the shared network".to_owned(), |name| format!("cluster `{name}`"));
    let dir = dir(context, cluster);
    context.store.make_dir(&dir)?;
    let failed =
        |error: std::io::Error| Failure::because(format!("could not start the switch of {owner}"), &error);
    let start = Instant::now();
    let mut child = None;
    while !listens(&dir) {
        context.cancel().check()?;
        if start.elapsed() >= scaled(START_LIMIT) {
            let log = std::fs::read_to_string(dir.join(LOG)).unwrap_or_default();
            return Err(Failure::new(format!(
                "the switch of {owner} did not start within {} s: {}",
                scaled(START_LIMIT).as_secs(),
                log.trim()
            )));
        }
        if child.is_none() {
            let mut options = File::options();
            let log = options.create(true).append(true).mode(0o600).open(dir.join(LOG)).map_err(failed)?;
            autostart::session::enter();
            let program = std::env::current_exe().map_err(failed)?;
            let mut command = Command::new(program);
            command
                .arg("-s")
                .arg(context.store.root())
                .arg("network-switch")
                .args(cluster.map(MachineName::as_str));
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
            child = Some(command.spawn().map_err(failed)?);
        }
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// Stops the switches whose last machine was removed. If this function misses an unused switch, the switch exits by
/// itself after [`IDLE`].
pub fn end_unused(context: &Context) {
    let clusters = cluster::readable(context, |_| {});
    for cluster in clusters.iter().map(|it| Some(&it.name)).chain([None]) {
        let dir = dir(context, cluster);
        let is_attached = |name: &MachineName| {
            Machine::load(context, name)
                .is_ok_and(|it| it.local_network() == Some(LocalNetwork::Switch) && it.switch() == cluster)
        };
        if !dir.join(SOCKET).exists() || context.store.names().unwrap_or_default().iter().any(is_attached) {
            continue;
        }
        let start = Instant::now();
        let sent = connect_in(&dir, SOCKET)
            .and_then(|mut stream| stream.write_all(&machine_switch::DISMISS.to_be_bytes()));
        while sent.is_ok() && dir.join(SOCKET).exists() && start.elapsed() < END_LIMIT {
            thread::sleep(Duration::from_millis(5));
        }
    }
}

/// Returns whether the switch of a cluster is running. A QEMU whose switch has exited does not reconnect to a new
/// switch.
pub fn is_there(context: &Context, cluster: &MachineName) -> bool {
    listens(&dir(context, Some(cluster)))
}

/// Runs the switch until no machine is connected any more.
pub fn run(context: &Context, cluster: Option<&MachineName>) -> Result<ExitCode, Failure> {
    // Detach from the terminal, so that Ctrl-C there does not end this process. The call fails for a process group
    // leader, which means that a user started this command by hand.
    let _ = nix::unistd::setsid();
    let dir = dir(context, cluster);
    let base = match cluster {
        Some(name) => cluster::find(context, name)?.map_or(cluster::default_network(name), |it| it.network),
        None => {
            free_addresses(context, &dir);
            SHARED_NETWORK
        }
    };
    // Use relative paths, because a socket's full path may exceed the kernel's limit, and the store may move.
    std::env::set_current_dir(&dir)
        .map_err(|error| Failure::because(format!("could not enter {}", dir.display()), &error))?;
    let options = Options {
        socket: PathBuf::from(SOCKET),
        leases: PathBuf::from(LEASES),
        firmware: PathBuf::from(cluster::PXE),
        reserved: PathBuf::from(cluster::RESERVED),
        network: Network { base },
        idle: IDLE,
    };
    match tasks::runtime()?.block_on(machine_switch::serve(options)) {
        Ok(()) | Err(ServeError::Taken(_)) => Ok(ExitCode::SUCCESS),
        Err(error) => Err(Failure::new(chain(&error))),
    }
}

/// Drops the leases of machines that were removed; does nothing if any record cannot be read.
fn free_addresses(context: &Context, dir: &Path) -> Option<()> {
    let leases = std::fs::read_to_string(dir.join(LEASES)).ok()?;
    if listens(dir) {
        return None;
    }
    let mac = |name| Some(machine_core::cluster::mac(Machine::load(context, name).ok()?.place.id, 1));
    let names = context.store.names().ok()?;
    let macs: Vec<String> = names.iter().map(mac).collect::<Option<_>>()?;
    let kept: String =
        leases.split_inclusive('\n').filter(|line| macs.iter().any(|mac| line.starts_with(mac))).collect();
    let written = fleet_join::write_durably(&dir.join(LEASES), kept.as_bytes(), 0o600);
    written.inspect_err(|error| eprintln!("could not free the addresses of removed machines: {error}")).ok()
}

fn dir(context: &Context, cluster: Option<&MachineName>) -> PathBuf {
    context.store.root().join(cluster.map_or(SHARED_SWITCH.to_owned(), socket)).with_file_name("")
}

fn listens(dir: &Path) -> bool {
    connect_in(dir, SOCKET).is_ok()
}

/// Connects to a port of a cluster's switch, which is started if it does not run.
pub fn connect(context: &Context, cluster: &MachineName) -> Result<UnixStream, Failure> {
    ensure(context, Some(cluster))?;
    connect_in(&dir(context, Some(cluster)), SOCKET)
        .map_err(|error| Failure::because(format!("the switch of cluster `{cluster}` is gone"), &error))
}
