//! Computes the firewall rules for a set of networks and links. This module does no I/O.
//!
//! A packet that enters a bridge from outside is dropped, unless it is a reply or was redirected from a published port.
//! This takes one rule per network. The rule both isolates the network and keeps unpublished ports closed to
//! neighbours.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::expression::Expression::{self, *};
use super::published::Set;
use super::{NO_ICC_GROUP, USER_CHAIN};
use crate::dual_stack::Subnet;
use crate::dual_stack::model::{Link, Network, Pool};

/// A chain of our table, with all its rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Chain {
    pub(super) family: Family,
    pub(super) name: &'static str,
    pub(super) hook: Option<Hook>,
    pub(super) rules: Vec<Vec<Expression>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Family {
    Ip,
    Ip6,
    Bridge,
}

impl Family {
    pub(super) fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::Ip } else { Self::Ip6 }
    }

    fn pool(self, network: &Network) -> Option<&Pool> {
        match self {
            Self::Ip => network.pool.as_ref(),
            Self::Ip6 => network.pool6.as_ref(),
            Self::Bridge => None,
        }
    }

    fn loopback(self) -> Subnet {
        match self {
            Self::Ip6 => Subnet::new(Ipv6Addr::LOCALHOST, 128),
            Self::Ip | Self::Bridge => Subnet::new(Ipv4Addr::LOCALHOST, 8),
        }
    }
}

/// Where a base chain hooks in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Hook {
    pub(super) kind: &'static str,
    pub(super) number: u32,
    pub(super) priority: i32,
}

pub(super) const PREROUTING: u32 = 0;
pub(super) const INPUT: u32 = 1;
pub(super) const FORWARD: u32 = 2;
pub(super) const OUTPUT: u32 = 3;
pub(super) const POSTROUTING: u32 = 4;

pub(super) fn hook(kind: &'static str, number: u32, priority: i32) -> Option<Hook> {
    Some(Hook { kind, number, priority })
}

/// What the rules depend on besides networks and links.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Circumstances {
    /// Whether any port is or has been published.
    pub(super) publishes: bool,
    /// Whether bridged packets pass through the firewall, for IPv4 and for IPv6.
    pub(super) sees_bridged: (bool, bool),
}

/// Computes all chains of the firewall.
pub(super) fn chains(networks: &[Network], links: &BTreeSet<Link>, now: Circumstances) -> Vec<Chain> {
    let mut all = routed(Family::Ip, networks, now);
    all.extend(routed(Family::Ip6, networks, now));
    all.push(Chain {
        family: Family::Bridge,
        name: "forward",
        hook: hook("filter", FORWARD, 0),
        rules: between_containers(networks, links),
    });
    all
}

/// Adds a rule that masquerades connections to published ports behind `bridge`, if they come from the IPv4 subnet
/// `clients`.
pub(super) fn masquerade_clients(chains: &mut [Chain], bridge: &str, clients: Subnet) {
    for chain in chains.iter_mut().filter(|chain| (chain.family, chain.name) == (Family::Ip, "postrouting")) {
        chain.rules.push(vec![
            Redirected,
            SourceIn(clients, true),
            OutputIs(bridge.into(), true),
            Masquerade,
        ]);
    }
}

/// Replaces the masquerading of a bridge's outgoing packets with source NAT to `address`.
pub(super) fn set_source(chains: &mut [Chain], bridge: &str, address: std::net::Ipv4Addr) {
    let leaving = [OutputIs(bridge.into(), false), Masquerade];
    let rules =
        chains.iter_mut().filter(|chain| chain.family == Family::Ip).flat_map(|chain| &mut chain.rules);
    for action in rules.filter(|rule| rule.ends_with(&leaving)).filter_map(|rule| rule.last_mut()) {
        *action = SourceNat(address);
    }
}

