//! Tells the user what has become of the volumes after a recovery or a restore of the cluster's store.

use machine_cluster::detached;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::Machine;
use machine_types::MachineName;
use swarm_api::volumes::Volume;
use volume_health::{Listing, ProblemKind};

use super::{Volumes, is_same_machine, now};

/// Returns a volume's machine if a recovery has taken that out of the cluster. Unlike a removed machine, it may return
/// with the data.
pub(crate) fn former_holder(context: &Context, cluster: &MachineName, volume: &Volume) -> Option<Machine> {
    let names = detached::machines(context, cluster).unwrap_or_default();
    let mut machines = names.iter().filter_map(|name| Machine::load(context, name).ok());
    machines.find(|machine| is_same_machine(&machine.capabilities().fleet_id, &volume.machine))
}

/// Says how to get a volume's data back from its [`former_holder`].
pub(crate) fn advice(cluster: &MachineName, holder: &Machine) -> String {
    let name = &holder.record.name;
    format!(
        "the former member `{name}` may have newer data than any backup: if it still starts, \
         `rmachine cluster join --cluster {cluster} {name}` brings that back"
    )
}

/// Returns the [`advice`] for each volume that a former member has.
pub(crate) fn on_former_members(context: &Context, cluster: &MachineName, listing: &Listing) -> Vec<String> {
    let describe = |volume: &Volume| {
        let holder = former_holder(context, cluster, volume)?;
        Some(format!("volume {}: {}", volume.title(), advice(cluster, &holder)))
    };
    listing.volumes.iter().filter_map(|status| describe(&status.volume)).collect()
}

/// Warns about each volume that the new store knows, but whose data no member has.
pub(crate) fn report(context: &Context, cluster: &MachineName) {
    let print = || -> Result<(), Failure> {
        let volumes = Volumes::of(context, cluster)?;
        if volumes.list_if_supported()?.is_none() {
            return Ok(());
        }
        let listing = volumes.list_after_restore()?;
        on_former_members(context, cluster, &listing).iter().for_each(|line| eprintln!("warning: {line}"));
        for status in &listing.volumes {
            let problems = listing.problems(status, cluster.as_str(), now());
            for problem in problems.iter().filter(|problem| problem.kind == ProblemKind::Lost) {
                eprintln!(
                    "warning: volume {}: {}: {}",
                    status.volume.title(),
                    problem.reason,
                    problem.remedy
                );
            }
        }
        Ok(())
    };
    failure::warn(print().map_err(|failure| failure.within("the volumes are not checked")));
}
