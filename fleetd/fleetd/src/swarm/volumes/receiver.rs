//! Follows the records of the volumes, and runs the present step of each transfer to this machine.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarm_api::volumes::{Phase, Transfer, Volume};
use tokio::task::{AbortHandle, JoinSet};

use super::Node;
use super::transfer::{Staging, Step};

const RETRY_DELAY: Duration = Duration::from_secs(5);

/// This machine's work on the transfer of one volume.
#[derive(Default)]
struct Job {
    transfer: String,
    step: Option<u64>,
    task: Option<AbortHandle>,
    staging: Staging,
}

impl Drop for Job {
    fn drop(&mut self) {
        self.task.iter().for_each(AbortHandle::abort);
    }
}

impl Node {
    /// Receives the volumes that are moved or restored to this machine. Never returns.
    pub(in crate::swarm) async fn receive_volumes(self: &Arc<Self>) {
        let store = self.machine_store();
        let mut replica = store.volumes();
        let mut jobs: BTreeMap<String, Job> = BTreeMap::new();
        let mut tasks = JoinSet::new();
        let mut has_old_reports = true;
        loop {
            tokio::select! {
                table = replica.next() => {
                    let incoming = table.volumes.values().filter_map(|volume| {
                        Some((volume, volume.transfer.as_ref().filter(|it| it.to == self.machine())?))
                    });
                    let mut ended = std::mem::take(&mut jobs);
                    for (volume, transfer) in incoming {
                        let job = ended.remove(&volume.id).filter(|job| job.transfer == transfer.id);
                        let mut job = job.unwrap_or_default();
                        self.follow_step(&mut job, volume, transfer, &mut tasks);
                        jobs.insert(volume.id.clone(), job);
                    }
                    has_old_reports |= !ended.is_empty();
                }
                Some(joined) = tasks.join_next() => {
                    if let Err(error) = joined && error.is_panic() {
                        tracing::error!(%error, "the transfer of a volume has stopped; cancel it, and start it again");
                    }
                }
                () = tokio::time::sleep(RETRY_DELAY), if has_old_reports => {}
            }
            if has_old_reports && replica.current().is_some() {
                match store.delete_transfer_reports(|volume| !jobs.contains_key(volume)).await {
                    Ok(()) => has_old_reports = false,
                    Err(error) => tracing::debug!(%error, "could not delete the reports of ended transfers"),
                }
            }
        }
    }

    /// Replaces a job's task if the transfer has a new step.
    fn follow_step(
        self: &Arc<Self>,
        job: &mut Job,
        volume: &Volume,
        transfer: &Transfer,
        tasks: &mut JoinSet<()>,
    ) {
        if job.step == Some(transfer.step) {
            return;
        }
        job.transfer.clone_from(&transfer.id);
        job.step = Some(transfer.step);
        job.task.take().iter().for_each(AbortHandle::abort);
        match transfer.phase {
            Phase::Copying | Phase::Finishing => {
                let step = Step::new(Arc::clone(self), volume.clone(), transfer.clone(), job.staging.clone());
                job.task = Some(tasks.spawn(step.run()));
            }
            Phase::Stopping => {}
            // No pass follows, so the list of the files is no longer needed.
            _ => job.staging = Staging::default(),
        }
    }
}
