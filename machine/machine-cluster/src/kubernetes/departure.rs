//! Removes a machine from Kubernetes. When the fleet drains a machine, kubed cordons and drains its node. When the
//! machine is removed, kubed deletes the node. rmachine triggers these steps and waits for them.

use std::time::Duration;

use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::{Machine, READY_LIMIT};
use machine_control::progress::{Printer, Silent};
use machine_core::files;
use machine_kubernetes::{API_PORT, setup};
use machine_types::State;

use super::{cluster_of, directory, forwarder, installed, manager};
use crate::kv::Kv;
use crate::membership::Departure;

const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);
/// The timeout of a forced drain. It is enough for pods with the default grace period.
const FORCED_DRAIN_TIMEOUT: Duration = Duration::from_secs(45);
const STATE_TIMEOUT: Duration = Duration::from_secs(10);

/// Moves the pods off the running machines that are leaving. If some pods remain, the machines stay in the cluster,
/// unless `force` is set.
pub fn drain(context: &Context, departure: &Departure, force: bool) -> Result<(), Failure> {
    let cluster = departure.cluster();
    if !departure.has_others() || !matches!(installed(context, cluster), Ok(Some(_))) {
        return Ok(());
    }
    let runs = |machine: &Machine| machine.state(STATE_TIMEOUT).is_ok_and(|state| state == State::Running);
    let loaded = departure.machines().iter().filter_map(|name| Machine::load(context, name).ok());
    let machines: Vec<Machine> = loaded.filter(|it| cluster_of(it).is_some() && runs(it)).collect();
    if machines.is_empty() {
        return Ok(());
    }
    let kv = Kv::of(context, cluster)?;
    let move_pods = || -> Result<(), Failure> {
        let client = directory(context, cluster).client(forwarder::ensure(context, cluster)?)?;
        // Start draining all the machines before waiting for any, so that no pod moves to another departing machine.
        machines.iter().try_for_each(|machine| kv.drain_machine(machine.record.id))?;
        for name in machines.iter().map(|machine| &machine.record.name) {
            Printer::new(name).step("moving its pods to other nodes");
            let limit = if force { FORCED_DRAIN_TIMEOUT } else { DRAIN_TIMEOUT };
            setup::wait_until_drained(&client, &name.as_str().to_lowercase(), limit, context.cancel())?;
        }
        Ok(())
    };
    match move_pods() {
        Ok(()) => Ok(()),
        Err(failure) if force && !context.cancel().is_cancelled() => {
            eprintln!("warning: {}", failure.message);
            Ok(())
        }
        Err(failure) => {
            machines.iter().for_each(|machine| failure::warn(kv.undrain_machine(machine.record.id)));
            Err(failure.hint("the machines stay in the cluster; with `-f` they go although pods are left"))
        }
    }
}

/// Uninstalls Kubernetes from a machine that leaves its cluster but is not deleted. Also removes the port forward to
/// the machine's API server.
pub(crate) fn release(context: &Context, machine: &mut Machine) -> Result<(), Failure> {
    let marker = machine.place.dir.join(files::KUBERNETES);
    if !marker.exists() {
        return Ok(());
    }
    uninstall(machine);
    if let Some(forward) = machine.driver.forwards().into_iter().find(|it| it.guest_port == API_PORT) {
        failure::warn(machine.drive(context, &Silent, READY_LIMIT, |driver, session| {
            driver.remove_forward(session, &forward)
        }));
    }
    std::fs::remove_file(&marker)
        .map_err(|error| Failure::because(format!("could not remove {}", marker.display()), &error))
}

/// Uninstalls Kubernetes from a machine. Failures are printed as warnings.
pub fn uninstall(machine: &Machine) {
    if cluster_of(machine).is_some() && !manager(machine).is_ok_and(|it| setup::uninstall(&it).is_ok()) {
        let name = &machine.record.name;
        eprintln!(
            "warning: `{name}` still has Kubernetes and its keys: `sudo kubed remove` there deletes them"
        );
    }
}
