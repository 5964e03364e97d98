//! Follows addresses that changed outside rmachine: a machine's, after its provider stopped and started it, and this
//! workstation's, which a cluster's firewall must admit.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use machine_core::ports::{ENGINE_PORT, FLEET_PORT};
use machine_driver::Scope;
use machine_pki::Certificate;
use machine_store::Store;
use machine_types::{MachineName, State};

use crate::commands::power::locked;
use crate::commands::{certs, each};
use crate::context::Context;
use crate::failure::Failure;
use crate::machine::Machine;
use crate::progress::Printer;
use crate::{cluster, firewall};

const STATE_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Stores the addresses that a driver has learned, unless a command works on the machine. The next one asks again.
pub(crate) fn remember(machine: &Machine) {
    let name = &machine.record.name;
    let saved = Store::at(&machine.place.store).and_then(|store| {
        let _lock = store.lock_machine(name, Duration::ZERO, &|| false)?;
        let mut record = store.load(name)?;
        if record != machine.record {
            return Ok(());
        }
        record.driver = machine.driver.data();
        store.save(&record)
    });
    if let Err(error) = saved {
        tracing::debug!(%error, machine = %name, "new address not stored");
    }
}

/// Whether the engine's certificate is for another address than the provider last reported.
pub(crate) fn has_moved(machine: &Machine) -> bool {
    let read = |file: &str| std::fs::read_to_string(machine.place.dir.join(file)).unwrap_or_default();
    let lacks = |address| {
        Certificate::read(&read("server.pem"), &read("ca.pem")).is_ok_and(|cert| !cert.covers(&[address]))
    };
    can_move(machine) && machine.driver.address().is_some_and(lacks)
}

fn can_move(machine: &Machine) -> bool {
    machine.kind.hypervisor().is_none()
        && machine.kind.info().scope == Scope::Machine
        && machine.record.is_complete()
}

/// Gives a running machine a certificate for its new address. The caller holds its lock.
pub(crate) fn certify(context: &Context, machine: &mut Machine) -> Result<(), Failure> {
    let address = machine.driver.address().unwrap_or_default();
    Printer::new(&machine.record.name)
        .step(&format!("giving it a certificate for its new address {address}"));
    machine.record.driver = machine.driver.data();
    context.store.save(&machine.record)?;
    firewall::update_around(context, machine);
    certs::renew(context, machine, true)
}

/// Renews the certificate of a machine whose state was just read, if it has moved.
pub(crate) fn follow(context: &Context, machine: &Machine) -> Result<(), Failure> {
    if !has_moved(machine) {
        return Ok(());
    }
    let (mut machine, _lock) = locked(context, &machine.record.name)?;
    // Another command may have been faster.
    if machine.state(STATE_TIMEOUT)? == State::Running && has_moved(&machine) {
        certify(context, &mut machine)?;
    }
    Ok(())
}

/// Makes a cluster's members reachable from here again. The caller holds no lock. Only warns.
pub(crate) fn follow_cluster(context: &Context, name: &MachineName) {
    let machines = cluster::machines(context, name).unwrap_or_default();
    let names: Vec<MachineName> = machines.into_iter().filter(can_move).map(|it| it.record.name).collect();
    let is_shut_out = AtomicBool::new(false);
    let followed = each(&names, |name| {
        let machine = Machine::load(context, name)?;
        let is_reached = connect(&machine, FLEET_PORT).is_ok() && !has_moved(&machine);
        if is_reached || !machine.state(STATE_TIMEOUT).is_ok_and(|state| state == State::Running) {
            return Ok(());
        }
        // A firewall drops packets, while a daemon that is down refuses them.
        if machine.driver.manages_firewall()
            && connect(&machine, ENGINE_PORT).is_ok()
            && connect(&machine, FLEET_PORT) == Err(ErrorKind::TimedOut)
        {
            is_shut_out.store(true, Ordering::Relaxed);
        }
        follow(context, &machine)
    });
    if let Err(failure) = followed {
        eprintln!("warning: {}", failure.message);
    }
    if is_shut_out.into_inner() {
        Printer::new(name).step("admitting this workstation's address in the members' firewalls");
        firewall::update(context, name);
    }
}

fn connect(machine: &Machine, port: u16) -> Result<(), ErrorKind> {
    let address =
        machine.driver.address().and_then(|address| address.parse().ok()).ok_or(ErrorKind::NotFound)?;
    TcpStream::connect_timeout(&SocketAddr::new(address, port), CONNECT_TIMEOUT)
        .map(drop)
        .map_err(|it| it.kind())
}
