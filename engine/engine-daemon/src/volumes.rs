//! Creating and removing volumes.

use std::sync::Arc;

use engine_core::{Error, Result};
use engine_data::volumes::{Volume, VolumeError, Volumes};

use super::container::Container;
use super::events::attributes;
use super::{BoxFuture, Daemon};

impl Daemon {
    /// The volumes, for reading.
    pub fn volume_store(&self) -> &Volumes {
        &self.volumes
    }

    /// Ids of the containers that mount a volume.
    pub fn users_of_volume(&self, name: &str) -> Vec<String> {
        let uses =
            |c: &Arc<Container>| c.record().mounts.iter().any(|m| m.kind == "volume" && m.name == name);
        self.containers.all().into_iter().filter(uses).map(|c| c.id.clone()).collect()
    }

    /// Returns the volume of that name, and whether it is new.
    pub fn create_volume(&self, wanted: Volume) -> Result<(Volume, bool)> {
        let (volume, new) = self.volumes.create(wanted)?;
        if new {
            self.events.emit("volume", "create", &volume.name, attributes([("driver", "local")]));
        }
        Ok((volume, new))
    }

    /// Removes a volume that no container mounts. With `force`, a missing one is no error.
    pub fn remove_volume<'a>(&'a self, name: &'a str, force: bool) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.finish_removals(|record| record.mounts.iter().any(|m| m.kind == "volume" && m.name == name))
                .await;
            let users = self.users_of_volume(name);
            if !users.is_empty() {
                return Err(Error::conflict(format!(
                    "remove {name}: volume is in use - [{}]",
                    users.join(", ")
                )));
            }
            match self.destroy_volume(name) {
                Err(VolumeError::Missing(_)) if force => Ok(()),
                removed => Ok(removed?),
            }
        })
    }

    /// Removes the wanted volumes that no container mounts. Returns their names and the bytes freed. Blocking.
    pub fn prune_volumes(&self, wanted: &dyn Fn(&Volume) -> bool) -> (Vec<String>, u64) {
        let (mut gone, mut freed) = (Vec::new(), 0);
        for volume in self.volumes.list() {
            if !wanted(&volume) || !self.users_of_volume(&volume.name).is_empty() {
                continue;
            }
            let size = self.volumes.size(&volume);
            if self.destroy_volume(&volume.name).is_ok() {
                freed += size;
                gone.push(volume.name);
            }
        }
        self.emit_pruned("volume", freed);
        (gone, freed)
    }

    pub(crate) fn destroy_volume(&self, name: &str) -> Result<(), VolumeError> {
        self.volumes.remove(name)?;
        self.events.emit("volume", "destroy", name, attributes([("driver", "local")]));
        Ok(())
    }
}
