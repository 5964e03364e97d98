//! A machine's in-memory copies of parts of the store: its own assignments, and the cluster's networks and volumes.

use std::collections::BTreeMap;

use swarm_api::agent::{Assignment, Grant};
use swarm_api::mesh::{Endpoint, Frontend, Network};
use swarm_api::volumes::Volume;

use crate::{Entry, Feed};

/// The typed content of a prefix.
pub trait Table: Default {
    /// Applies one change. Unknown keys are skipped.
    fn apply(&mut self, entry: &Entry);
}

/// A [`Table`] that follows the store.
pub struct Replica<T> {
    feed: Feed,
    table: Option<T>,
}

impl<T: Table> Replica<T> {
    pub(crate) fn new(feed: Feed) -> Self {
        Self { feed, table: None }
    }

    /// Returns the replica's content. The first call reads it from the store, and each later call waits for a change.
    /// If the store is unreachable, the call keeps waiting. Cancel safe.
    pub async fn next(&mut self) -> &T {
        let batch = self.feed.next().await;
        if batch.is_snapshot {
            self.table = None;
        }
        let table = self.table.get_or_insert_default();
        batch.entries.iter().for_each(|entry| table.apply(entry));
        table
    }

    /// The content as last seen; none before the store has answered.
    pub fn current(&self) -> Option<&T> {
        self.table.as_ref()
    }
}

/// What the leader has assigned to one machine.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Assignments {
    /// The assigned tasks, by task id.
    pub tasks: BTreeMap<String, Assignment>,
    /// The responses to requests for addresses, by the request's key.
    pub grants: BTreeMap<String, Grant>,
}

impl Table for Assignments {
    fn apply(&mut self, entry: &Entry) {
        match entry.key.split_once('/') {
            Some(("task", id)) => entry.apply_to(&mut self.tasks, id),
            Some(("grant", request)) => entry.apply_to(&mut self.grants, request),
            _ => {}
        }
    }
}

/// The networks of the whole cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Mesh {
    /// The networks, by id.
    pub networks: BTreeMap<String, Network>,
    /// The services' frontends, by service id.
    pub frontends: BTreeMap<String, Frontend>,
    /// The endpoints, by `NETWORK/ADDRESS`.
    pub endpoints: BTreeMap<String, Endpoint>,
}

impl Table for Mesh {
    fn apply(&mut self, entry: &Entry) {
        match entry.key.split_once('/') {
            Some(("network", id)) => entry.apply_to(&mut self.networks, id),
            Some(("frontend", id)) => entry.apply_to(&mut self.frontends, id),
            Some(("endpoint", key)) => entry.apply_to(&mut self.endpoints, key),
            _ => {}
        }
    }
}

/// A [`Mesh`] with the nodes' keys for encrypted networks.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct KeyedMesh {
    pub mesh: Mesh,
    /// The nodes' public keys in hexadecimal, by machine id.
    pub public_keys: BTreeMap<String, String>,
}

impl Table for KeyedMesh {
    fn apply(&mut self, entry: &Entry) {
        match entry.key.strip_prefix("key/") {
            Some(machine) => entry.apply_to(&mut self.public_keys, machine),
            None => self.mesh.apply(entry),
        }
    }
}

/// The volumes of the whole cluster.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct VolumeTable {
    /// The records, by id.
    pub volumes: BTreeMap<String, Volume>,
}

impl Table for VolumeTable {
    fn apply(&mut self, entry: &Entry) {
        entry.apply_to(&mut self.volumes, &entry.key);
    }
}
