//! Notices that a provider or a router has given a machine another address. `machine_cluster::moved` acts on that.

use std::net::Ipv4Addr;
use std::time::Duration;

use machine_driver::Scope;
use machine_driver_generic::GenericDriver;
use machine_pki::Certificate;
use machine_store::Store;

use crate::context::Context;
use crate::failure::Failure;
use crate::machine::Machine;

/// A marker file that exists in a machine's directory while another member answers at its address.
const DISPLACED: &str = "displaced";

/// Stores the addresses that a driver has learned, unless another command has locked the machine. In that case the next
/// command queries the addresses again.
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

/// Returns whether the machine's last known address is missing from the engine's certificate. Always returns false
/// unless a provider or a router chooses the address.
pub fn has_moved(machine: &Machine) -> bool {
    let read = |file: &str| std::fs::read_to_string(machine.place.dir.join(file)).unwrap_or_default();
    let lacks = |address| {
        Certificate::read(&read("server.pem"), &read("ca.pem")).is_ok_and(|cert| !cert.covers(&[address]))
    };
    can_move(machine) && machine.driver.address().is_some_and(lacks)
}

/// Returns whether the machine's address, which the engine's certificate names, can change because a provider or a
/// router assigns it.
pub fn can_move(machine: &Machine) -> bool {
    let is_remote = machine.kind.hypervisor().is_none() && machine.kind.info().scope == Scope::Machine;
    let is_adopted = stored(machine).is_some() && !machine.driver.has_own_engine();
    (is_remote || is_adopted) && machine.record.is_complete()
}

/// Returns a machine's address if the record is its only source, that is, if no provider, name server or switch knows
/// the address.
pub fn stored(machine: &Machine) -> Option<Ipv4Addr> {
    let is_stored = machine.kind.bare_metal().is_some()
        || machine.record.driver_name == GenericDriver::NAME
        || machine.capabilities().is_reached_at_cluster_address;
    if !is_stored {
        return None;
    }
    machine.driver.address()?.parse().ok().filter(|address: &Ipv4Addr| !address.is_loopback())
}

/// Replaces a [`stored`] address. The caller holds the machine's lock.
pub fn store(context: &Context, machine: &Machine, address: Ipv4Addr) -> Result<(), Failure> {
    let mut record = machine.record.clone();
    record.driver["IPAddress"] = address.to_string().into();
    context.store.save(&record)?;
    set_displaced(machine, false)
}

/// Returns whether another member was last seen at the machine's address. The machine then counts as stopped: the other
/// member's engine has a valid certificate for that address, so a Docker client could not tell the two apart.
pub fn is_displaced(machine: &Machine) -> bool {
    machine.record.host_options.cluster.is_some()
        && std::fs::read_to_string(machine.place.dir.join(DISPLACED))
            .is_ok_and(|at| Some(at) == machine.driver.address())
}

/// Stores the flag that [`is_displaced`] returns.
pub fn set_displaced(machine: &Machine, is_displaced: bool) -> Result<(), Failure> {
    let path = machine.place.dir.join(DISPLACED);
    if is_displaced {
        let address = machine.driver.address().unwrap_or_default();
        return Ok(machine_store::write_atomic(&path, address.as_bytes(), 0o600)?);
    }
    match std::fs::remove_file(&path) {
        Err(error) if path.exists() => {
            Err(Failure::because(format!("could not remove {}", path.display()), &error))
        }
        _ => Ok(()),
    }
}
