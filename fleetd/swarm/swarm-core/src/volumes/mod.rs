//! Decides about the cluster's volumes: which exist, where each is, and how one moves or is restored.
//!
//! [`swarm_api::volumes`] has the records, and a [`Catalog`] is a manager's copy of them. In each pass, the leader
//! first brings the records up to date (`upkeep`, `transfers`), and then places each task with its volumes (`site`). A
//! volume gets its record before the first task that mounts it is assigned, so no second machine ever creates it.
//! [`requests`] checks what operators ask for. The tests are in `tests/it/volumes`.

mod claims;
mod directories;
mod mounts;
mod policy;
mod records;
pub(crate) mod replicated;
pub mod requests;
mod site;
mod status;
mod transfers;
mod upkeep;
mod uses;

use std::collections::BTreeMap;

pub(crate) use mounts::{all as all_mounted, mount_anonymous};
pub(crate) use policy::{
    Policy, advice, asks_for_default, objection_to_label, objection_to_order, record_default,
    record_default_after, user_labels,
};
pub(crate) use records::Records;
pub use replicated::{check_copies, last_copies_on, replication_plugin};
use serde::{Deserialize, Serialize};
pub(crate) use site::{Choice, Locator, Pin, Site, claim};
pub use status::{Report, report};
use swarm_api::volumes::{BackupReport, Inventory, KubernetesVolume, TransferReport, Volume};
pub(crate) use transfers::{advance_transfers, is_held_by_transfer};
pub(crate) use upkeep::{correct_homes, keep_up};
pub(crate) use uses::strays;

use crate::homes::Home;

/// What the store says about volumes.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Catalog {
    /// The records, by id.
    pub volumes: BTreeMap<String, Volume>,
    /// The volumes that were given up, by id.
    pub forgotten: BTreeMap<String, Forgotten>,
    /// What each machine's engine has, by machine.
    pub inventories: BTreeMap<String, Inventory>,
    /// The reports about transfers, by machine and volume id.
    pub transfers: BTreeMap<(String, String), TransferReport>,
    /// The reports about backups, by machine and volume id.
    pub backups: BTreeMap<(String, String), BackupReport>,
    /// Kubernetes' local volumes, by the names of their PersistentVolumes.
    pub kubernetes: BTreeMap<String, KubernetesVolume>,
    /// The records of replicated volumes, by id.
    pub replicated: BTreeMap<String, replication_core::Record>,
    /// The reports about their copies, by the volume's id.
    pub copies: BTreeMap<String, replication_core::Reports>,
    /// The bytes that each machine can spare for copies.
    pub room: BTreeMap<String, u64>,
}

/// What remains of a record while a machine still has the volume's directory. It keeps the leader from adopting that
/// directory again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Forgotten {
    name: String,
    machine: String,
}

/// A single write to the records about data. A value of `None` deletes the record.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum DataChange {
    Volume(String, Option<Box<Volume>>),
    Forgotten(String, Option<Forgotten>),
    Home(String, Option<Home>),
    Replicated(String, Option<Box<replication_core::Record>>),
}

impl Forgotten {
    fn of(volume: &Volume) -> Self {
        Self { name: volume.name.clone(), machine: volume.machine.clone() }
    }
}
