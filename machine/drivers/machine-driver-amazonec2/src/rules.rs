//! Computes the inbound rules that a machine's security groups need, and the changes that lead to them.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use kube_core::layout::API_PORT;
use machine_core::firewall::{Ports, Rules, Source};
use machine_core::ports::{FLEET_PORT, KV_PEER_PORT, KV_PORT, OVERLAY_PORT, REPLICATION_PORT, SWARM_PORT};

const INTERNET: &str = "0.0.0.0/0";
/// The description that marks a rule as managed for a cluster. Rules without such a mark belong to the user.
const MEMBER: &str = "rmachine: cluster member";
const WORKSTATION: &str = "rmachine: workstation";
/// The description of the rules that the user has added with `cluster port`.
const CLUSTER_PORT: &str = "rmachine: cluster port";
pub(crate) const ALL_PROTOCOLS: &str = "-1";

/// A security group rule with a single source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    /// `tcp`, `udp`, or `-1` for all.
    pub(crate) protocol: String,
    pub(crate) ports: RangeInclusive<u16>,
    /// An IPv4 or IPv6 network; empty for any other kind of source.
    pub(crate) source: String,
    pub(crate) description: String,
}

impl Rule {
    /// A port that is open to the internet.
    pub(crate) fn public(protocol: &str, port: u16) -> Self {
        Self {
            protocol: protocol.into(),
            ports: port..=port,
            source: INTERNET.into(),
            description: String::new(),
        }
    }

    /// A rule of `cluster port add`.
    pub(crate) fn of_user(ports: Ports, source: Source) -> Self {
        Self {
            protocol: ports.protocol().to_string(),
            ports: ports.numbers(),
            source: source.to_string(),
            description: CLUSTER_PORT.into(),
        }
    }

    pub(crate) fn admits_member(&self) -> bool {
        self.description == MEMBER
    }

    /// Returns what the rule opens in terms of `cluster port`, which is nothing for members and workstations.
    pub(crate) fn openings(&self) -> Rules {
        if self.description.starts_with(WORKSTATION) { Rules::new() } else { self.removable() }
    }

    /// Returns the openings by which the rule can be removed. Those of a workstation end with its user.
    pub(crate) fn removable(&self) -> Rules {
        if self.admits_member() {
            return Rules::new();
        }
        let ranges = if self.protocol == ALL_PROTOCOLS {
            vec!["1-65535/tcp".into(), "1-65535/udp".into()]
        } else {
            vec![format!("{}-{}/{}", self.ports.start().max(&1), self.ports.end(), self.protocol)]
        };
        ranges.iter().filter_map(|range| range.parse().ok().zip(self.source.parse().ok())).collect()
    }

    /// Whether this rule includes the ports of `other`, regardless of their sources.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        let has_ports = self.ports.contains(other.ports.start()) && self.ports.contains(other.ports.end());
        self.protocol == ALL_PROTOCOLS || self.protocol == other.protocol && has_ports
    }

    /// Returns whether EC2, which ignores descriptions, considers the two rules equal.
    pub(crate) fn duplicates(&self, other: &Self) -> bool {
        (&self.protocol, &self.ports, &self.source) == (&other.protocol, &other.ports, &other.source)
    }
}

/// Returns the rules of a cluster member. By default a security group is limited to 60 rules, so neighbouring ports
/// share a rule.
pub(crate) fn of_cluster(members: &[IpAddr], workstation: Option<IpAddr>) -> Vec<Rule> {
    let mut rules = Vec::new();
    for member in members.iter().filter(|member| member.is_ipv4()) {
        rules.push(rule("tcp", SWARM_PORT..=KV_PEER_PORT, member, MEMBER));
        rules.push(rule("tcp", FLEET_PORT..=FLEET_PORT, member, MEMBER));
        // The ports in between are those of encrypted overlays and pod networks.
        rules.push(rule("udp", OVERLAY_PORT..=REPLICATION_PORT, member, MEMBER));
    }
    if let Some(workstation) = workstation.filter(|it| it.is_ipv4() && !members.contains(it)) {
        rules.extend([KV_PORT, FLEET_PORT].map(|port| rule("tcp", port..=port, &workstation, WORKSTATION)));
    }
    rules
}

/// Returns the additional rules of a member that runs Kubernetes. They open the API server's port to the workstation,
/// and every TCP and UDP port to the members, because load balancers and pods' host ports may use any port of a node.
pub(crate) fn of_kubernetes(members: &[IpAddr], workstation: Option<IpAddr>) -> Vec<Rule> {
    let of_member = |it| ["tcp", "udp"].map(|protocol| rule(protocol, 0..=u16::MAX, it, MEMBER));
    let workstation = workstation.filter(|it| it.is_ipv4() && !members.contains(it));
    let of_workstation = workstation.map(|it| rule("tcp", API_PORT..=API_PORT, &it, WORKSTATION));
    members.iter().filter(|member| member.is_ipv4()).flat_map(of_member).chain(of_workstation).collect()
}