/// Returns one family's chains for routed packets. They are empty if no network uses the family.
fn routed(family: Family, networks: &[Network], now: Circumstances) -> Vec<Chain> {
    let chain = |name, hook, rules| Chain { family, name, hook, rules };
    let own: Vec<(&Network, &Pool)> =
        networks.iter().filter_map(|network| Some((network, family.pool(network)?))).collect();
    let mut publish = vec![];
    let mut redirect = vec![];
    let mut guard = vec![];
    let now = Circumstances { publishes: now.publishes && !own.is_empty(), ..now };
    if now.publishes {
        publish = vec![vec![RedirectBy(Set::OnAddress)], vec![RedirectBy(Set::OnAll)]];
        redirect = vec![vec![DestinationIsLocal, Jump("publish".into())]];
    }
    match family {
        // `route_localnet` on the bridge would let containers reach the host's loopback addresses, so drop such
        // packets.
        Family::Ip => guard.extend(own.iter().map(|(network, _)| {
            vec![InputIs(network.bridge.clone(), true), DestinationIn(family.loopback(), true), Drop]
        })),
        // IPv6 has no `route_localnet`, so loopback traffic is left to the relay instead of being redirected.
        _ => redirect.iter_mut().for_each(|rule| rule.insert(0, DestinationIn(family.loopback(), false))),
    }
    // A packet redirected between containers on one bridge might stay on that bridge, where icc=off would drop it.
    // Traffic from such bridges is therefore left to the relay.
    let closed = own.iter().filter(|(network, _)| now.publishes && !network.icc);
    let mut arriving: Vec<_> =
        closed.map(|(network, _)| vec![InputIs(network.bridge.clone(), true), Accept]).collect();
    arriving.extend(redirect.iter().cloned());
    vec![
        chain("publish", None, publish),
        chain("guard", hook("filter", PREROUTING, -300), guard),
        chain("prerouting", hook("nat", PREROUTING, -100), arriving),
        chain("output", hook("nat", OUTPUT, -100), redirect),
        chain("postrouting", hook("nat", POSTROUTING, 100), masquerade(family, &own, now)),
        chain("forward", hook("filter", FORWARD, 0), forward(&own)),
    ]
}

fn masquerade(family: Family, own: &[(&Network, &Pool)], now: Circumstances) -> Vec<Vec<Expression>> {
    let mut rules = Vec::new();
    for (network, pool) in own.iter().filter(|(network, _)| network.masquerade && !network.internal) {
        rules.push(vec![SourceIn(pool.subnet, true), OutputIs(network.bridge.clone(), false), Masquerade]);
    }
    if !now.publishes {
        return rules;
    }
    let (v4, v6) = now.sees_bridged;
    let sees_bridged = if family == Family::Ip { v4 } else { v6 };
    rules.push(vec![CallsItself, Masquerade]);
    for (network, pool) in own {
        let into = OutputIs(network.bridge.clone(), true);
        // Masquerade traffic from the host's loopback address, so that the reply returns through the host.
        if family == Family::Ip {
            rules.push(vec![SourceIn(family.loopback(), true), into.clone(), Masquerade]);
        }
        // Masquerade redirected traffic between containers on one bridge too, if their replies would bypass the
        // firewall.
        if !sees_bridged {
            rules.push(vec![Redirected, SourceIn(pool.subnet, true), into, Masquerade]);
        }
    }
    rules
}

fn forward(own: &[(&Network, &Pool)]) -> Vec<Vec<Expression>> {
    if own.is_empty() {
        return Vec::new();
    }
    let mut chain = vec![vec![Jump(USER_CHAIN.into())]];
    for (network, _) in own.iter().filter(|(network, _)| network.internal) {
        let bridge = &network.bridge;
        chain.push(vec![InputIs(bridge.clone(), true), OutputIs(bridge.clone(), false), Drop]);
        chain.push(vec![InputIs(bridge.clone(), false), OutputIs(bridge.clone(), true), Drop]);
    }
    for (network, _) in own.iter().filter(|(network, _)| !network.internal) {
        let into = OutputIs(network.bridge.clone(), true);
        chain.push(vec![into.clone(), Established, Accept]);
        chain.push(vec![into.clone(), Redirected, Accept]);
        chain.push(vec![into, InputIs(network.bridge.clone(), false), Drop]);
    }
    chain
}

/// Returns the rules for bridges with inter-container communication disabled, whose containers may reach each other
/// only through links. Such traffic is bridged, so the rules belong to the bridge family. The rules match on addresses,
/// because not every kernel can match a bridge's name. Link-local IPv6 addresses do not reveal their network, so the
/// last rule matches on the group of the containers' interfaces.
fn between_containers(networks: &[Network], links: &BTreeSet<Link>) -> Vec<Vec<Expression>> {
    let mut chain = Vec::new();
    for network in networks.iter().filter(|network| !network.icc) {
        for link in links.iter().filter(|link| link.bridge == network.bridge) {
            chain.extend(linked(link));
        }
        for subnet in network.pools().map(|pool| pool.subnet) {
            let carries = Carries(Family::of(subnet.address()));
            chain.push(vec![carries, SourceIn(subnet, true), DestinationIn(subnet, true), Drop]);
        }
    }
    if networks.iter().any(|network| !network.icc) {
        chain.push(vec![Carries(Family::Ip6), InputGroupIs(NO_ICC_GROUP), OutputGroupIs(NO_ICC_GROUP), Drop]);
    }
    chain
}

