//! Implements `--mount type=image`, which mounts another image's files read-only while the container runs.
//!
//! An image mount stores the image's name in `name` and its ID in `data`. `source` is where the engine mounts the
//! image.

use std::path::{Path, PathBuf};

use engine_core::mounts::Planned;
use engine_core::record::Record;
use engine_core::{Error, Result};
use engine_image::{Lease, overlay};
use rustix::mount::{UnmountFlags, unmount};

use super::Daemon;

/// Whether the container was created from this image or mounts it.
pub(crate) fn uses_image(record: &Record, id: &str) -> bool {
    record.image_id == id || record.mounts.iter().any(|mount| mount.is_image() && mount.data == id)
}

impl Daemon {
    /// Pins each image mount to the image that its name currently refers to.
    pub(super) fn resolve_image_mounts(
        &self,
        images: &Lease,
        container: &str,
        planned: &mut [Planned],
    ) -> Result<()> {
        let mounts = planned.iter_mut().map(|planned| &mut planned.mount).filter(|mount| mount.is_image());
        for (number, mount) in mounts.enumerate() {
            // A mount inherited through `--volumes-from` already has its image ID.
            if mount.data.is_empty() {
                // Report a bad request, because "not found" would make clients pull the container's own image.
                let image = images.lookup(&mount.name).map_err(|error| Error::bad(error.report()))?;
                mount.data = image.id.to_string();
            } else {
                images.lookup(&mount.data).map_err(|error| Error::bad(error.report()))?;
            }
            mount.source = self.image_mounts_dir(container).join(number.to_string());
        }
        Ok(())
    }

    pub(super) fn mount_images(&self, record: &Record) -> Result<()> {
        let mut mounts = record.mounts.iter().filter(|mount| mount.is_image());
        mounts.try_for_each(|mount| self.mount_image_at(&record.id, &mount.data, &mount.name, &mount.source))
    }

    /// Mounts an image as volume `number` of a pod's container, unless it is already mounted. Returns the mount point.
    /// Blocking.
    pub fn mount_image(&self, container: &str, number: usize, image: &str) -> Result<PathBuf> {
        let mount_point = self.image_mounts_dir(container).join(number.to_string());
        self.mount_image_at(container, image, image, &mount_point).map(|()| mount_point)
    }

    fn mount_image_at(&self, container: &str, id: &str, name: &str, mount_point: &Path) -> Result<()> {
        if mount_point.exists() {
            return Ok(());
        }
        let mut lowers = self.store.lower_dirs(&*self.store.lookup(id)?)?;
        // An overlay without an upper directory needs two lower ones.
        while lowers.len() < 2 {
            lowers.push(self.image_mounts_dir(container).join(format!("empty{}", lowers.len())));
            std::fs::create_dir_all(&lowers[lowers.len() - 1])?;
        }
        std::fs::create_dir_all(self.image_mounts_dir(container))?;
        overlay::mount_at(&lowers, None, mount_point)
            .map_err(|error| Error::internal(format!("could not mount the image {name}: {error}")))
    }

    /// Unmounts all images that were mounted for a container. Blocking.
    pub fn unmount_images(&self, container: &str) {
        let dir = self.image_mounts_dir(container);
        let Ok(entries) = std::fs::read_dir(&dir) else { return };
        for path in entries.flatten().map(|entry| entry.path()).chain([dir]) {
            // Not all of these paths are mount points.
            let _ = unmount(&path, UnmountFlags::DETACH);
            if let Err(error) = std::fs::remove_dir(&path) {
                tracing::warn!(%container, %error, "could not unmount an image");
            }
        }
    }

    fn image_mounts_dir(&self, container: &str) -> PathBuf {
        self.config.exec_root.join("image-mounts").join(container)
    }
}
