//! Gathers what [`super::forecast`] needs to say what a deployment does to volumes.

use std::collections::BTreeSet;
use std::slice;

use compose_core::Deployment;
use machine_cluster::cluster;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::Machine;
use machine_types::MachineName;
use replication_core::labels::SIZE;
use swarm_api::volumes::{Volume, VolumeStatus};
use volume_health::Listing;

use super::forecast::{Change, Effect};
use super::observed::Observed;
use super::plan::Plan;
use super::swarm::Swarm;
use crate::manager::Manager;
use crate::volumes::{self, Volumes};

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
    let volumes = Volumes::of(swarm.context, swarm.cluster)?;
    let listing = volumes.list_if_supported()?.unwrap_or_default();
    check_copies(&volumes, &listing, &change)?;
    change.observe_copies(&listing.replicated);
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

/// Fails if the cluster cannot provide a replicated volume or its new size, or if a conversion could not succeed.
pub(crate) fn check_copies(volumes: &Volumes<'_>, listing: &Listing, change: &Change) -> Result<(), Failure> {
    for (name, size) in change.replicated_sizes() {
        if let Some(objection) = listing.objection_to_copies(name, size) {
            return Err(Failure::new(objection).hint("nothing was changed"));
        }
        let is_local = |it: &&VolumeStatus| it.volume.name == name && listing.copies_of(&it.volume).is_none();
        let Some(local) = listing.volumes.iter().find(is_local) else { continue };
        if let Some(used) = volumes.sizes(slice::from_ref(local))?.into_values().find(|used| *used > size) {
            let reason = format!(
                "volume {name} has {} of files, which do not fit into {}M",
                volumes::size(used),
                size >> 20
            );
            return Err(Failure::new(reason).hint(format!("raise its label {SIZE}; nothing was changed")));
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
