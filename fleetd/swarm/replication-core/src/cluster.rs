//! What the leader believes about the machines. A wrong belief can delay a service, but never loses a write.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The cluster's machines, by id. A machine that is not listed was removed.
pub type Cluster = BTreeMap<String, Machine>;

/// One machine, as far as it concerns one volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent of each other")]
pub struct Machine {
    pub hostname: String,
    pub is_manager: bool,
    /// Whether the machine has lost contact with the store.
    pub is_down: bool,
    /// Whether the machine has been down for so long that its copies should be rebuilt elsewhere.
    pub is_lost: bool,
    /// Whether the machine's tasks should leave it.
    pub is_draining: bool,
    /// Whether the machine has DRBD, WireGuard and a release that replicates volumes.
    pub is_capable: bool,
    /// Whether the volume's services may get new tasks on the machine.
    pub suits_services: bool,
    /// The free bytes on the machine's disk, if they are known.
    pub free: Option<u64>,
    /// How many copies of volumes the machine has.
    pub copies: usize,
    /// How many of those belong to companions, which are the volumes that services mount together with this one.
    pub companions: usize,
    /// Whether some companion has no current copy on the machine, so that the services could not start there.
    pub lacks_companions: bool,
}

impl Machine {
    /// Returns why the machine cannot get a new copy of this size, as a predicate of the machine.
    pub(crate) fn obstacle(&self, size: u64) -> Option<&'static str> {
        if !self.is_capable {
            Some("lacks the kernel module drbd or a current host image")
        } else if self.is_down {
            Some("is down")
        } else if self.is_draining {
            Some("is drained")
        } else if !self.suits_services {
            Some("cannot run the volume's services")
        } else if self.free.is_some_and(|free| free < size) {
            Some("has too little free space")
        } else {
            None
        }
    }
}

pub(crate) fn is_up(cluster: &Cluster, machine: &str) -> bool {
    cluster.get(machine).is_some_and(|machine| !machine.is_down)
}

/// Returns the machines that can get a new copy. Those with companions come first, and then those with few copies.
pub(crate) fn candidates(cluster: &Cluster, size: u64) -> Vec<(&String, &Machine)> {
    let mut candidates = Vec::from_iter(cluster.iter().filter(|(_, it)| it.obstacle(size).is_none()));
    candidates.sort_by_key(|(_, machine)| (Reverse(machine.companions), machine.copies));
    candidates
}
