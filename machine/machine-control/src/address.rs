//! Notices that a provider has given a machine another address. `machine_cluster::moved` acts on that.

use std::time::Duration;

use machine_driver::Scope;
use machine_pki::Certificate;
use machine_store::Store;

use crate::machine::Machine;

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
pub fn has_moved(machine: &Machine) -> bool {
    let read = |file: &str| std::fs::read_to_string(machine.place.dir.join(file)).unwrap_or_default();
    let lacks = |address| {
        Certificate::read(&read("server.pem"), &read("ca.pem")).is_ok_and(|cert| !cert.covers(&[address]))
    };
    can_move(machine) && machine.driver.address().is_some_and(lacks)
}

/// Whether a provider chooses its address.
pub fn can_move(machine: &Machine) -> bool {
    machine.kind.hypervisor().is_none()
        && machine.kind.info().scope == Scope::Machine
        && machine.record.is_complete()
}
