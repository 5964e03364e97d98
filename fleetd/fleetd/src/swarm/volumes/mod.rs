//! A machine's part in moving, backing up and restoring the cluster's volumes. `swarm_api::volumes` has the records,
//! the leader advances the phases of a transfer, and the agent installs the directory that a transfer has filled.
//!
//! | module | job |
//! | --- | --- |
//! | `receiver` | follows the records, and runs one task for each transfer to this machine |
//! | `transfer` | performs and reports one step of a transfer |
//! | `pull` | copies a volume from its machine |
//! | `source` | serves a volume to the machine that receives it |
//! | `data` | opens the files of a local or a replicated volume |
//! | `reset` | resets this machine after it has lost a replicated volume |
//! | `backups` | backs up this machine's volumes, and restores backups |
//!
//! The tests are in `tests/swarm-tests`.

mod backups;
mod data;
mod pull;
mod receiver;
mod reset;
mod source;
mod transfer;

use swarm_store::MachineStore;

use super::Node;
pub(crate) use backups::BACKUP_PATH;
pub(super) use backups::VolumeBackups;
pub(crate) use source::COPY_PATH;

impl Node {
    pub(super) fn machine_store(&self) -> MachineStore {
        MachineStore::new(self.membership.cluster.client().clone(), self.machine())
    }
}
