//! Requests backups of volumes, and waits for them.

use std::time::{Duration, Instant};

use machine_cluster::kv::eventually;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;
use swarm_api::Timestamp;
use swarm_api::volumes::{Condition, Origin, Volume, VolumeStatus};
use volume_health::Uploads;

use super::{Volumes, select, size};

const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// How long the managers may fail to answer while a backup runs.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);

/// Backs up all volumes, if the cluster uploads its volumes.
pub(crate) fn take_all(context: &Context, cluster: &MachineName, limit: Duration) -> Result<(), Failure> {
    let volumes = Volumes::of(context, cluster)?;
    let Some(listing) = volumes.list_if_supported()? else { return Ok(()) };
    if !matches!(listing.uploads, Uploads::On { .. }) {
        listing.advice(cluster.as_str()).iter().for_each(|advice| eprintln!("note: {advice}"));
        return Ok(());
    }
    let wanted = listing.volumes.iter().filter(|status| needs_backup(status));
    take(&volumes, &Vec::from_iter(wanted.map(|status| &status.volume)), limit)
}

/// A volume that no service uses causes no failure while its machine is away.
fn needs_backup(VolumeStatus { volume, condition, .. }: &VolumeStatus) -> bool {
    let has_data = volume.options.is_empty() && volume.origin == Origin::Marked;
    has_data && (*condition == Condition::Available || !volume.users.is_empty())
}

/// Backs up the `wanted` volumes. One volume's failure does not keep the others from being backed up.
pub(crate) fn take(volumes: &Volumes<'_>, wanted: &[&Volume], limit: Duration) -> Result<(), Failure> {
    let start = Instant::now();
    let requests: Vec<_> = wanted.iter().map(|volume| volumes.start_backup(&volume.id)).collect();
    let mut failures = Vec::new();
    for (volume, request) in wanted.iter().zip(requests) {
        let outcome = match request {
            Ok(requested) => wait(volumes, volume, requested, start, limit),
            Err(failure) => Err(failed(volume, failure)),
        };
        if volumes.context.cancel().is_cancelled() {
            return outcome.and(Ok(volumes.context.cancel().check()?));
        }
        failures.extend(outcome.err());
    }
    Failure::join(failures).map_or(Ok(()), Err)
}

fn wait(
    volumes: &Volumes<'_>,
    volume: &Volume,
    requested: Timestamp,
    start: Instant,
    limit: Duration,
) -> Result<(), Failure> {
    let name = volume.title();
    let unwatched = |failure: Failure| {
        failure
            .within(&format!("stopped waiting for the backup of {name}, which the cluster continues"))
            .hint(format!("{} shows when it has finished", volumes.command("ls")))
    };
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let status =
            eventually(volumes.context, ANSWER_TIMEOUT, || volumes.find(&volume.id)).map_err(unwatched)?;
        let status = status.ok_or_else(|| failed(volume, Failure::new("it was removed meanwhile")))?;
        if let Some(backup) = status.volume.last_backup.filter(|backup| backup.time >= requested) {
            eprintln!("Backed up {name} as of {}: {}", select::format_time(backup.time), size(backup.bytes));
            return Ok(());
        }
        if !status.backup_error.is_empty() {
            return Err(
                failed(volume, Failure::new(status.backup_error)).hint("its earlier backups are unchanged")
            );
        }
        if start.elapsed() >= limit {
            return Err(unwatched(Failure::new(format!("it has not ended after {} s", limit.as_secs()))));
        }
    }
}

fn failed(volume: &Volume, failure: Failure) -> Failure {
    failure.within(&format!("could not back up {}", volume.title()))
}
