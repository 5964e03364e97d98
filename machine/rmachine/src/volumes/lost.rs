//! Restores the volumes of machines that were removed as lost.
//!
//! A restore discards the writes since the backup, so it needs the user's consent. `rm` stores that consent in the
//! cluster before it removes the machine. If no machine suits the volume's services yet, or if `rm` is interrupted, the
//! next command that adds a machine finds the consent, on any workstation.

use std::time::Duration;

use machine_cluster::applied::Applied;
use machine_cluster::kv::eventually;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_types::MachineName;
use swarm_api::volumes::{Condition, RestoreRequest, Volume};

use super::{Volumes, now, watch};

/// The key prefix of the consents, by volume id. The value is the generation that may be given up.
const CONSENTS: &str = "/_rmachine/apply/restores/";
/// How long a new machine takes to become a node that can get volumes.
const NEW_MACHINE_DELAY: Duration = Duration::from_secs(20);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// Records that a volume may be restored once its machine is removed.
pub(super) fn consent(volumes: &Volumes<'_>, volume: &Volume) -> Result<(), Failure> {
    Applied::open(volumes.context, &volumes.cluster)?.set(
        CONSENTS,
        &volume.id,
        Some(volume.generation.to_string()),
    )
}

/// Restores the volumes that were waiting for a new machine. A failure is only a warning, since the machine is fine.
pub(crate) fn restore_on_new_machines(context: &Context, cluster: &MachineName) {
    failure::warn(restore_consented(context, cluster, NEW_MACHINE_DELAY));
}

/// Restores the volumes that have the user's consent, and whose machines are removed. If the managers find no machine
/// for a volume within `limit`, it is left for the next call.
pub(crate) fn restore_consented(
    context: &Context,
    cluster: &MachineName,
    limit: Duration,
) -> Result<(), Failure> {
    let consents = eventually(context, ANSWER_TIMEOUT, || Applied::open(context, cluster)?.list(CONSENTS))?;
    if consents.is_empty() {
        return Ok(());
    }
    let volumes = eventually(context, ANSWER_TIMEOUT, || Volumes::of(context, cluster))?;
    let mut failures = Vec::new();
    for (id, generation) in consents {
        let found = eventually(context, ANSWER_TIMEOUT, || volumes.find(&id))?;
        match found.filter(|status| status.volume.generation.to_string() == generation) {
            Some(status) if status.condition == Condition::MachineRemoved => {
                if let Err(failure) = restore(&volumes, &status.volume, limit) {
                    if context.cancel().is_cancelled() {
                        return Err(failure);
                    }
                    failures.push(failure);
                }
            }
            // The machine's removal is unfinished.
            Some(status) if status.condition != Condition::Available => {}
            _ => Applied::open(context, cluster)?.set(CONSENTS, &id, None)?,
        }
    }
    Failure::join(failures).map_or(Ok(()), Err)
}

fn restore(volumes: &Volumes<'_>, volume: &Volume, limit: Duration) -> Result<(), Failure> {
    let name = volume.title();
    let by_hand = volumes.command(&format!("restore {}", volumes.list()?.reference(volume)));
    let not_restored = |failure: Failure| {
        failure.within(&format!("volume {name} is not restored")).hint(format!("{by_hand} tries again"))
    };
    // The bucket may have a newer backup than the machine could still report.
    let newest = volumes.backups(&volume.id).map_err(not_restored)?.pop();
    let mut request = RestoreRequest::default();
    request.backup = newest.ok_or_else(|| not_restored(Failure::new("the bucket has no backup of it")))?;
    let started = match eventually(volumes.context, limit, || volumes.start_restore(&volume.id, &request)) {
        Ok(started) => started,
        Err(failure) => {
            volumes.context.cancel().check()?;
            eprintln!("note: volume {name} is not restored yet: {}", failure.message);
            eprintln!("hint: it is restored when you add a machine that suits it, or with {by_hand}");
            return Ok(());
        }
    };
    eprintln!("Restoring {name} from its backup of {} ago", volume_health::age(request.backup.time, now()));
    watch::transfer(volumes, &started)
        .map_err(|failure| failure.hint(format!("repeat it with {by_hand}")))?;
    Applied::open(volumes.context, &volumes.cluster)?.set(CONSENTS, &volume.id, None)
}