fn rule(protocol: &str, ports: RangeInclusive<u16>, source: &IpAddr, description: &str) -> Rule {
    Rule { protocol: protocol.into(), ports, source: format!("{source}/32"), description: description.into() }
}

/// Adds `store` to the description of each rule that admits this workstation, so that the workstations of a team do not
/// remove each other's rules.
pub(crate) fn sign(rules: &mut [Rule], store: &str) {
    for rule in rules.iter_mut().filter(|rule| rule.description == WORKSTATION) {
        rule.description = format!("{WORKSTATION} {store}");
    }
}

/// Returns the rules of a machine's own group that its cluster no longer needs. An empty `wanted` means that the
/// machine leaves the cluster.
pub(crate) fn outdated(existing: &[Rule], wanted: &[Rule], keeps_workstation: bool) -> Vec<Rule> {
    // Earlier releases opened these ports to the internet.
    let public = [KV_PORT, KV_PEER_PORT, FLEET_PORT].map(|port| Rule::public("tcp", port));
    let is_replaced = |rule: &Rule| match rule.description.strip_prefix(WORKSTATION) {
        Some("") => true,
        Some(_) => wanted.is_empty() || wanted.iter().any(|it| it.description == rule.description),
        None => public.contains(rule),
    };
    let is_managed = |rule: &&Rule| rule.description == MEMBER || !keeps_workstation && is_replaced(rule);
    existing
        .iter()
        .filter(is_managed)
        .filter(|rule| !wanted.iter().any(|it| it.duplicates(rule)))
        .cloned()
        .collect()
}

/// Returns the rules of `cluster port` that all of these groups have, and the default rules for `needed` ports that
/// those rules have replaced in any of them.
pub(crate) fn inherited(groups: &[Vec<Rule>], needed: &[u16]) -> (Vec<Rule>, Vec<Rule>) {
    let mut common = groups.first().cloned().unwrap_or_default();
    common.retain(|rule| rule.description == CLUSTER_PORT && groups.iter().all(|group| group.contains(rule)));
    let mut replaced: Vec<Rule> = needed.iter().map(|port| Rule::public("tcp", *port)).collect();
    replaced.retain(|rule| common.iter().any(|it| it.covers(rule)));
    replaced.retain(|rule| !groups.iter().all(|group| group.iter().any(|it| it.duplicates(rule))));
    (common, replaced)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_or_all_protocols_cover_a_port() {
        let ssh = Rule::public("tcp", 22);
        assert!(Rule { ports: 0..=65535, ..ssh.clone() }.covers(&ssh) && Rule::public("-1", 0).covers(&ssh));
        assert!(
            !Rule::public("udp", 22).covers(&ssh) && !Rule { ports: 23..=80, ..ssh.clone() }.covers(&ssh)
        );
    }

    #[test]
    fn members_reach_each_others_tunnels() {
        let rules = of_cluster(&[IpAddr::from([192, 0, 2, 1])], None);
        for port in [4789, 4790, 4793] {
            assert!(rules.iter().any(|it| it.covers(&Rule::public("udp", port))), "{port}");
        }
    }

    #[test]
    fn the_workstation_reaches_only_the_api_server_of_kubernetes() {
        let [member, desk] = [1, 2].map(|host| IpAddr::from([192, 0, 2, host]));
        let rules = of_kubernetes(&[member], Some(desk));
        let shown: Vec<String> =
            rules.iter().map(|it| format!("{} {} {:?}", it.source, it.protocol, it.ports)).collect();
        assert_eq!(
            shown,
            ["192.0.2.1/32 tcp 0..=65535", "192.0.2.1/32 udp 0..=65535", "192.0.2.2/32 tcp 6443..=6443"]
        );
        assert_eq!(outdated(&rules, &[], false), rules);
    }

    #[test]
    fn only_the_clusters_own_rules_are_revoked() {
        let [a, b, desk] = [1, 2, 3].map(|host| IpAddr::from([192, 0, 2, host]));
        let old = Rule::public("tcp", KV_PORT);
        let users = Rule::public("udp", OVERLAY_PORT);
        let existing = [of_cluster(&[a, b], Some(desk)), vec![old.clone(), users]].concat();
        assert_eq!(outdated(&existing, &of_cluster(&[a], None), true), of_cluster(&[b], None));
        assert_eq!(outdated(&existing, &of_cluster(&[a, b], Some(desk)), false), [old]);
        assert_eq!(outdated(&existing, &[], false), existing[..existing.len() - 1]);
    }
}
