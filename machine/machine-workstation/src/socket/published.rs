//! Checks that a container's published ports are free on this workstation. If a port is in use, the start fails as it
//! does with dockerd. Without this check the companion would choose a different port, and `localhost` would reach the
//! other program.
//!
//! The engine makes the same check for every start, except in a cluster or with an image of 0.4.0 or earlier. The
//! engine's check allows a port that another machine publishes.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hostos_api::workstation::TAKEN_PORTS_PATH;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh::run_as_root;
use machine_core::driver::{Forward, Protocol};
use machine_core::published::{Binding, Bindings, MachinePort, bindings_of_request};
use serde_json::Value;
use tokio::time::timeout;

use super::advice::Advice;
use super::pool::Connection;
use super::server::Server;
use crate::ports::{self, Request, is_moved, lan, probe, taken};

const ENGINE_LIMIT: Duration = Duration::from_secs(120);

/// Checks the published ports before a container starts. The inner error is the message for the client.
pub(super) async fn check(
    server: &Arc<Server>,
    engine: &mut Connection,
    container: &str,
) -> io::Result<Result<Advice, String>> {
    // An unknown container is treated as having no ports. The engine reports the error itself.
    let described = call(engine, &format!("GET /containers/{container}/json")).await?;
    if leaves_a_choice(&described["HostConfig"]) {
        let server = server.clone();
        if let Err(failure) = tokio::task::spawn_blocking(move || send_taken_ports(&server)).await? {
            // If the engine then picks a port that is taken, the companion uses another number, which `status` reports.
            eprintln!("{}", failure.message);
        }
    }
    let bindings = bindings_of_request(&described);
    let publishes = !bindings.is_empty() && described["HostConfig"]["NetworkMode"] != "host";
    if !publishes || described["State"]["Running"] == true {
        return Ok(Ok(Advice::default()));
    }
    let hint = bindings.keys().find_map(|binding| address_hint(server, *binding));
    let server = server.clone();
    let Some(conflict) = tokio::task::spawn_blocking(move || conflict(&server, &bindings, &[])).await? else {
        return Ok(Ok(Advice { hint, ..Advice::default() }));
    };
    // Remove the container, as the engine does after a failed start. `docker run --rm` waits for the removal.
    if described["HostConfig"]["AutoRemove"] == true {
        call(engine, &format!("DELETE /containers/{container}?v=1")).await?;
    }
    Ok(Err(conflict))
}

/// Returns whether a container's `HostConfig` leaves the number of any published port for the engine to choose.
fn leaves_a_choice(host_config: &Value) -> bool {
    let is_fixed = |number: &str| number.parse::<NonZeroU16>().is_ok();
    host_config["PublishAllPorts"] == true
        || port_bindings(host_config).any(|binding| !binding["HostPort"].as_str().is_some_and(is_fixed))
}

/// Tells the engine which port numbers are in use on the workstation, so that the engine does not choose them.
fn send_taken_ports(server: &Server) -> Result<(), Failure> {
    /// The lock that allows only one call of this function to send at a time, because all calls write the same
    /// temporary file.
    static SENDING: Mutex<()> = Mutex::new(());
    let Some(machine) = forwarding(server) else { return Ok(()) };
    let _alone = SENDING.lock();
    let own = ports::known(&machine);
    let json =
        Value::from(taken::list(|port| own.iter().any(|it| it.port() == port && !is_moved(&it.forward))));
    let path = TAKEN_PORTS_PATH;
    run_as_root(&machine, &format!("echo '{json}' > {path}.new && mv {path}.new {path}"))
}

/// Returns warnings about the ways in which a new container's ports behave differently than with a local Docker.
pub(super) fn warnings(server: &Server, request: &Value) -> Vec<String> {
    let name = &server.name;
    let is_local_only = |machine: &Machine| !lan::is_on(&machine.place.dir);
    let for_others = format!("for other computers, run `rmachine set {name} --lan-ports`");
    if request["HostConfig"]["NetworkMode"] == "host" {
        let numbers = format!("under another number if one is taken (see `rmachine port ls {name}`)");
        let inbound = match forwarding(server) {
            Some(machine) if is_local_only(&machine) => {
                format!("Its ports open on localhost, {numbers}; {for_others}")
            }
            Some(_) => format!("Its ports open on the workstation, {numbers}"),
            None => format!("Open its ports with `rmachine port add {name} PORT`"),
        };
        return vec![format!(
            "the host's network is that of the machine: the container finds the workstation's servers at \
             host.docker.internal, not at localhost, and gets no broadcasts from your LAN. {inbound}"
        )];
    }
    let mut warnings = moves(server, request);
    for (port, only_at) in bindings_of_request(request).into_keys() {
        if port.protocol == Protocol::Udp
            && let Some(address) = only_at.filter(IpAddr::is_loopback)
            && forwarding(server).is_some()
        {
            warnings.push(format!(
                "port {port} stays closed on the workstation, because UDP cannot reach {address} of the machine; \
                 publish it without an address, which opens it on localhost only unless `--lan-ports` is set"
            ));
        }
    }
    let is_for_all = |binding: &Value| binding["HostIp"] == "0.0.0.0";
    if port_bindings(&request["HostConfig"]).any(is_for_all)
        && forwarding(server).as_ref().is_some_and(is_local_only)
    {
        warnings.push(format!("a port on 0.0.0.0 opens on the workstation's localhost only; {for_others}"));
    }
    warnings
}

