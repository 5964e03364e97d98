//! The updater's persistent record, which is stored on the state disk.
//!
//! After an update or a rollback, a release reads the record that another release wrote. So fields are only ever added,
//! and each new field has a default.

use std::collections::BTreeMap;
use std::{fs, io};

use anyhow::{Context as _, Result};
use hostos_api::update::{Rejection, ReleaseId};
use serde::{Deserialize, Serialize};
use update_core::Version;
use update_core::health::Baseline;

use crate::host::{Host, replace};

const FILE: &str = "state.json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    /// The update in the spare slot, until it is kept or rejected.
    pub(crate) pending: Option<Pending>,
    /// The parts of the machine that were running before the restart.
    pub(crate) baseline: Baseline,
    /// The restart locks that this machine may be holding. A lock is recorded before it is requested, and is removed
    /// from the record after it is released.
    pub(crate) locks: Option<Locks>,
    /// The releases that this machine has rejected and has not reported to a cluster. A cluster stores rejections
    /// centrally, so that one command can lift them for all machines.
    pub(crate) rejected: Vec<Rejection>,
    /// The last rollback.
    pub(crate) rollback: Option<Rejection>,
    /// The publication date of the newest channel index that the machine has seen, keyed by the index's address.
    pub(crate) index_dates: BTreeMap<String, u64>,
    /// The highest `minimum_version` of any channel index that the machine has accepted.
    pub(crate) minimum_version: Option<Version>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pending {
    pub(crate) release: ReleaseId,
    pub(crate) urgency: Urgency,
}

/// What the restart for an update waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Urgency {
    /// The restart waits for the maintenance window and the locks.
    Automatic,
    /// The restart waits only for the locks.
    Requested,
    /// The restart happens immediately.
    Forced,
}

/// Identifies the restart locks that must be released later. This is recorded because the lock settings may change
/// while the locks are held.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Locks {
    pub(crate) group: String,
    pub(crate) url: Option<String>,
}

impl Record {
    pub(crate) fn load(host: &Host) -> Result<Self> {
        let path = host.state_file(FILE);
        match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .with_context(|| format!("{} is damaged; remove it", path.display())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    pub(crate) fn save(&self, host: &Host) -> Result<()> {
        replace(&host.state_file(FILE), &serde_json::to_vec_pretty(self)?)
    }

    pub(crate) fn reject(&mut self, rejection: Rejection) {
        self.rejected.retain(|other| other.release != rejection.release);
        self.rejected.push(rejection.clone());
        self.rollback = Some(rejection);
    }
}
