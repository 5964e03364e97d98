//! Creating and removing volumes.

use engine_core::Result;
use engine_data::volumes::{Volume, Volumes};
use http::StatusCode;

use super::container::Container;
use super::events::attributes;
use super::{BoxFuture, Daemon, blocking};

impl Daemon {
    /// Returns the volume store, for reading.
    pub fn volume_store(&self) -> &Volumes {
        &self.volumes
    }

    /// Ids of the containers that mount a volume.
    pub fn users_of_volume(&self, name: &str) -> Vec<String> {
        self.volumes.references(name)
    }

    /// Whether neither a container nor a service refers to a volume.
    pub fn is_volume_unused(&self, name: &str) -> bool {
        self.volumes.references(name).is_empty() && self.volumes.services(name).is_empty()
    }

    /// Creates a volume unless its name exists. Returns the volume and whether it is new.
    pub fn create_volume(&self, wanted: Volume) -> Result<(Volume, bool)> {
        self.create_volume_for(wanted, None)
    }

    /// Creates or finds a volume, and reserves it for a container that is being created.
    pub(crate) fn create_volume_for(
        &self,
        wanted: Volume,
        container: Option<&str>,
    ) -> Result<(Volume, bool)> {
        let (volume, new) = self.volumes.create_for(wanted, container)?;
        if new {
            self.emit_volume("create", &volume.name);
        }
        Ok((volume, new))
    }

    /// Removes a volume that no container or service uses. With `force`, a missing volume is not an error.
    pub fn remove_volume<'a>(&'a self, name: &'a str, force: bool) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.finish_removals(|record| record.mounts.iter().any(|m| m.is_volume() && m.name == name))
                .await;
            let volumes = self.volumes.clone();
            let own = name.to_owned();
            match blocking(move || volumes.remove_unused(&own, &|_| true)).await {
                Err(error) if force && error.status == StatusCode::NOT_FOUND => Ok(()),
                removed => removed.inspect(|()| self.emit_volume("destroy", name)),
            }
        })
    }

    /// Removes the volumes that `wanted` selects and that no container or service uses. Returns their names and the
    /// bytes freed. Blocking.
    pub fn prune_volumes(&self, wanted: &dyn Fn(&Volume) -> bool) -> (Vec<String>, u64) {
        let mut gone = Vec::new();
        let mut freed = 0;
        for volume in self.volumes.list() {
            // This check only avoids measuring volumes that will be kept. `remove_unused` makes the final decision.
            if !wanted(&volume) || !self.is_volume_unused(&volume.name) {
                continue;
            }
            let size = self.volumes.size(&volume);
            if self.volumes.remove_unused(&volume.name, wanted).is_ok() {
                self.emit_volume("destroy", &volume.name);
                freed += size;
                gone.push(volume.name);
            }
        }
        self.emit_pruned("volume", freed);
        (gone, freed)
    }

    /// Drops a removed container's references to volumes. With `anonymous`, also deletes its anonymous volumes if no
    /// other container uses them. Blocking.
    pub(crate) fn release_volumes(&self, container: &Container, anonymous: bool) {
        let mounts = container.record().mounts.clone();
        for mount in mounts.iter().filter(|mount| mount.is_volume()) {
            self.volumes.remove_reference(&mount.name, &container.id);
            match self.volumes.remove_unused(&mount.name, &|_| anonymous && mount.anonymous) {
                Ok(()) => self.emit_volume("destroy", &mount.name),
                Err(error) if matches!(error.status, StatusCode::NOT_FOUND | StatusCode::CONFLICT) => {}
                Err(error) => tracing::warn!(volume = %mount.name, %error, "could not remove the volume"),
            }
        }
    }

    pub(crate) fn emit_volume(&self, action: &str, name: &str) {
        self.events.emit("volume", action, name, attributes([("driver", "local")]));
    }
}
