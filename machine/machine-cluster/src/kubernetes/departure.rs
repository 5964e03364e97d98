//! Removes a machine from Kubernetes. When the fleet drains a machine, kubed cordons and drains its node. When the
//! machine is removed, kubed deletes the node. rmachine triggers these steps and waits for them.

use std::time::Duration;

use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::{Machine, READY_LIMIT};
use machine_control::progress::{Printer, Silent};
use machine_core::files;
use machine_kubernetes::{API_PORT, setup};

use super::{cluster_of, directory, forwarder, manager};
use crate::membership::Departure;

/// Does the same as [`Departure::drain`].
pub fn drain(context: &Context, departure: &Departure, force: bool) -> Result<(), Failure> {
    departure.drain(context, force)
}

/// Waits until the pods have left a drained machine, if it is a node.
pub(crate) fn wait_for_pods(context: &Context, machine: &Machine, limit: Duration) -> Result<(), Failure> {
    let Some(cluster) = cluster_of(machine) else { return Ok(()) };
    let name = &machine.record.name;
    let client = directory(context, cluster).client(forwarder::ensure(context, cluster)?)?;
    Printer::new(name).step("moving its pods to other nodes");
    Ok(setup::wait_until_drained(&client, &name.as_str().to_lowercase(), limit, context.cancel())?)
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