fn port_bindings(host_config: &Value) -> impl Iterator<Item = &Value> {
    let by_port = host_config["PortBindings"].as_object().into_iter().flatten();
    by_port.filter_map(|(_, bindings)| bindings.as_array()).flatten()
}

/// Returns a warning for each published port that only root may open on the workstation. The warning says where the
/// port opens instead.
fn moves(server: &Server, request: &Value) -> Vec<String> {
    let bindings = bindings_of_request(request);
    let warning = |binding @ (port, _): Binding| {
        let other = port.numbers().nth(1)?;
        let is_denied = |error: io::Error| error.kind() == ErrorKind::PermissionDenied;
        let address =
            taken::addresses(binding, false).find(|it| probe(port.protocol, *it).is_err_and(is_denied))?;
        forwarding(server)?;
        let moved = SocketAddr::new(address.ip(), other);
        let is_published = bindings.keys().any(|(own, _)| *own == MachinePort { port: other, ..port });
        let place = if !is_published && probe(port.protocol, moved).is_ok() {
            format!("at {moved}")
        } else {
            format!("under the number that `rmachine port ls {}` shows", server.name)
        };
        Some(format!(
            "only root may open port {port} on the workstation, so it opens {place}; to allow it, run \
             `sudo sysctl net.ipv4.ip_unprivileged_port_start={}`",
            port.port
        ))
    };
    bindings.keys().copied().filter_map(warning).collect()
}

/// Returns the error message for the first port in `bindings` that is in use on the workstation. Use by this machine,
/// or by one of the `tolerated` forwards, does not count.
pub(super) fn conflict(server: &Server, bindings: &Bindings, tolerated: &[Forward]) -> Option<String> {
    let machine = forwarding(server)?;
    let is_on_lan = lan::is_on(&machine.place.dir);
    taken::conflict(bindings, is_on_lan, |_| false)?;
    // This also closes the ports of containers that have just ended.
    let published = ports::call_companion(&server.context, &machine, Request::Look).ok()?;
    let mut own = machine.driver.forwards();
    own.retain(|forward| !is_moved(forward));
    // If another container on the machine publishes the port, the engine reports the conflict. A port that only uses
    // this number as a substitute releases it.
    own.extend(published.into_iter().map(|port| port.forward));
    own.extend_from_slice(tolerated);
    let is_own = |port: MachinePort| {
        own.iter().any(|it: &Forward| (it.protocol, it.host_port) == (port.protocol, port.port))
    };
    taken::conflict(bindings, is_on_lan, is_own)
}

/// Returns a hint if a port is published on an address that the workstation has but the machine lacks. We do not open
/// the port on that address. Exposing a port to other computers must be the user's decision, and never the result of an
/// engine's report.
fn address_hint(server: &Server, (port, only_at): Binding) -> Option<(&'static str, String)> {
    let address = only_at.filter(|address| !address.is_loopback())?;
    probe(port.protocol, SocketAddr::new(address, 0)).ok()?;
    let mut hint = format!(
        "{address} is an address of the workstation, not of the machine: publish the port without it"
    );
    if !lan::is_on(&server.context.store.machine(&server.name)) {
        hint += &format!(
            ", and run `rmachine port add {0} {1}:{port}`, or `rmachine set {0} --lan-ports` for all ports",
            server.name,
            SocketAddr::new(address, port.port)
        );
    }
    Some(("assign requested address", hint))
}

/// Returns the server's machine, if that machine's published ports are forwarded to this workstation.
pub(super) fn forwarding(server: &Server) -> Option<Machine> {
    Machine::load(&server.context, &server.name).ok().filter(Machine::forwards_published_ports)
}

pub(super) async fn call(engine: &mut Connection, line: &str) -> io::Result<Value> {
    let request = format!("{line} HTTP/1.1\r\nHost: docker\r\n\r\n");
    let reply = timeout(ENGINE_LIMIT, engine.call(request.as_bytes())).await??;
    Ok(serde_json::from_slice(&reply.body).unwrap_or_default())
}
