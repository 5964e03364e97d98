//! Checks the ports that a container publishes against this workstation. The companion would move one that is taken,
//! and `localhost` would lead to the other program; so the start fails, as it does with dockerd.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU16;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hostos_api::workstation::TAKEN_PORTS_PATH;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh::run_as_root;
use machine_core::driver::Forward;
use machine_core::published::{Binding, Bindings, MachinePort, bindings_of_request};
use serde_json::Value;
use tokio::time::timeout;

use super::advice::Advice;
use super::pool::Connection;
use super::server::Server;
use crate::ports::{self, Request, is_moved, probe};

const ENGINE_LIMIT: Duration = Duration::from_secs(120);
/// They must fit into a command line.
const MAX_TAKEN_PORTS: usize = 4096;

/// Before a container starts. The inner error is the message for the client.
pub(super) async fn check(
    server: &Arc<Server>,
    engine: &mut Connection,
    container: &str,
) -> io::Result<Result<Advice, String>> {
    // An unknown container has no ports here, and the engine reports it.
    let described = call(engine, &format!("GET /containers/{container}/json")).await?;
    if leaves_a_choice(&described["HostConfig"]) {
        let server = server.clone();
        if let Err(failure) = tokio::task::spawn_blocking(move || send_taken_ports(&server)).await? {
            // The companion then moves a port that is taken, and `status` says so.
            eprintln!("{}", failure.message);
        }
    }
    let bindings = bindings_of_request(&described);
    if bindings.is_empty() || described["State"]["Running"] == true {
        return Ok(Ok(Advice::default()));
    }
    let hint = bindings.keys().find_map(|binding| address_hint(server, *binding));
    let server = server.clone();
    let Some((port, address)) = tokio::task::spawn_blocking(move || conflict(&server, &bindings)).await?
    else {
        return Ok(Ok(Advice { hint, ..Advice::default() }));
    };
    // As the engine does after a failed start. `docker run --rm` waits for it.
    if described["HostConfig"]["AutoRemove"] == true {
        call(engine, &format!("DELETE /containers/{container}?v=1")).await?;
    }
    Ok(Err(format!(
        "failed to bind host port {address}/{}: address already in use on the workstation; \
         stop the program or machine that has it (`ss -lntup` names it), or publish another port",
        port.protocol
    )))
}

/// Whether the engine chooses the number of a port.
fn leaves_a_choice(host_config: &Value) -> bool {
    let by_port = host_config["PortBindings"].as_object().into_iter().flatten();
    let mut bindings = by_port.filter_map(|(_, bindings)| bindings.as_array()).flatten();
    let is_fixed = |number: &str| number.parse::<NonZeroU16>().is_ok();
    host_config["PublishAllPorts"] == true
        || bindings.any(|binding| !binding["HostPort"].as_str().is_some_and(is_fixed))
}

/// Tells the engine which numbers not to choose. A second machine or a local Docker begins with the same ones.
fn send_taken_ports(server: &Server) -> Result<(), Failure> {
    /// The commands share a temporary file.
    static SENDING: Mutex<()> = Mutex::new(());
    let Some(machine) = forwarding(server) else { return Ok(()) };
    let _alone = SENDING.lock();
    let mut taken = BTreeSet::from_iter(workstation_os::listening_ports());
    for own in ports::known(&machine).iter().filter(|port| !is_moved(&port.forward)) {
        taken.remove(&own.forward.host_port);
    }
    let json = Value::from_iter(taken.into_iter().take(MAX_TAKEN_PORTS));
    let path = TAKEN_PORTS_PATH;
    run_as_root(&machine, &format!("echo '{json}' > {path}.new && mv {path}.new {path}"))
}

/// Warnings for the ports of a new container that this user may not open.
pub(super) fn moves(server: &Server, request: &Value) -> Vec<String> {
    let bindings = bindings_of_request(request);
    let warning = |binding @ (port, _): Binding| {
        let other = port.numbers().nth(1)?;
        let address = refusal(binding, ErrorKind::PermissionDenied)?;
        forwarding(server)?;
        let moved = SocketAddr::new(address.ip(), other);
        let is_published = bindings.keys().any(|(own, _)| *own == MachinePort { port: other, ..port });
        let place = if !is_published && probe(port.protocol, moved).is_ok() {
            format!("at {moved}")
        } else {
            format!("under the number that `rmachine port ls {}` shows", server.name)
        };
        Some(format!("only root may open port {port} on the workstation, so it opens {place}"))
    };
    bindings.keys().copied().filter_map(warning).collect()
}

/// The first port that something other than this machine has.
fn conflict(server: &Server, bindings: &Bindings) -> Option<(MachinePort, SocketAddr)> {
    let taken = |binding: &Binding| Some((binding.0, refusal(*binding, ErrorKind::AddrInUse)?));
    bindings.keys().find_map(taken)?;
    let machine = forwarding(server)?;
    // This also closes the ports of containers that have just ended.
    let published = ports::call_companion(&server.context, &machine, Request::Look).ok()?;
    let mut own = machine.driver.forwards();
    own.retain(|forward| !is_moved(forward));
    // If another container of the machine has the port, the engine says so. One that was moved there gives way.
    own.extend(published.into_iter().map(|port| port.forward));
    let is_own = |port: MachinePort| {
        own.iter().any(|it: &Forward| (it.protocol, it.host_port) == (port.protocol, port.port))
    };
    bindings.keys().filter(|(port, _)| !is_own(*port)).find_map(taken)
}

/// Of the addresses where the companion would listen, one that fails in this way.
fn refusal((port, only_at): Binding, kind: ErrorKind) -> Option<SocketAddr> {
    let addresses = match only_at.filter(IpAddr::is_loopback) {
        Some(address) => vec![address],
        None => vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
    };
    let mut addresses = addresses.into_iter().map(|address| SocketAddr::new(address, port.port));
    addresses.find(|address| probe(port.protocol, *address).is_err_and(|error| error.kind() == kind))
}

/// Only the user opens a port to other computers, never what an engine reports.
fn address_hint(server: &Server, (port, only_at): Binding) -> Option<(&'static str, String)> {
    let address = only_at.filter(|address| !address.is_loopback())?;
    probe(port.protocol, SocketAddr::new(address, 0)).ok()?;
    let hint = format!(
        "{address} is an address of the workstation, not of the machine: publish the port without it, \
         and run `rmachine port add {} {}:{port}`",
        server.name,
        SocketAddr::new(address, port.port)
    );
    Some(("assign requested address", hint))
}

/// The machine, if its published ports are opened here.
fn forwarding(server: &Server) -> Option<Machine> {
    Machine::load(&server.context, &server.name).ok().filter(Machine::forwards_published_ports)
}

async fn call(engine: &mut Connection, line: &str) -> io::Result<Value> {
    let request = format!("{line} HTTP/1.1\r\nHost: docker\r\n\r\n");
    let reply = timeout(ENGINE_LIMIT, engine.call(request.as_bytes())).await??;
    Ok(serde_json::from_slice(&reply.body).unwrap_or_default())
}
