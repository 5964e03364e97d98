//! The swarm agent's operations on volumes, as defined by `engine_node_api::volumes`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use engine_core::Result;
use engine_core::record::Record;
use engine_data::volumes::Volume;
use engine_host::clock;
use engine_node_api::TASK_LABEL;
use engine_node_api::volumes::{Change, Holdings, TaskMount};
use tokio::time::{Instant, timeout, timeout_at};

use super::effects::detached;
use super::{BoxFuture, Daemon, blocking};

const SERVICE_LABEL: &str = "com.docker.swarm.service.id";
/// How long a change waits for containers that are being started, cleaned up or removed.
const BUSY_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a sweep has failed.
const SWEEP_RETRY: Duration = Duration::from_secs(3600);

impl Daemon {
    /// Lists the volumes that concern the cluster. Blocking.
    pub fn volume_holdings(&self) -> Result<Holdings> {
        let containers = self.containers.all();
        let mounts = Vec::from_iter(containers.iter().flat_map(|container| task_mounts(&container.record())));
        let mut holdings =
            self.volumes.holdings(&mounts.iter().map(|mount| mount.volume.as_str()).collect())?;
        holdings.task_mounts = mounts;
        Ok(holdings)
    }

    /// Returns a directory on the volumes' filesystem that can later be installed as a volume. Blocking.
    pub fn stage_volume(&self, staging: &str) -> Result<PathBuf> {
        self.volumes.stage(staging)
    }

    /// Performs one change. The change continues if the future is dropped.
    pub fn change_volume(self: &Arc<Self>, change: Change) -> BoxFuture<'static, Result<()>> {
        let daemon = self.clone();
        detached(async move {
            let name = change.volume().unwrap_or_default().to_owned();
            if let Change::Seed { image, path, labels, .. } = change {
                let volume =
                    Volume { name, labels: (!labels.is_empty()).then_some(labels), ..Volume::default() };
                return blocking(move || daemon.seed_volume(volume, &image, &path)).await;
            }
            let affected = match change {
                Change::Claim { .. } | Change::Reclaim { .. } => Vec::new(),
                _ => daemon.volumes.references(&name),
            };
            let containers = Vec::from_iter(affected.iter().filter_map(|id| daemon.containers.find(id).ok()));
            // A container cannot start while its lock is held.
            let mut locks = Vec::new();
            let mut stopped = BTreeSet::new();
            let deadline = Instant::now() + BUSY_TIMEOUT;
            for container in &containers {
                let Ok(lock) = timeout_at(deadline, container.lifecycle.lock()).await else { continue };
                if container.record().state.is_stopped() {
                    locks.push(lock);
                    stopped.insert(container.id.clone());
                }
            }
            let volumes = daemon.volumes.clone();
            let changed = blocking(move || volumes.change(&change, &stopped)).await;
            drop(locks);
            daemon.volumes_to_sweep.notify_one();
            let changed = changed?;
            if changed.was_removed {
                daemon.emit_volume("destroy", &name);
            }
            if changed.was_created {
                daemon.emit_volume("create", &name);
            }
            Ok(())
        })
    }

    /// Releases the volumes from the swarm that the machine has left. Blocking.
    pub(crate) fn lapse_volume_claims(&self) -> Result<()> {
        let lapsed = self.volumes.lapse_claims();
        self.volumes_to_sweep.notify_one();
        lapsed
    }

    /// Deletes discarded staging directories, and volumes that were set aside long enough ago. Runs until the process
    /// exits.
    pub(crate) fn sweep_volumes(self: Arc<Self>) {
        tokio::spawn(async move {
            loop {
                let volumes = self.volumes.clone();
                let next = blocking(move || Ok(volumes.sweep(clock::now())?)).await.unwrap_or_else(|error| {
                    tracing::warn!(%error, "could not delete old copies of volumes");
                    Some(SWEEP_RETRY)
                });
                // Sweep again after a change, or when the time is up.
                let _ = timeout(next.unwrap_or(Duration::MAX), self.volumes_to_sweep.notified()).await;
            }
        });
    }
}

/// Returns the volumes of a task's container, and nothing for any other container.
fn task_mounts(record: &Record) -> Vec<TaskMount> {
    let label = |key: &str| record.config.labels.as_ref()?.get(key);
    // A user's container has the label too if its image was committed from a task.
    if !label(TASK_LABEL).is_some_and(|task| record.name.ends_with(&format!(".{task}"))) {
        return Vec::new();
    }
    let mut mounts = Vec::new();
    for mounted in record.mounts.iter().filter(|mounted| mounted.is_volume()) {
        let mut mount = TaskMount::default();
        mount.volume.clone_from(&mounted.name);
        mount.target.clone_from(&mounted.target);
        mount.container.clone_from(&record.name);
        mount.service_id = label(SERVICE_LABEL).cloned().unwrap_or_default();
        mount.created = record.created;
        mount.started = record.state.started_at;
        mounts.push(mount);
    }
    mounts
}
