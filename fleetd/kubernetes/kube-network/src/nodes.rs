//! Computes the routes to other nodes' pods, and the rules on who may reach this node's pods. This module does no I/O.
//!
//! Hosts outside the cluster cannot reach pods or cluster IPs, just as they cannot reach containers without published
//! ports. VXLAN has no authentication, so VXLAN packets are accepted only from nodes. A packet that a node merely
//! forwards does not count as sent by that node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use engine_net::dual_stack::model::Protocol::{Tcp, Udp};
use engine_net::dual_stack::pods::BRIDGE;
use engine_net::dual_stack::pods::encryption::{self, Peers};
use engine_net::dual_stack::pods::peers::{PORT, VNI, Way};
use engine_net::dual_stack::table::Statement::*;
use engine_net::dual_stack::table::{Hook, Key, Member, Set, Table};
use kube_client::Snapshot;
use kube_client::objects::Node;
use kube_core::annotations::PUBLIC_KEY;

use crate::{Settings, Subnet};

const NODES: &str = "nodes";

/// Returns the range of this node's bridge. With CNI plugins it returns `None`, since they may ignore a node's range.
pub(crate) fn own_range(settings: &Settings, nodes: &Snapshot<Node>) -> Option<Subnet> {
    if settings.cni {
        return None;
    }
    nodes.get(&settings.node_name)?.spec.pod_cidr.parse().ok()
}

/// All IPv4 addresses of all nodes.
pub(crate) fn addresses(nodes: &Snapshot<Node>) -> BTreeSet<Ipv4Addr> {
    nodes.iter().flat_map(|node| &node.status.addresses).filter_map(|it| it.address.parse().ok()).collect()
}

/// Returns the node's routes. `link` is the subnet of the node's address.
pub(crate) fn ways(
    settings: &Settings,
    link: Subnet,
    nodes: &Snapshot<Node>,
    problems: &mut BTreeSet<String>,
) -> Vec<(Subnet, Way)> {
    // Without a route for the Service range, the node's own connections to Services would need a default route, and
    // would use that route's source address.
    let mut ways = BTreeMap::from([(settings.services, Way::Uplink)]);
    if settings.cni {
        return ways.into_iter().collect();
    }
    ways.insert(settings.pods, Way::Unreachable);
    let own = own_range(settings, nodes);
    for node in nodes.iter().filter(|node| node.metadata.name != settings.node_name) {
        let (Ok(range), Some(address)) = (node.spec.pod_cidr.parse::<Subnet>(), node.internal_ip()) else {
            continue;
        };
        let name = &node.metadata.name;
        let is_inside = range.prefix() > settings.pods.prefix() && range.overlaps(settings.pods);
        if !is_inside || own.is_some_and(|own| own.overlaps(range)) || ways.contains_key(&range) {
            problems.insert(format!(
                "node {name}: {range} is not a free part of the pod range {}",
                settings.pods
            ));
        } else if address == settings.node_address {
            problems.insert(format!("node {name} has this node's address; delete it if its machine is gone"));
        } else if link.contains(address.into()) && !settings.always_tunnel {
            ways.insert(range, Way::Direct(address));
        } else {
            ways.insert(range, Way::Tunnel(address));
        }
    }
    ways.into_iter().collect()
}

/// Returns the WireGuard peers, which are the nodes that the routes in `ways` lead to. A node is left out if its key is
/// missing or duplicates another node's key. That node is then unreachable.
pub(crate) fn peers(
    ways: &[(Subnet, Way)],
    nodes: &Snapshot<Node>,
    problems: &mut BTreeSet<String>,
) -> Peers {
    let ways: BTreeMap<Subnet, Way> = ways.iter().copied().collect();
    let mut peers = Peers::new();
    for node in nodes.iter() {
        let (Ok(range), Some(address)) = (node.spec.pod_cidr.parse(), node.internal_ip()) else { continue };
        if !matches!(ways.get(&range), Some(Way::Direct(to) | Way::Tunnel(to)) if *to == address) {
            continue;
        }
        let mut key = [0; 32];
        let is_valid = hex::decode_to_slice(node.metadata.annotation(PUBLIC_KEY), &mut key).is_ok();
        if is_valid && !peers.contains_key(&key) {
            peers.insert(key, (address, range));
        } else {
            problems.insert(format!("node {} has no WireGuard key yet", node.metadata.name));
        }
    }
    peers
}

/// Replaces every unencrypted route to another node with `entrance`, which is the route into the WireGuard tunnel, or
/// an unreachable route if there is no such tunnel.
pub(crate) fn diverted(mut ways: Vec<(Subnet, Way)>, entrance: Way) -> Vec<(Subnet, Way)> {
    for (_, way) in ways.iter_mut().filter(|(_, way)| matches!(way, Way::Direct(_) | Way::Tunnel(_))) {
        *way = entrance;
    }
    ways
}

