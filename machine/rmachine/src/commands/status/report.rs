//! The facts from which a cluster's status is decided.

use std::collections::BTreeMap;

use floating_core::report::Summary;
use machine_cluster::health::Clock;
use machine_cluster::kv::KvMember;
use machine_core::quorum::Quorum;
use machine_types::{MachineName, State};
use serde_json::Value;

use crate::commands::cluster::harden::facts::Facts;
use crate::kernel_age::Kernel;

/// What a workstation has found out about a cluster.
pub(super) struct Report {
    /// The voters of the store, and the cluster's name.
    pub(super) quorum: Quorum,
    /// What to do about a lost majority. It is `None` if the members may only be refusing a certificate.
    pub(super) quorum_advice: Option<String>,
    pub(super) members: Vec<KvMember>,
    /// The member id of the store's leader.
    pub(super) leader: Option<u64>,
    /// The members of the store that belong to no machine of this workstation.
    pub(super) unknown_members: Vec<KvMember>,
    /// Whether the cluster's list of machines could not be read, so that this workstation may lack some of them.
    pub(super) is_list_stale: bool,
    /// Why the fleet does not answer, if it does not.
    pub(super) fleet_error: Option<String>,
    pub(super) machines: Vec<MachineReport>,
    /// The states of the units, as the fleet lists them.
    pub(super) units: Vec<Value>,
    pub(super) alarms: Vec<String>,
    pub(super) is_switch_gone: bool,
    /// The operations that were begun but not finished. Each entry is a problem, and names the command that helps.
    pub(super) unfinished: Vec<String>,
    /// The notes on keys that should be replaced.
    pub(super) exposed_keys: Vec<String>,
    /// The applications that need a new certificate, as problems.
    pub(super) applications: Vec<String>,
    /// The notes on volumes. The flag is true if a replica is waiting for its data.
    pub(super) volumes: Vec<(String, bool)>,
    /// The records of the volumes. It is empty if the managers keep none, or do not answer.
    pub(super) volume_records: volume_health::Listing,
    /// The time at which the report was collected.
    pub(super) time: swarm_api::Timestamp,
    pub(super) addresses: Vec<Summary>,
    pub(super) backups: BTreeMap<MachineName, backup_core::report::Report>,
    /// The notes on updates that concern no single machine.
    pub(super) updates: Vec<String>,
    /// The section on Kubernetes, if the cluster has it.
    pub(super) kubernetes: Option<Value>,
    pub(super) kubernetes_problems: Vec<String>,
    /// The holder of the cluster's lock.
    pub(super) lock: Option<Value>,
    /// Findings that do not make the cluster unhealthy.
    pub(super) warnings: Vec<String>,
    /// The settings that `cluster harden` may change. Only administrators can see them.
    pub(super) safety: Option<Facts>,
}

/// What a workstation has found out about one machine.
pub(super) struct MachineReport {
    pub(super) name: MachineName,
    /// The id by which the fleet knows the machine.
    pub(super) id: String,
    pub(super) address: std::net::Ipv4Addr,
    /// Whether the cluster's record lists the machine as a worker.
    pub(super) is_worker: bool,
    /// Whether the storage path has a record of the machine.
    pub(super) is_recorded: bool,
    pub(super) state: Option<State>,
    /// How to turn the machine on, if `rmachine start` alone may not do it.
    pub(super) start_advice: Option<String>,
    /// The problem that the machine's driver or files show.
    pub(super) diagnosis: Option<String>,
    /// The problems that the machine itself reports.
    pub(super) problems: Vec<String>,
    /// The machine's entry in the store's list of members.
    pub(super) member: Option<KvMember>,
    /// The revision of the machine's store, if that answers.
    pub(super) revision: Option<u64>,
    pub(super) store_errors: Vec<String>,
    pub(super) is_in_fleet: bool,
    pub(super) is_draining: bool,
    pub(super) clock: Option<Clock>,
    pub(super) release: Option<String>,
    pub(super) kernel: Option<Kernel>,
    /// The state of the machine's update, if there is one.
    pub(super) update: Option<String>,
    pub(super) certificate_days: Option<i64>,
}
