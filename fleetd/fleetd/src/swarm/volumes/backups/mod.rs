//! Backs up the volumes that this machine holds, and restores backups for transfers.
//!
//! ```text
//! volume ── changed files, or a dump ──▶ restic's format ──▶ a manager ──▶ bucket
//! ```
//!
//! | module | runs on | job |
//! | --- | --- | --- |
//! | `holder` | the volume's machine | decides when to back up, and reports the outcomes |
//! | `job` | the volume's machine | takes one backup, prunes and checks |
//! | `capture`, `pause` | the volume's machine | read the files of one instant |
//! | `dump`, `output` | the volume's machine | run a service's dump command |
//! | `restore`, `load` | the receiving machine | fill a transfer's directory, from files or from a dump |
//! | `recipe` | a manager | reads a service's commands for dumps |
//! | `images` | the leader; any machine | saves the pushed images that services use; loads one that a task lacks |
//! | `calls`, `storage` | any machine | reach a repository through a manager |
//! | `gateway` | a manager | checks those calls against the volumes' records, and performs them |
//! | `bucket`, `admin` | a manager | open repositories, and serve the administrator's routes |
//!
//! Only managers have the bucket's credentials. A machine gets the password and the objects of a repository only while
//! it holds or receives that volume. The story `volume_backups::` in `tests/swarm-tests` covers these modules.

mod admin;
mod bucket;
mod calls;
mod capture;
mod dump;
mod gateway;
mod holder;
mod images;
mod job;
mod load;
mod output;
mod pause;
mod recipe;
mod restore;
mod storage;

pub(crate) use calls::BACKUP_PATH;
use swarm_api::Timestamp;
use swarm_api::volumes::Backup;
use tokio::sync::{Mutex, Semaphore};
use volume_copy::Progress;

use crate::swarm::error::{Error, status};

/// The status of an error that neither another attempt nor another manager can mend.
const REFUSED: u16 = 422;

/// What the parts of one node share.
pub(in crate::swarm) struct VolumeBackups {
    holder: holder::Holder,
    /// Limits the bytes of other machines' uploads that a manager holds in memory.
    upload_memory: Semaphore,
    /// Held while an image is loaded, since all of them pass through one directory.
    loading_image: Mutex<()>,
    /// Held while a dump is loaded, for the same reason.
    loading_dump: Mutex<()>,
}

impl Default for VolumeBackups {
    fn default() -> Self {
        Self {
            holder: holder::Holder::default(),
            upload_memory: Semaphore::new(restic_format::MAX_OBJECT),
            loading_image: Mutex::default(),
            loading_dump: Mutex::default(),
        }
    }
}

/// Ends blocking work when the future that waits for it is dropped.
struct CancelOnDrop(Progress);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

fn refusal(message: impl std::fmt::Display) -> Error {
    status(REFUSED, message)
}

fn has_status(error: &Error, code: u16) -> bool {
    error.downcast_ref::<swarm_api::ApiError>().is_some_and(|error| error.status == code)
}

fn now() -> Timestamp {
    std::time::SystemTime::now().into()
}

fn backup_of(snapshot: &restic_format::Snapshot) -> Backup {
    let mut backup = Backup::default();
    backup.snapshot = snapshot.id.to_string();
    backup.time = std::time::SystemTime::from(snapshot.time).into();
    backup.bytes = snapshot.bytes();
    backup
}