fn linked(link: &Link) -> [Vec<Expression>; 2] {
    let rule = |from: Ipv4Addr, to: Ipv4Addr, port| {
        let from = Subnet::new(from, 32);
        let to = Subnet::new(to, 32);
        let carries = Carries(Family::Ip);
        vec![carries, SourceIn(from, true), DestinationIn(to, true), Protocol(link.protocol), port, Accept]
    };
    [rule(link.from, link.to, DestinationPort(link.port)), rule(link.to, link.from, SourcePort(link.port))]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dual_stack::model::Protocol as Transport;

    fn network(bridge: &str, subnet: &str) -> Network {
        Network {
            bridge: bridge.into(),
            pool: Some(Pool::new(subnet.parse().unwrap(), None, None)),
            icc: true,
            masquerade: true,
            ..Network::default()
        }
    }

    fn find<'a>(chains: &'a [Chain], name: &str, family: Family) -> &'a Chain {
        chains.iter().find(|chain| chain.name == name && chain.family == family).unwrap()
    }

    fn chains_of(networks: &[Network]) -> Vec<Chain> {
        chains(networks, &BTreeSet::new(), Circumstances { publishes: true, ..Circumstances::default() })
    }

    #[test]
    fn an_internal_network_goes_nowhere() {
        let mut internal = network("br1", "10.1.0.0/16");
        internal.internal = true;
        let chains = chains_of(&[internal]);
        let forward = find(&chains, "forward", Family::Ip);
        assert!(forward.rules[1..].iter().all(|rule| rule.last() == Some(&Drop)));
        let masquerades = find(&chains, "postrouting", Family::Ip).rules.iter();
        assert!(masquerades.clone().all(|rule| !rule.contains(&OutputIs("br1".into(), false))));
    }

    #[test]
    fn without_ports_masquerading_can_be_off() {
        let mut plain = network("br1", "10.1.0.0/16");
        plain.masquerade = false;
        let chains = chains(&[plain], &BTreeSet::new(), Circumstances::default());
        assert!(chains.iter().flat_map(|chain| &chain.rules).all(|rule| !rule.contains(&Masquerade)));
    }

    #[test]
    fn callers_keep_their_address_where_answers_pass_by_us() {
        let masked = |sees| {
            let now = Circumstances { publishes: true, sees_bridged: (sees, false) };
            let chains = chains(&[network("br1", "10.1.0.0/16")], &BTreeSet::new(), now);
            find(&chains, "postrouting", Family::Ip).rules.iter().any(|rule| rule.contains(&Redirected))
        };
        assert!(masked(false) && !masked(true));
    }

    #[test]
    fn ipv6_has_the_same_walls_once_a_network_has_it() {
        let mut both = network("br1", "10.1.0.0/16");
        let before = chains_of(std::slice::from_ref(&both));
        assert!(before.iter().all(|chain| chain.family != Family::Ip6 || chain.rules.is_empty()));
        both.pool6 = Some(Pool::new("fd00::/64".parse().unwrap(), None, None));
        let chains = chains_of(&[both, network("br2", "10.2.0.0/16")]);
        let forward = |family| find(&chains, "forward", family).rules.clone();
        assert_eq!(forward(Family::Ip6), forward(Family::Ip)[..4], "br2 has no IPv6");
    }

    #[test]
    fn icc_off_leaves_links_both_ways_and_nothing_else() {
        let mut closed = network("docker0", "172.17.0.0/16");
        closed.icc = false;
        let link = Link {
            bridge: "docker0".into(),
            from: Ipv4Addr::new(172, 17, 0, 3),
            to: Ipv4Addr::new(172, 17, 0, 2),
            protocol: Transport::Tcp,
            port: 80,
        };
        let networks = [closed, network("br2", "172.18.0.0/16")];
        let chains = chains(&networks, &BTreeSet::from([link]), Circumstances::default());
        let bridge = find(&chains, "forward", Family::Bridge);
        assert_eq!(bridge.rules.len(), 4);
        assert!(bridge.rules[0].contains(&DestinationPort(80)) && bridge.rules[1].contains(&SourcePort(80)));
        assert_eq!(bridge.rules[2].last(), Some(&Drop));
    }
}
