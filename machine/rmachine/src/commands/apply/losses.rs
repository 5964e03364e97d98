//! Says which data the steps of a plan destroy, before the user confirms them.

use apply_core::Step;
use machine_cluster::kubernetes;
use machine_control::context::Context;
use machine_control::joined::provider;
use machine_control::machine::Machine;
use machine_driver::Scope;

use crate::manager::Manager;

/// Describes the data that a step destroys, or returns `None` if the step removes no volume.
pub(super) fn of(context: &Context, step: &Step) -> Option<String> {
    let (Step::Remove { name, .. } | Step::Reinstall { name, .. }) = step else { return None };
    let machine = Machine::load(context, name).ok()?;
    let is_node = kubernetes::cluster_of(&machine).is_some();
    let mut volumes = Manager::at(machine)
        .and_then(|engine| engine.local_volumes())
        .unwrap_or_else(|_| vec!["unknown, since its engine does not answer".to_owned()]);
    volumes.sort();
    if is_node {
        volumes.push("any local volumes of Kubernetes".to_owned());
    }
    if volumes.is_empty() {
        return None;
    }
    let host_stays = Machine::load(context, name)
        .and_then(provider::view)
        .is_ok_and(|it| it.kind.info().scope == Scope::Daemons || it.kind.bare_metal().is_some());
    let is_kept = host_stays && matches!(step, Step::Remove { keys, .. } if keys.is_empty());
    let fate = if is_kept { "stays on its disk, outside the cluster" } else { "is destroyed" };
    Some(format!("the data in these volumes of {name} {fate}: {}", volumes.join(", ")))
}
