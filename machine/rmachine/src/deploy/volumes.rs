//! Gathers what [`super::forecast`] needs to say what a deployment does to volumes.

use std::collections::BTreeSet;

use compose_core::Deployment;
use machine_cluster::cluster;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::Machine;
use machine_types::MachineName;

use super::forecast::{self, Change, Effect};
use super::observed::Observed;
use super::plan::Plan;
use super::swarm::{Swarm, name_of};
use crate::manager::Manager;
use crate::volumes::Volumes;

pub(super) fn effects(
    swarm: &Swarm<'_>,
    deployment: &Deployment,
    observed: &Observed,
    plan: &Plan,
    prune: bool,
) -> Result<BTreeSet<Effect>, Failure> {
    let mut change = Change::default();
    change.deploy(deployment);
    let leaving = if prune { &mut change.replaced } else { &mut change.surplus };
    leaving.extend(plan.surplus.iter().cloned());
    for service in &observed.services {
        change.services.insert(name_of(service).to_owned());
        change.present.extend(forecast::uses(&service["Spec"]));
    }
    let mut existing = BTreeSet::new();
    if change.new_uses().next().is_some() {
        let machines = cluster::all_machines(swarm.context, swarm.cluster)?;
        let names: Vec<_> = machines.into_iter().map(|machine| machine.record.name).collect();
        existing = existing_volumes(swarm.context, swarm.cluster, &names)?;
    }
    let mut effects = change.effects(&existing);
    effects.extend(change.namesakes(&existing));
    if prune && !plan.surplus.is_empty() {
        effects.extend(anonymous_of(swarm.context, swarm.cluster, &plan.surplus)?);
    }
    Ok(effects)
}

/// Names the anonymous volumes that the removal of these services leaves behind. No spec mentions them.
pub(crate) fn anonymous_of(
    context: &Context,
    cluster: &MachineName,
    services: &[String],
) -> Result<Vec<Effect>, Failure> {
    let listing = Volumes::of(context, cluster)?.list_if_supported()?.unwrap_or_default();
    let anonymous = listing.volumes.into_iter().map(|status| status.volume).filter(|it| it.replica.is_some());
    let effect = |volume: swarm_api::volumes::Volume| {
        let service = services.iter().find(|service| volume.users.contains(*service))?.clone();
        Some(Effect::LeavesAnonymous { volume: volume.name, service })
    };
    Ok(anonymous.filter_map(effect).collect())
}

/// Returns the names of the volumes that the cluster knows, and of those on these machines.
pub(crate) fn existing_volumes(
    context: &Context,
    cluster: &MachineName,
    machines: &[MachineName],
) -> Result<BTreeSet<String>, Failure> {
    let listing = Volumes::of(context, cluster)?.list_if_supported()?.unwrap_or_default();
    let mut existing: BTreeSet<_> = listing.volumes.into_iter().map(|status| status.volume.name).collect();
    for name in machines {
        let names =
            Machine::load(context, name).and_then(Manager::at).and_then(|engine| engine.volume_names());
        let names = names.map_err(|failure| failure.within(&format!("the volumes of `{name}` are unknown")));
        failure::warn(names.map(|names| existing.extend(names)));
    }
    Ok(existing)
}
