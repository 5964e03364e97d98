//! The background process that forwards the port in a cluster's kubeconfig. It exits when the cluster is stopped or
//! removed.
//!
//! To start the forwarder, a command takes the forwarder's lock and opens the port. It passes both descriptors to the
//! new process as standard streams. The port is therefore already open when the command continues, and no second
//! forwarder can start in between.

use std::fs::{File, TryLockError};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::{AsFd as _, OwnedFd};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use machine_control::context::Context;
use machine_control::engine;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_kubernetes::forward::{self, Servers};
use machine_kubernetes::{API_PORT, Directory};
use machine_types::{MachineName, State};
use machine_workstation::autostart;
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;

use super::{control_plane, directory, require, update};
use crate::{cluster, moved};

const LOCK: &str = "forwarder.lock";
const LOG: &str = "forwarder.log";
/// The ports that a forwarder may use. They are below both the NodePort range and the kernel's ephemeral range.
const PORTS: std::ops::Range<u16> = 26_443..27_443;
const STATE_TIMEOUT: Duration = Duration::from_secs(2);
const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
const SEARCH_INTERVAL: Duration = Duration::from_secs(30);
const TICK: Duration = Duration::from_millis(250);

/// Starts the forwarder on its recorded port, unless it is already running, and returns its address.
pub fn ensure(context: &Context, name: &MachineName) -> Result<SocketAddr, Failure> {
    start(context, name, false)
}

/// Starts the forwarder as [`ensure`] does, but on another port if the recorded port is taken. The caller must then
/// write the kubeconfig.
pub(super) fn ensure_anywhere(context: &Context, name: &MachineName) -> Result<SocketAddr, Failure> {
    start(context, name, true)
}

fn start(context: &Context, name: &MachineName, may_move: bool) -> Result<SocketAddr, Failure> {
    let recorded = require(context, name)?.port;
    let directory = directory(context, name);
    let failed = |error: io::Error| {
        Failure::because(format!("could not open a port to the Kubernetes of `{name}`"), &error)
    };
    let lock = File::create(directory.path().join(LOCK)).map_err(failed)?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Ok(address(recorded)),
        Err(TryLockError::Error(error)) => return Err(failed(error)),
    }
    if !control_plane(context, name)?.iter().any(is_on) {
        return Err(Failure::new(format!("no machine of cluster `{name}` runs"))
            .hint(format!("start them with `rmachine cluster start --cluster {name}`")));
    }
    let listener = match (recorded != 0).then(|| TcpListener::bind(address(recorded))) {
        Some(Ok(listener)) => listener,
        Some(Err(error)) if !may_move => {
            return Err(failed(error)
                .hint(format!("`rmachine kubeconfig --cluster {name}` chooses another than {recorded}")));
        }
        _ => bind_anywhere(&directory).map_err(failed)?,
    };
    let bound = listener.local_addr().map_err(failed)?;
    if bound.port() != recorded {
        update(context, name, &|record| record.port = bound.port())?;
    }
    autostart::session::enter();
    let mut command = Command::new(std::env::current_exe().map_err(failed)?);
    command
        .arg("-s")
        .arg(context.store.root())
        .args(["kubernetes-forwarder", name.as_str()])
        .current_dir("/");
    command.stdin(OwnedFd::from(listener)).stdout(lock);
    command.stderr(File::create(directory.path().join(LOG)).map_err(failed)?).spawn().map_err(failed)?;
    Ok(bound)
}

fn address(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Binds a free port. Each cluster begins its search at a different port, so that it rarely takes the port of a stopped
/// cluster.
fn bind_anywhere(directory: &Directory) -> io::Result<TcpListener> {
    let hash = Sha256::digest(directory.path().as_os_str().as_encoded_bytes());
    let first = usize::from(u16::from_le_bytes([hash[0], hash[1]])) % PORTS.len();
    let mut ports = PORTS.cycle().skip(first).take(PORTS.len());
    ports
        .find_map(|port| TcpListener::bind(address(port)).ok())
        .ok_or_else(|| io::ErrorKind::AddrInUse.into())
}

/// Returns whether a machine counts as running. A remote machine always does, because its provider's API is too slow
/// and rate-limited to query.
fn is_on(machine: &Machine) -> bool {
    machine.kind.hypervisor().is_none() || !matches!(machine.state(STATE_TIMEOUT), Ok(State::Stopped))
}

/// Runs the forwarder on the listening socket that it gets as standard input.
pub fn run(context: &Context, name: &MachineName) -> Result<ExitCode, Failure> {
    // Detach from the terminal, so that Ctrl-C there does not end this process.
    let _ = nix::unistd::setsid();
    connection_limit::raise_descriptor_limit();
    let failed = |error: io::Error| Failure::because("could not serve the port on standard input", &error);
    let listener = TcpListener::from(io::stdin().as_fd().try_clone_to_owned().map_err(failed)?);
    let port = listener.local_addr().map_err(failed)?.port();
    let Some(first) = servers(context, name, port, &Vec::new()) else { return Ok(ExitCode::SUCCESS) };
    let (sender, receiver) = watch::channel(first);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().map_err(failed)?;
    let serving = runtime.spawn(forward::serve(listener, receiver));
    let mut next_search = Instant::now();
    let mut refreshed = Instant::now();
    while directory(context, name).exists() && !serving.is_finished() {
        if Instant::now() >= next_search {
            let machines = control_plane(context, name).unwrap_or_default();
            moved::find(context, &Vec::from_iter(machines.into_iter().map(|machine| machine.record.name)));
            next_search = Instant::now() + SEARCH_INTERVAL;
        }
        if refreshed.elapsed() >= REFRESH_INTERVAL {
            let known = sender.borrow().clone();
            let Some(new) = servers(context, name, port, &known) else { break };
            sender.send_replace(new);
            refreshed = Instant::now();
        }
        std::thread::sleep(TICK);
    }
    drop(sender);
    runtime.block_on(serving).map_err(io::Error::other).and_then(|served| served).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the current API servers, reusing the clients of those that are already in `known`. Returns `None` when the
/// forwarder on `port` is no longer needed.
fn servers(context: &Context, name: &MachineName, port: u16, known: &Servers) -> Option<Servers> {
    let directory = directory(context, name);
    directory.record().ok()?.filter(|record| record.port == port)?;
    let machines: Vec<Machine> = control_plane(context, name).ok()?.into_iter().filter(is_on).collect();
    let server = |machine: &Machine| {
        let endpoint = cluster::endpoint(machine, API_PORT)?;
        let resolve = || engine::socket_address(endpoint.rsplit_once(':')?.0, API_PORT).ok();
        let address = endpoint.parse().ok().or_else(resolve)?;
        let kept = known.iter().find(|(other, _)| *other == address).cloned();
        kept.or_else(|| Some((address, directory.client(address).ok()?)))
    };
    (!machines.is_empty()).then(|| machines.iter().filter_map(server).collect())
}
