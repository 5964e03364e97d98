//! Tracks which backend machines answer pings, and decides from that which backends receive connections. This module
//! does no I/O.
//!
//! The swarm declares a killed machine lost only after seven seconds, and only while the managers have a quorum. Each
//! engine detects the loss sooner by itself. The engine counts unanswered pings instead of elapsed time, so that a
//! stall of the engine does not make other machines look silent.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use engine_node_api::{Network, Owner};

/// The number of consecutive unanswered pings after which a machine counts as silent.
const MISSES: usize = 5;
/// The maximum number of pings per round. If there are more machines, they are pinged in rotation, so that the total
/// number of pings grows only linearly with the cluster's size.
const PINGS: usize = 64;

#[derive(Default)]
pub(super) struct Reachability {
    /// The watched machines, by data path address.
    peers: BTreeMap<IpAddr, Peer>,
    round: u64,
    /// The silent machines, as of the last [`Reachability::judge`].
    silent: BTreeSet<IpAddr>,
}

#[derive(Default)]
struct Peer {
    /// The addresses of the machine's load balancers, each with the ID of its network.
    addresses: Vec<(String, Ipv4Addr)>,
    /// The number of pings since the machine last answered.
    missed: usize,
    /// The round in which the machine was last pinged.
    turn: u64,
}

impl Reachability {
    /// Chooses the machines to ping. If a service has backends on more than one machine, all of those machines are
    /// pinged, except for the local machine.
    pub(super) fn watch(&mut self, networks: &[(&String, &Network)]) {
        let mut previous = std::mem::take(&mut self.peers);
        for (id, network) in networks {
            let hosts: BTreeMap<_, _> = network.endpoints.iter().map(|it| (it.address, it.host)).collect();
            let mut watched = BTreeSet::new();
            for service in &network.services {
                let machines: BTreeSet<IpAddr> =
                    service.backends.iter().filter_map(|backend| hosts.get(backend).copied()).collect();
                if machines.len() > 1 {
                    watched.extend(machines);
                }
            }
            let balancers = network.endpoints.iter().filter(|it| !it.local && it.owner == Owner::Balancer);
            for balancer in balancers.filter(|it| watched.contains(&it.host)) {
                let peer = self.peers.entry(balancer.host).or_insert_with(|| Peer {
                    addresses: Vec::new(),
                    ..previous.remove(&balancer.host).unwrap_or_default()
                });
                peer.addresses.push(((*id).clone(), balancer.address));
            }
        }
        self.silent.retain(|machine| self.peers.contains_key(machine));
    }

    pub(super) fn is_idle(&self) -> bool {
        self.peers.is_empty()
    }

    /// Records which machines answered, and returns the machines that fell silent or recovered.
    pub(super) fn judge(&mut self, answers: &[IpAddr]) -> Vec<IpAddr> {
        for machine in answers {
            if let Some(peer) = self.peers.get_mut(machine) {
                peer.missed = 0;
            }
        }
        let silent = self.peers.iter().filter(|(_, peer)| peer.missed >= MISSES);
        let before = std::mem::replace(&mut self.silent, silent.map(|(machine, _)| *machine).collect());
        before.symmetric_difference(&self.silent).copied().collect()
    }

    pub(super) fn is_silent(&self, machine: &IpAddr) -> bool {
        self.silent.contains(machine)
    }

    /// Sends one round of pings. `send` gets a network ID, an address in that network and the machine's address, and
    /// returns whether the ping was sent.
    pub(super) fn ping(&mut self, send: &mut dyn FnMut(&str, Ipv4Addr, IpAddr) -> bool) {
        self.round += 1;
        let mut due: Vec<_> = self.peers.iter_mut().collect();
        // A machine that has missed a ping does not wait for its turn.
        due.sort_by_key(|(_, peer)| (!(1..MISSES).contains(&peer.missed), peer.turn));
        for (machine, peer) in due.into_iter().take(PINGS) {
            // The peer may have left a network without our knowledge, so try its next network after each missed ping.
            let (network, address) = &peer.addresses[peer.missed % peer.addresses.len()];
            peer.missed += usize::from(send(network, *address, *machine));
            peer.turn = self.round;
        }
    }

