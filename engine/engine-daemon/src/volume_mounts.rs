//! Tracks the users of volume filesystems: running containers, and requests that copy files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use engine_core::lifecycle::Effect;
use engine_core::record::{Mounted, Record};
use engine_core::{Error, Result};
use engine_data::volumes::Volume;
use engine_host::random;
use tokio::sync::watch;

use super::Daemon;
use super::container::Container;

/// The interval between attempts to reach the file server of a container that should be running.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// A guard that keeps volume filesystems mounted. Dropping the guard is a blocking operation.
pub(super) struct Held<'a> {
    daemon: &'a Daemon,
    user: String,
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.daemon.volumes.release(&self.user);
    }
}

/// The containers that wait for a file server, by ID. A channel closes when its container is no longer waiting.
pub(super) type Waiting = BTreeMap<String, watch::Receiver<()>>;

impl Daemon {
    /// Mounts a container's volume filesystems, which stay mounted until [`Daemon::unmount_volumes`].
    pub(super) async fn mount_volumes(self: &Arc<Self>, record: &Record) -> Result<()> {
        let volumes = self.with_filesystem(&record.mounts);
        if volumes.is_empty() {
            return Ok(());
        }
        let daemon = self.clone();
        let id = record.id.clone();
        let mounted = tokio::task::spawn_blocking(move || daemon.acquire(&volumes, &id));
        mounted.await.map_err(|error| Error::from_error(&error))?
    }

    pub(super) async fn unmount_volumes(self: &Arc<Self>, id: &str) {
        if self.volumes.has_user(id) {
            let daemon = self.clone();
            let id = id.to_owned();
            // The task fails only if the engine is exiting. The next engine process then unmounts the volumes.
            let _ = tokio::task::spawn_blocking(move || daemon.volumes.release(&id)).await;
        }
    }

    /// Mounts volumes for a request. Blocking.
    pub(super) fn hold_volumes(&self, mounts: &[Mounted]) -> Result<Held<'_>> {
        let held = Held { daemon: self, user: random::id() };
        self.acquire(&self.with_filesystem(mounts), &held.user)?;
        Ok(held)
    }

    /// Registers the running containers as users of the mounted filesystems. Call it after the containers are taken
    /// over.
    pub(super) fn adopt_volumes(&self) {
        let mut users: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for container in self.containers.all().iter().filter(|container| container.program().is_some()) {
            for mount in container.record().mounts.iter().filter(|mount| mount.is_volume()) {
                users.entry(mount.name.clone()).or_default().insert(container.id.clone());
            }
        }
        self.volumes.adopt(users);
    }

    /// Restarts a container in the background if it needs a file server, or depends on a container that is waiting for
    /// one. The engine and the other containers then do not have to wait for that server. Returns whether the restart
    /// was moved to the background.
    pub(super) fn resume_later(self: &Arc<Self>, container: &Arc<Container>, waiting: &mut Waiting) -> bool {
        let record = container.record().clone();
        let mut remote = self.with_filesystem(&record.mounts);
        remote.retain(Volume::is_remote);
        let before: Vec<_> =
            self.needed_by(&record).iter().filter_map(|other| waiting.get(&other.id).cloned()).collect();
        if record.resume() != Some(Effect::Start) || (remote.is_empty() && before.is_empty()) {
            return false;
        }
        let (turn, receiver) = watch::channel(());
        waiting.insert(record.id.clone(), receiver);
        let daemon = self.clone();
        let container = container.clone();
        tokio::spawn(async move {
            for mut other in before {
                let _ = other.changed().await;
            }
            daemon.start_when_reachable(&container, remote).await;
            drop(turn);
        });
        true
    }

    /// Starts a container once its file servers are reachable. Gives up if a user starts or removes the container, or
    /// disables its restart policy.
    async fn start_when_reachable(self: &Arc<Self>, container: &Arc<Container>, volumes: Vec<Volume>) {
        let user = random::id();
        let started_at = container.record().state.started_at;
        let is_due = || {
            let record = container.record().clone();
            let is_untouched =
                record.state.started_at == started_at && record.resume() == Some(Effect::Start);
            is_untouched && !self.stopping() && self.containers.find(&container.id).is_ok()
        };
        while is_due() {
            let daemon = self.clone();
            let volumes = volumes.clone();
            let user = user.clone();
            let attempt = tokio::task::spawn_blocking(move || {
                let away = |volume: &Volume| {
                    let error =
                        daemon.volumes.acquire(volume, &user).err().filter(|error| error.is_transient())?;
                    Some(format!("waiting for volume {}: {error}", volume.name))
                };
                volumes.iter().find_map(away)
            });
            // Only transient errors are retried. Any other error is reported when the container starts.
            let Ok(Some(reason)) = attempt.await else { break };
            if is_due() && container.record().state.error != reason {
                tracing::warn!(container = %container.id, "{reason}");
                container.record().state.error = reason;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        if is_due() {
            self.perform_or_log(container, vec![Effect::Start]).await;
        }
        self.unmount_volumes(&user).await;
    }

    fn with_filesystem(&self, mounts: &[Mounted]) -> Vec<Volume> {
        let names = mounts.iter().filter(|mount| mount.is_volume()).map(|mount| &mount.name);
        names.filter_map(|name| self.volumes.get(name)).filter(Volume::has_filesystem).collect()
    }

    fn acquire(&self, volumes: &[Volume], user: &str) -> Result<()> {
        volumes.iter().try_for_each(|volume| {
            self.volumes.acquire(volume, user).map_err(|error| {
                let at = self.volumes.data_dir(&volume.name);
                Error::internal(format!(
                    "error while mounting volume '{}': failed to mount local volume: {error}",
                    at.display()
                ))
            })
        })
    }
}
