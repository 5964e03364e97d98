//! Starts one machine and everything that belongs to it, in this order: switch, settings, driver, shares, certificate,
//! socket, ports. Every command that starts a machine uses this module.

use std::time::Duration;

use machine_cluster::{cluster, expired_workers, firewall, keys, kubernetes, roster, switch};
use machine_control::context::Context;
use machine_control::engine::wait_for_answer;
use machine_control::failure::{self, Failure};
use machine_control::keys::renew_client_copy;
use machine_control::machine::Machine;
use machine_control::{address, certificate};
use machine_core::driver::{Event, Observer};
use machine_workstation::{autostart, directories, ports, settings, socket};

/// Starts a machine and returns when its engine answers over TLS.
pub(crate) fn bring_up(
    context: &Context,
    machine: &mut Machine,
    observer: &dyn Observer,
    limit: Duration,
) -> Result<(), Failure> {
    bring_up_with(context, machine, observer, limit, |_| Ok(()))
}

/// Starts a machine as [`bring_up`] does, and runs `meanwhile` while it boots, for something that the boot waits for.
pub(crate) fn bring_up_with(
    context: &Context,
    machine: &mut Machine,
    observer: &dyn Observer,
    limit: Duration,
    meanwhile: impl FnOnce(&Machine) -> Result<(), Failure>,
) -> Result<(), Failure> {
    tie_to_login(machine);
    switch::ensure_for(context, machine)?;
    refresh_settings(context, machine, observer)?;
    failure::warn(machine_cluster::member::remove_keys_from_boot_config(machine));
    ports::adopt_hypervisors();
    let before = machine.record.driver.clone();
    machine.drive(context, observer, limit, |driver, session| driver.start(session))?;
    directories::ensure_all(context, machine, observer)?;
    meanwhile(machine)?;
    machine.drive(context, observer, limit, |driver, session| driver.wait_ready(session))?;
    if machine.record.is_complete() && machine.record.driver != before {
        // A provider may have given it another address.
        roster::request(context, machine, roster::Change::Entry)?;
    }
    directories::report_missing(machine, observer);
    renew_client_copy(context, &machine.place.dir);
    if certificate::lacks_names(machine) {
        // The machine's address was not known when its first certificate was issued.
        report_step(observer, "giving it a certificate for its address");
        // If the machine has moved and no provider reports its address, its own fleetd renews the member certificate,
        // and there is no need to force a renewal here.
        let is_followed = address::stored(machine).is_some() && address::has_moved(machine);
        keys::renew(context, machine, !is_followed)?;
        if machine.record.is_complete() {
            firewall::update_around(context, machine);
        }
    }
    // Renew before waiting for the engine, because no client accepts an engine whose certificate has expired.
    if certificate::is_due(machine) {
        report_step(observer, "renewing its certificate");
        keys::renew(context, machine, false)?;
    }
    wait_for_answer(context, machine, limit)?;
    expired_workers::renew(context, machine);
    failure::warn(directories::inherited::review(context, machine, observer));
    failure::warn(socket::restart(context, machine));
    if let Err(failure) = ports::launch(context, machine) {
        observer.notice(Event::Warning(failure.message));
    }
    for warning in ports::await_review(machine) {
        observer.notice(Event::Warning(warning));
    }
    if let Some(cluster) = kubernetes::cluster_of(machine)
        && let Err(failure) = kubernetes::forwarder::ensure(context, cluster)
    {
        observer.notice(Event::Warning(failure.message));
    }
    Ok(())
}

/// Makes the processes of a local machine end when the user logs out, and not when the terminal closes.
pub(crate) fn tie_to_login(machine: &Machine) {
    if machine.kind.hypervisor().is_some() {
        autostart::session::enter();
    }
}

/// Writes the settings of this workstation that a local machine reads at its next boot.
pub(crate) fn refresh_settings(
    context: &Context,
    machine: &Machine,
    observer: &dyn Observer,
) -> Result<(), Failure> {
    let name = machine.record.host_options.cluster.as_ref();
    // A damaged record of its cluster must not keep the machine from starting.
    let cluster = name.and_then(|name| cluster::find(context, name).ok().flatten());
    settings::refresh(machine, cluster.map(|cluster| cluster.network), observer)
}

fn report_step(observer: &dyn Observer, text: &str) {
    observer.notice(Event::Step(text.to_owned()));
}