    /// Returns the network without the backends of silent machines. If all backends of a service are silent, that
    /// service keeps its backends.
    pub(super) fn reachable<'a>(&self, network: &'a Network) -> Cow<'a, Network> {
        let silent = network.endpoints.iter().filter(|it| !it.local && self.is_silent(&it.host));
        let silent: BTreeSet<_> = silent.map(|it| it.address).collect();
        if silent.is_empty() {
            return Cow::Borrowed(network);
        }
        let mut network = network.clone();
        for service in &mut network.services {
            if service.backends.iter().any(|backend| !silent.contains(backend)) {
                service.backends.retain(|backend| !silent.contains(backend));
            }
        }
        Cow::Owned(network)
    }
}

#[cfg(test)]
mod tests {
    use engine_node_api::{Endpoint, Service};

    use super::*;

    fn host(number: u8) -> IpAddr {
        [192, 0, 2, number].into()
    }

    /// Builds a network with the given number of machines. The first machine is local. One service has a task on every
    /// machine, and a second service has a task only on the last machine.
    fn network(machines: u8) -> Network {
        let endpoint = |number, (kind, owner)| Endpoint {
            address: [10, 0, kind, number].into(),
            owner,
            host: host(number),
            local: number == 1,
            names: Vec::new(),
        };
        let both =
            |number| [(0, Owner::Balancer), (1, Owner::Task(String::new()))].map(|it| endpoint(number, it));
        let service = |first| Service {
            backends: (first..=machines).map(|number| Ipv4Addr::new(10, 0, 1, number)).collect(),
            ..Service::default()
        };
        let endpoints = (1..=machines).flat_map(both).collect();
        Network { endpoints, services: vec![service(1), service(machines)], ..Network::default() }
    }

    fn watching(network: &Network) -> Reachability {
        let mut reachability = Reachability::default();
        reachability.watch(&[(&"a".to_owned(), network), (&"b".to_owned(), network)]);
        reachability
    }

    /// Runs one round of pings, and returns the machines whose state changed.
    fn round(reachability: &mut Reachability, answers: &dyn Fn(&str, IpAddr) -> bool) -> Vec<IpAddr> {
        let mut sent = 0;
        let mut answered = Vec::new();
        reachability.ping(&mut |network, _, machine| {
            sent += 1;
            answered.extend(answers(network, machine).then_some(machine));
            true
        });
        assert!(sent <= PINGS);
        reachability.judge(&answered)
    }

    #[test]
    fn a_silent_machine_loses_its_backends_until_it_answers_but_no_service_loses_all() {
        let network = network(3);
        let mut reachability = watching(&network);
        let without_third = |_: &str, machine: IpAddr| machine != host(3);
        for _ in 1..MISSES {
            assert!(round(&mut reachability, &without_third).is_empty());
            reachability.watch(&[(&"a".to_owned(), &network)]);
        }
        assert_eq!(round(&mut reachability, &without_third), [host(3)]);
        let services = reachability.reachable(&network).services.clone();
        assert_eq!(services[0].backends, network.services[0].backends[..2]);
        assert_eq!(services[1], network.services[1]);
        assert_eq!(round(&mut reachability, &|_, _| true), [host(3)]);
        assert_eq!(*reachability.reachable(&network), network);
    }

    #[test]
    fn neither_our_own_failure_nor_one_dead_network_makes_a_machine_silent() {
        let mut reachability = watching(&network(3));
        for _ in 0..2 * MISSES {
            reachability.ping(&mut |_, _, _| false);
            assert!(reachability.judge(&[]).is_empty());
        }
        for _ in 0..2 * MISSES {
            assert!(round(&mut reachability, &|network, _| network == "b").is_empty());
        }
    }

    #[test]
    fn machines_of_a_large_cluster_take_turns() {
        let mut reachability = watching(&network(250));
        let rounds = MISSES + 250 / PINGS;
        let changed: Vec<_> =
            (0..rounds).flat_map(|_| round(&mut reachability, &|_, machine| machine != host(250))).collect();
        assert_eq!(changed, [host(250)]);
    }

    #[test]
    fn a_service_on_one_machine_needs_no_pings() {
        let mut network = network(3);
        network.services.remove(0);
        assert!(watching(&network).is_idle());
    }
}
