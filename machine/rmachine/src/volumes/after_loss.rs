//! Tells the user what has become of the volumes after a recovery or a restore of the cluster's store.

use std::time::Duration;

use machine_cluster::detached;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::Machine;
use machine_types::{MachineName, State};
use swarm_api::volumes::Volume;
use volume_health::{Listing, ProblemKind};

use super::{Volumes, is_same_machine, now};

const STATE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a volume's machine if a recovery has taken that out of the cluster. Unlike a removed machine, it may return
/// with the data.
fn former_holder(
    context: &Context,
    cluster: &MachineName,
    volume: &Volume,
) -> Result<Option<Machine>, Failure> {
    for name in detached::machines(context, cluster)? {
        let machine = Machine::load(context, &name)?;
        if is_same_machine(&machine.capabilities().fleet_id, &volume.machine) {
            return Ok(Some(machine));
        }
    }
    Ok(None)
}

/// Guards a command that gives up a volume's present data. Fails if a former member runs with that data, and warns if
/// there is one that does not run.
pub(crate) fn check_former_holder(volumes: &Volumes<'_>, volume: &Volume) -> Result<(), Failure> {
    let Some(holder) = former_holder(volumes.context, &volumes.cluster, volume)? else {
        return Ok(());
    };
    let advice = advice(&volumes.cluster, &holder);
    let title = volume.title();
    if !matches!(holder.state(STATE_TIMEOUT), Ok(State::Running)) {
        eprintln!("warning: volume {title}: {advice}");
        return Ok(());
    }
    let name = &holder.record.name;
    Err(Failure::new(format!("{title} is left as it is, because its machine `{name}` still runs"))
        .hint(format!("{advice}\nhint: to give up the data on `{name}`, first run `rmachine rm {name}`")))
}

/// Says how to get a volume's data back from its [`former_holder`].
fn advice(cluster: &MachineName, holder: &Machine) -> String {
    let name = &holder.record.name;
    format!(
        "the former member `{name}` may have newer data than any backup: if it still starts, \
         `rmachine cluster join --cluster {cluster} {name}` brings that back"
    )
}

/// Returns the [`advice`] for each volume that a former member has.
pub(crate) fn on_former_members(context: &Context, cluster: &MachineName, listing: &Listing) -> Vec<String> {
    let describe = |volume: &Volume| {
        let holder = former_holder(context, cluster, volume).unwrap_or_else(|failure| {
            failure::warn(Err(failure));
            None
        })?;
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
        // The cluster keeps a worker that this workstation does not list, and with it that worker's volumes.
        let listing = volumes.list_after_restore().or_else(|_| volumes.list())?;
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
