//! Gathers what [`super::forecast`] needs to say what a deployment does to volumes.

use std::collections::BTreeSet;

use compose_core::Deployment;
use machine_cluster::cluster;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::Machine;
use machine_types::MachineName;
use swarm_api::volumes::Volume;
use volume_health::Listing;

use super::forecast::{Change, Effect};
use super::observed::Observed;
use super::plan::Plan;
use super::swarm::Swarm;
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
    let listing = Volumes::of(swarm.context, swarm.cluster)?.list_if_supported()?.unwrap_or_default();
    check_copies(deployment, &listing)?;
    let records = Vec::from_iter(listing.volumes.into_iter().map(|status| status.volume));
    change.observe(&observed.services, &records);
    let mut existing = BTreeSet::new();
    if change.new_uses().next().is_some() {
        let machines = cluster::all_machines(swarm.context, swarm.cluster)?;
        let names: Vec<_> = machines.into_iter().map(|machine| machine.record.name).collect();
        existing = existing_volumes(swarm.context, &records, &names);
    }
    let mut effects = change.effects(&existing);
    effects.extend(change.namesakes(&existing));
    if prune {
        effects.extend(anonymous_of(&records, &plan.surplus));
    }
    Ok(effects)
}

/// Fails if the cluster cannot provide a replicated volume, or its new size.
fn check_copies(deployment: &Deployment, listing: &Listing) -> Result<(), Failure> {
    let specs = deployment.services.iter().map(|service| &service.spec["TaskTemplate"]["ContainerSpec"]);
    for mount in specs.filter_map(|container| container["Mounts"].as_array()).flatten() {
        let labels = serde_json::from_value(mount["VolumeOptions"]["Labels"].clone()).unwrap_or_default();
        // The check of the spec reports labels that are not valid.
        if let Ok(Some(size)) = replication_core::labels::size(&labels)
            && let Some(objection) =
                listing.objection_to_copies(mount["Source"].as_str().unwrap_or_default(), size)
        {
            return Err(Failure::new(objection).hint("nothing was changed"));
        }
    }
    Ok(())
}

/// Returns the records of a cluster's volumes. Managers of releases up to 0.5.0 have none.
pub(crate) fn records(context: &Context, cluster: &MachineName) -> Result<Vec<Volume>, Failure> {
    let listing = Volumes::of(context, cluster)?.list_if_supported()?.unwrap_or_default();
    Ok(listing.volumes.into_iter().map(|status| status.volume).collect())
}

/// Names the anonymous volumes that the removal of these services leaves behind. No spec mentions them.
pub(crate) fn anonymous_of(records: &[Volume], services: &[String]) -> Vec<Effect> {
    let effect = |volume: &Volume| {
        let service = services.iter().find(|service| volume.users.contains(*service))?.clone();
        Some(Effect::LeavesAnonymous { volume: volume.name.clone(), service })
    };
    records.iter().filter(|volume| volume.replica.is_some()).filter_map(effect).collect()
}

/// Returns the names of the recorded volumes, and of those on these machines.
pub(crate) fn existing_volumes(
    context: &Context,
    records: &[Volume],
    machines: &[MachineName],
) -> BTreeSet<String> {
    let mut existing: BTreeSet<_> = records.iter().map(|volume| volume.name.clone()).collect();
    for name in machines {
        let names =
            Machine::load(context, name).and_then(Manager::at).and_then(|engine| engine.volume_names());
        let names = names.map_err(|failure| failure.within(&format!("the volumes of `{name}` are unknown")));
        failure::warn(names.map(|names| existing.extend(names)));
    }
    existing
}