/// Builds the nftables table `kube-nodes`, which limits who may reach this node's pods.
pub(crate) fn guard(settings: &Settings, nodes: &Snapshot<Node>, encrypt: bool) -> Table {
    let mut table = Table::default();
    let own = DestinationIn(Subnet::new(settings.node_address, 32), true);
    let mut input: Vec<_> = [Udp, Tcp]
        .map(|protocol| vec![PortIs(protocol, settings.dns_port), own.clone(), Goto("dns".into())])
        .into();
    table.chain("dns", None, vec![vec![Redirected, Accept], vec![InputIs("lo", true), Accept], vec![Drop]]);
    if !settings.cni {
        let members = addresses(nodes).into_iter().map(Member::Address).collect();
        table.sets.insert(NODES.into(), Set::Members(Key::Source, members));
        let node = |key| InSet(key, NODES.into());
        input.push(vec![PortIs(Udp, PORT), VniIs(VNI), Goto("vxlan".into())]);
        let vxlan = vec![vec![InputIs(BRIDGE, true), Drop], vec![node(Key::Source), Accept], vec![Drop]];
        table.chain("vxlan", None, vxlan);

        let forward = vec![
            vec![PortIs(Udp, PORT), node(Key::Destination), InputIs(BRIDGE, true), Drop],
            vec![PortIs(Udp, PORT), node(Key::Destination), VniIs(VNI), Drop],
            vec![DestinationIn(settings.pods, true), Goto("to-pods".into())],
        ];
        table.chain("forward", Some(Hook::Forward), forward);
        let mut allowed = vec![Established, Redirected, InputIsBridge, SourceIn(settings.pods, true)];
        allowed.extend((!encrypt).then(|| node(Key::Source)));
        table.chain(
            "to-pods",
            None,
            allowed.into_iter().map(|it| vec![it, Accept]).chain([vec![Drop]]).collect(),
        );

        let service = DestinationIn(settings.services, true);
        let mut raw = vec![vec![service.clone(), InputIsBridge, Accept], vec![service, Drop]];
        if encrypt {
            let in_the_clear = [BRIDGE, encryption::DEVICE, "lo"].map(|name| InputIs(name, false));
            raw.push([&[SourceIn(settings.pods, true)], &in_the_clear[..], &[Drop]].concat());
        }
        table.chain("prerouting", Some(Hook::Raw), raw);
    }
    table.chain("input", Some(Hook::Input), input);
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::tests::{node, settings};

    fn ways_to(settings: &Settings, others: &[(&str, &str)]) -> (Vec<String>, usize) {
        let others = others
            .iter()
            .enumerate()
            .map(|(index, (address, range))| node(&format!("n{index}"), address, range));
        let nodes = others.chain([node("a", "192.0.2.1", "10.244.0.0/24")]).collect();
        let mut problems = BTreeSet::new();
        let ways = ways(settings, "192.0.2.0/24".parse().unwrap(), &nodes, &mut problems);
        (ways.iter().map(|(range, way)| format!("{range} {way:?}")).collect(), problems.len())
    }

    #[test]
    fn neighbours_get_routes_and_others_the_tunnel() {
        let others = [("192.0.2.2", "10.244.1.0/24"), ("198.51.100.3", "10.244.2.0/24"), ("192.0.2.4", "")];
        let expected = [
            "10.96.0.0/16 Uplink",
            "10.244.0.0/16 Unreachable",
            "10.244.1.0/24 Direct(192.0.2.2)",
            "10.244.2.0/24 Tunnel(198.51.100.3)",
        ];
        assert_eq!(ways_to(&settings(), &others).0, expected);
        let cloud = Settings { always_tunnel: true, ..settings() };
        assert_eq!(ways_to(&cloud, &others).0[2], "10.244.1.0/24 Tunnel(192.0.2.2)");
        assert_eq!(ways_to(&Settings { cni: true, ..settings() }, &others).0, expected[..1]);
    }

    #[test]
    fn a_peer_needs_a_key_of_its_own_and_a_valid_range() {
        let keyed = |name, number: u8, range, key: &str| {
            let mut node = node(name, &format!("192.0.2.{number}"), range);
            node.metadata.annotations.insert(PUBLIC_KEY.into(), key.repeat(32));
            node
        };
        let nodes = Snapshot::from_iter([
            keyed("a", 1, "10.244.0.0/24", "01"),
            keyed("b", 2, "10.244.1.0/24", "02"),
            keyed("copy", 3, "10.244.2.0/24", "02"),
            keyed("keyless", 4, "10.244.3.0/24", ""),
            keyed("same-range", 5, "10.244.1.0/24", "05"),
        ]);
        let mut problems = BTreeSet::new();
        let ways = ways(&settings(), "192.0.2.0/24".parse().unwrap(), &nodes, &mut problems);
        let b = (Ipv4Addr::new(192, 0, 2, 2), "10.244.1.0/24".parse().unwrap());
        assert_eq!(peers(&ways, &nodes, &mut problems), Peers::from([([2; 32], b)]));
        assert_eq!(problems.len(), 3);
        let ways = diverted(ways, Way::Interface(7));
        assert_eq!(ways.iter().filter(|(_, way)| *way == Way::Interface(7)).count(), 3);
    }

    #[test]
    fn a_node_cannot_attract_other_traffic() {
        for range in ["0.0.0.0/0", "10.244.0.0/16", "192.0.2.0/25", "10.244.0.128/25", "fd00::/64"] {
            let (ways, problems) = ways_to(&settings(), &[("192.0.2.2", range)]);
            assert_eq!((ways.len(), problems), (2, 1), "{range}");
        }
    }
}
