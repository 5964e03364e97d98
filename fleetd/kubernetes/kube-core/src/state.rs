//! What a node stores, what it reads from kv, and what it knows when a [pass](crate::pass) begins.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::layout::Program;
use crate::rollout::Position;
use crate::rotation::Trusted;
use crate::{Settings, Version};

/// A cluster's Kubernetes installation, as stored in kv and in `settings.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Cluster {
    /// What all nodes are to run.
    pub settings: Settings,
    /// The certificate of the CA that currently signs certificates.
    pub ca: String,
    /// The CA certificate of the original installation. It is set once a [rotation](crate::rotation) has begun.
    #[serde(default, rename = "firstCa", skip_serializing_if = "Option::is_none")]
    pub(crate) first_ca: Option<String>,
    /// During a rotation, the old keys and the new ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trusted: Option<Trusted>,
    /// The former keys of Secrets, each sealed under its successor.
    #[serde(default, rename = "formerKeys", skip_serializing_if = "Vec::is_empty")]
    pub former_keys: Vec<String>,
    /// During a rotation that replaces the key of Secrets, the fingerprint of the old key, which still encrypts.
    #[serde(default, rename = "writingKey", skip_serializing_if = "Option::is_none")]
    pub writing_key: Option<String>,
}

impl Cluster {
    /// Creates a cluster from its settings and its CA certificate in PEM.
    #[must_use]
    pub fn new(settings: Settings, ca: String) -> Self {
        Self { settings, ca, first_ca: None, trusted: None, former_keys: Vec::new(), writing_key: None }
    }
}

/// The state that lets a node start its programs as before while kv is unreachable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Running {
    /// The version of the API server, or `None` on a worker.
    pub api_server: Option<Version>,
    /// The version of kubelet, the controllers and the scheduler.
    pub kubelet: Option<Version>,
    /// The voting members of kv when it last answered.
    pub managers: Vec<Ipv4Addr>,
}

/// A record for detecting whether kv was restored after the running programs filled their caches. The record is
/// discarded at the next boot, when the programs and their caches are gone too.
///
/// The revision alone does not always reveal a restore. If a recent backup is restored without a revision bump, the
/// revision may catch up before a node reads it. Each manager therefore also checks the creation time of its kv data
/// directory, and publishes that time for the workers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct History {
    /// kv's position at the last read.
    pub position: Option<Position>,
    /// The creation time of each manager's kv data directory. See [`Observation::data_time`].
    pub data: BTreeMap<Ipv4Addr, i64>,
}

impl History {
    pub(crate) fn loss_since(&self, earlier: &Self) -> Option<&'static str> {
        if self.data.iter().any(|(manager, now)| earlier.data.get(manager).is_some_and(|then| then != now)) {
            return Some("kv's data was replaced");
        }
        self.position?.is_restored_since(earlier.position?).then_some("kv was restored")
    }
}

/// What a node reads from kv.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct View {
    /// kv's position at this read.
    pub position: Position,
    /// The installed cluster. `None` before the installation, and after restoring a backup that predates it.
    pub cluster: Option<Cluster>,
    /// The revision at which `cluster` was written, or 0 if it is `None`.
    pub written: i64,
    /// The voting members of kv.
    pub managers: Vec<Ipv4Addr>,
    /// The version with which each manager's API server was last ready. A manager whose API server has never been ready
    /// is omitted.
    pub api_servers: BTreeMap<Ipv4Addr, Version>,
    /// The creation time of each manager's kv data directory, as the manager has reported it. See
    /// [`Observation::data_time`].
    pub data: BTreeMap<Ipv4Addr, i64>,
    /// Whether the node that read this view holds the cluster-wide lock for starting an API server.
    pub has_turn: bool,
}

/// What a node knows about itself.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Observation {
    /// Whether the node is a manager, according to its cluster certificate.
    pub is_manager: bool,
    /// The node's copy of the settings.
    pub cluster: Option<Cluster>,
    /// The versions that the node last started.
    pub running: Running,
    /// The history of kv as the node's last pass saw it.
    pub history: History,
    /// The creation time of the node's kv data directory, if there is one.
    pub data_time: Option<i64>,
    /// Whether the clock has gone back so far that the API server's self-issued certificate may not be valid yet.
    pub is_clock_set_back: bool,
    /// Whether Kubernetes' keys are on the node's disk.
    pub has_secrets: bool,
    /// Whether the node has certificates, even old ones.
    pub has_certificates: bool,
    /// The programs on the node's disk.
    pub programs: Vec<(Version, Program)>,
    /// Whether this process has registered the node's name in kv. A registration by an earlier process does not count,
    /// because a restore may have lost it.
    pub is_bound: bool,
    /// Whether this process runs the forwarder, the network and the add-ons.
    pub has_tasks: bool,
    /// Whether the node's forwarder reaches a ready API server.
    pub reaches_api: bool,
    /// The time since the node's API server was started, or `None` once it has been seen ready.
    pub starting_for: Option<Duration>,
}

impl Observation {
    /// Returns the programs of `version` that are missing from the node's disk. Only programs that the node's role
    /// needs are considered.
    pub(crate) fn missing(&self, version: Version) -> Vec<Program> {
        let needed = Program::ALL.into_iter().filter(|it| self.is_manager || *it == Program::Kubelet);
        needed.filter(|program| !self.programs.contains(&(version, *program))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_data_is_a_loss_although_the_revision_has_caught_up() {
        let seen = |revision, manager, time| History {
            position: Some(Position { cluster: 1, revision }),
            data: [(Ipv4Addr::from_bits(manager), time)].into(),
        };
        let earlier = seen(900, 1, 7);
        assert!(seen(901, 1, 8).loss_since(&earlier).is_some());
        assert!(seen(899, 1, 7).loss_since(&earlier).is_some());
        assert_eq!(seen(901, 1, 7).loss_since(&earlier), None);
        assert_eq!(seen(901, 2, 8).loss_since(&earlier), None, "another manager");
        assert_eq!(earlier.loss_since(&History::default()), None);
    }
}
