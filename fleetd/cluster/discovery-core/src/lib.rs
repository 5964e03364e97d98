//! Decides how machines that share one config form a cluster. The functions take observations and return steps, which
//! `fleet-discover` performs. Nothing here reads a clock, a disk or a network.
//!
//! One machine bootstraps the cluster: it creates the CA and the store. All others join as workers, and the first
//! machine then promotes some of them, only once. The only hard question is which machine may bootstrap. A missing
//! response never gives a machine that right:
//!
//! - With a **list** of addresses, the first addresses are the managers, and only the very first may bootstrap. It
//!   surveys the managers, and bootstraps once all of them have reported twice in a row, from the same disks, that they
//!   are in no cluster. A disk never leaves its cluster, so there was a moment between the two surveys at which no
//!   manager was in a cluster. A single survey would not prove that, because its answers are from different moments.
//! - With a **token**, the discovery service stores the id of the first machine that claims the token, and only that
//!   machine may bootstrap. A machine loses its id when it loses its disk, so a wiped machine cannot bootstrap again.
//!
//! The tests simulate this with lost messages, restarts and lost disks. `CLUSTER_SEEDS=n` sets the number of random
//! histories, and `CLUSTER_SEED=n` sets the first seed.

#[cfg(test)]
mod simulation;

use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

/// Who may become a manager.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Managers {
    /// The machines at these addresses.
    Listed(Vec<Ipv4Addr>),
    /// The first machines to arrive, up to this number.
    First(usize),
}

/// The status that a machine with the shared secret reports about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Peer {
    /// The peer's machine id. Every empty disk gets a new id.
    pub id: String,
    /// The address at which other machines reach the peer.
    pub address: Ipv4Addr,
    /// Whether the peer keeps its state across a restart.
    pub has_disk: bool,
    /// The CA fingerprint of the peer's cluster.
    pub cluster: Option<String>,
}

impl Peer {
    /// A machine that is in no cluster.
    #[must_use]
    pub fn new(id: String, address: Ipv4Addr, has_disk: bool) -> Self {
        Self { id, address, has_disk, cluster: None }
    }
}

/// What a machine without a cluster does next.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// Join the cluster with this fingerprint, as a worker.
    Join(String),
    /// Create the cluster.
    Bootstrap,
    /// Claim the token, and create the cluster if the service grants that.
    Claim,
    /// Survey again later. The text says why, for the console.
    Wait(String),
}

/// A machine's search for its cluster. The search starts over after a restart.
#[derive(Debug, Default)]
pub struct Search {
    /// The ids of the other managers, if the last survey found all of them without a cluster.
    empty_managers: Option<Vec<String>>,
}

impl Search {
    /// Decides the next step from `peers`, the result of a survey of the other machines. That survey must have begun
    /// after the previous call to this method.
    pub fn next_step(&mut self, managers: &Managers, own: &Peer, peers: &[Peer]) -> Step {
        let previous = self.empty_managers.take();
        match agreed_cluster(peers) {
            Ok(Some(cluster)) => return Step::Join(cluster.to_owned()),
            Err(conflict) => return Step::Wait(conflict),
            Ok(None) => {}
        }
        if !own.has_disk {
            return Step::Wait("waiting for a machine with a disk to bootstrap the cluster".into());
        }
        let Managers::Listed(addresses) = managers else { return Step::Claim };
        let Some(others) = addresses.strip_prefix(&[own.address]) else {
            return Step::Wait("waiting for the first machine of the list to bootstrap the cluster".into());
        };
        let mut ids = Vec::new();
        for address in others {
            match peers.iter().find(|peer| peer.address == *address) {
                Some(peer) if peer.has_disk => ids.push(peer.id.clone()),
                Some(_) => return Step::Wait(format!("{address} is listed as a manager, but has no disk")),
                None => return Step::Wait(format!("waiting for {address}, which is listed as a manager")),
            }
        }
        if previous.as_ref() == Some(&ids) {
            return Step::Bootstrap;
        }
        self.empty_managers = Some(ids);
        Step::Wait("confirming that no manager is in a cluster yet".into())
    }
}

/// Returns the cluster that the peers belong to, ignoring peers without a cluster.
///
/// # Errors
/// Two peers are in different clusters.
pub fn agreed_cluster(peers: &[Peer]) -> Result<Option<&str>, String> {
    let mut members = peers.iter().filter_map(|peer| Some((peer.address, peer.cluster.as_deref()?)));
    let Some((first, cluster)) = members.next() else { return Ok(None) };
    match members.find(|(_, other)| *other != cluster) {
        Some((second, _)) => {
            Err(format!("{first} and {second} have this config, but are in different clusters"))
        }
        None => Ok(Some(cluster)),
    }
}

/// Returns the ids of the `workers` to promote in a cluster that has `present` managers, or `None` while there are too
/// few workers. All managers are chosen together, because a cluster with two managers is less available than a cluster
/// with one. The caller must store the choice before acting on it, and must never choose again.
#[must_use]
pub fn choose_managers(managers: &Managers, present: usize, workers: &[Peer]) -> Option<Vec<String>> {
    let mut candidates: Vec<&Peer> = workers.iter().filter(|worker| worker.has_disk).collect();
    let desired = match managers {
        Managers::First(count) => *count,
        Managers::Listed(addresses) => {
            candidates.retain(|worker| addresses.contains(&worker.address));
            addresses.len()
        }
    };
    // A machine may be listed under several of its addresses.
    candidates.sort_by_key(|worker| worker.address);
    candidates.dedup_by_key(|worker| worker.address);
    let chosen = candidates.get(..desired.saturating_sub(present))?;
    Some(chosen.iter().map(|worker| worker.id.clone()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(id: &str, host: u8) -> Peer {
        Peer::new(id.into(), Ipv4Addr::new(10, 0, 0, host), true)
    }

    #[test]
    fn a_disk_that_is_replaced_between_two_surveys_needs_a_third() {
        let own = peer("a", 1);
        let managers = Managers::Listed(vec![own.address, peer("b", 2).address]);
        let mut search = Search::default();
        let steps = ["b", "c", "c"].map(|id| search.next_step(&managers, &own, &[peer(id, 2)]));
        assert!(matches!(steps, [Step::Wait(_), Step::Wait(_), Step::Bootstrap]), "{steps:?}");
    }

    #[test]
    fn a_machine_joins_neither_of_two_clusters() {
        let peers =
            [("x", 2), ("y", 3)].map(|(id, host)| Peer { cluster: Some(id.into()), ..peer(id, host) });
        let step = Search::default().next_step(&Managers::First(3), &peer("a", 1), &peers);
        assert!(matches!(step, Step::Wait(_)), "{step:?}");
    }

    #[test]
    fn a_worker_counts_once_and_so_do_managers_that_an_administrator_added() {
        let workers = [peer("b", 2), peer("b", 2)];
        let choose = |present| choose_managers(&Managers::First(3), present, &workers);
        assert_eq!([1, 2, 4].map(choose), [None, Some(vec!["b".into()]), Some(Vec::new())]);
    }
}
