//! Records which machines this very directory has created a server for.
//!
//! A copy of a storage path has the same id as the original, so a server's tags cannot tell which of the two created it.
//! An empty file in `created/` can, because it outlives the machine's directory and appears in only one of the two.

use std::path::PathBuf;

use machine_core::driver::{DriverError, MachineDir};
use machine_store::{Store, write_atomic};
use uuid::Uuid;

const DIRECTORY: &str = "created";

/// Records the machine before its server is requested.
pub(crate) fn record(machine: &MachineDir) -> Result<(), DriverError> {
    let record = || {
        let store = Store::at(&machine.store)?;
        store.make_dir(&store.main_root().join(DIRECTORY))?;
        write_atomic(&file(&store, machine.id), b"", 0o600)
    };
    record().map_err(|error| DriverError::failed("could not record the new server").source(error))
}

/// Returns whether this directory has requested a server for the machine. Releases up to 0.5.0 did not record that.
#[must_use]
pub fn is_recorded(store: &Store, machine: Uuid) -> bool {
    file(store, machine).exists()
}

/// Forgets a machine whose server is deleted.
pub fn forget(store: &Store, machine: Uuid) {
    // A file that stays is harmless, since no other machine gets this id.
    let _ = std::fs::remove_file(file(store, machine));
}

fn file(store: &Store, machine: Uuid) -> PathBuf {
    store.main_root().join(DIRECTORY).join(machine.to_string())
}
