//! Deletes an uploaded disk image, which a provider bills, once no machine [claims](crate::claims) it. A running server
//! does not need the image that it was created from, so the only cost of a deletion is another upload.

use std::path::PathBuf;

use machine_core::driver::{Cancel, DriverError, MachineDir};
use machine_driver::{Inventory, Resource};
use machine_store::Store;
use uuid::Uuid;

use crate::{Owner, Timing, claims};

/// An image that a machine has claimed. The value stays usable after the machine's directory is gone.
pub struct UploadedImage {
    store: PathBuf,
    owner: Owner,
    account: Box<dyn Inventory>,
}

impl UploadedImage {
    /// Returns the image with this id, or `None` if the machine has not claimed it.
    #[must_use]
    pub fn claimed_by(machine: &MachineDir, id: Uuid, account: Box<dyn Inventory>) -> Option<Self> {
        if !claims::exists(machine, id) {
            return None;
        }
        Some(Self { store: machine.store.clone(), owner: claims::owner(machine, id).ok()?, account })
    }

    /// Lists the image's resources. The list is empty if a machine claims the image, or another store uploaded it.
    pub fn unused(&self, cancel: &Cancel) -> Result<Vec<Resource>, DriverError> {
        if claims::all(&self.store)?.contains(&self.owner.machine) {
            return Ok(Vec::new());
        }
        let mut resources = self.account.list(cancel)?;
        resources.retain(|it| it.machine == self.owner.machine && it.store == self.owner.store);
        Ok(resources)
    }

    /// Deletes what [`Self::unused`] lists.
    pub fn delete_if_unused(&self, cancel: &Cancel) -> Result<(), DriverError> {
        // The lock may be held for a whole upload, which a claimed image need not wait for.
        if claims::all(&self.store)?.contains(&self.owner.machine) {
            return Ok(());
        }
        // A `create` looks for the image under this lock, and has claimed it by the time that it releases the lock.
        let _lock = Store::at(&self.store)
            .and_then(|store| store.lock_disk_images(Timing::DEFAULT.import(), &|| cancel.is_cancelled()))
            .map_err(|error| DriverError::failed("could not delete the disk image").source(error))?;
        self.unused(cancel)?.iter().try_for_each(|resource| self.account.delete(cancel, resource))
    }
}
