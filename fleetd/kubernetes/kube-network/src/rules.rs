//! Builds the nftables table `kube-services`. This module does no I/O.
//!
//! ```text
//! services         matches an address and port, or a node port     ──▶  one of the chains below
//! sources/PORT     checks a load balancer's allowed source ranges  ──▶  external/PORT
//! external/PORT    applies the external traffic policy             ──▶  cluster/PORT or local/PORT
//! cluster/PORT     picks a random endpoint or, with session affinity, the client's previous endpoint
//! local/PORT       like cluster/PORT, but picks only from this node's endpoints
//! ```
//!
//! Only a connection's first packet gets here, and its cost does not depend on the number of Services.
//!
//! A client's source address is preserved unless the reply would then bypass this node. So an external client's address
//! is preserved whenever the endpoint is on the node that the client connected to. Unlike with kube-proxy, this holds
//! even under the traffic policy `Cluster`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use engine_net::dual_stack::model::Protocol;
use engine_net::dual_stack::pods::SERVICE_MARK;
use engine_net::dual_stack::table::Statement::*;
use engine_net::dual_stack::table::{Hook, Key, Member, Rule, Set, Table};

use crate::services::{Kind, Port, Proxy, Target};
use crate::{Settings, Subnet};

const SERVICES: &str = "services";
const REFUSE: &str = "refuse";
const ADDRESSES: &str = "addresses";
const NODE_PORTS: &str = "node-ports";
const CLUSTER_IPS: &str = "cluster-ips";
const HAIRPINS: &str = "hairpins";
/// The priority of the NAT hooks, which run after those of published ports and host ports.
const PRIORITY: i32 = -99;

pub(crate) fn table(settings: &Settings, proxy: &Proxy) -> Table {
    let mut table = Table::default();
    let mut addresses = BTreeMap::new();
    let mut node_ports = BTreeMap::new();
    let mut cluster_ips = Vec::new();
    let mut hairpins = Vec::new();
    for port in &proxy.ports {
        let mut chains = Chains { table: &mut table, port, pods: settings.pods, own_range: proxy.own_range };
        for &(frontend, kind) in &port.frontends {
            let chain = match kind {
                Kind::ClusterIp => chains.endpoints(port.internal_is_local),
                Kind::NodePort | Kind::ExternalIp => chains.external(),
                Kind::LoadBalancer => chains.load_balancer(),
            };
            match frontend.address {
                Some(ip) => addresses.insert(Member::AddressAndPort(ip, port.protocol, frontend.port), chain),
                None => node_ports.insert(Member::Port(port.protocol, frontend.port), chain),
            };
            if kind == Kind::ClusterIp {
                cluster_ips.extend(frontend.address.map(Member::Address));
            }
        }
        // An endpoint that was written by hand names no node, but may still be on this node.
        let may_be_here = |target: &&Target| {
            target.is_local || proxy.own_range.is_none_or(|own| own.contains((*target.address.ip()).into()))
        };
        let pods = port.cluster.iter().chain(&port.local).filter(may_be_here).map(|it| *it.address.ip());
        hairpins.extend(pods.filter(|ip| *ip != settings.node_address).map(|ip| Member::Addresses(ip, ip)));
    }
    table.sets.insert(ADDRESSES.into(), Set::Map(Key::DestinationAndPort, addresses));
    table.sets.insert(NODE_PORTS.into(), Set::Map(Key::Port, node_ports));
    table.sets.insert(CLUSTER_IPS.into(), Set::Members(Key::Destination, cluster_ips));
    table.sets.insert(HAIRPINS.into(), Set::Members(Key::SourceAndDestination, hairpins));
    add_fixed_chains(&mut table, settings);
    table
}

fn add_fixed_chains(table: &mut Table, settings: &Settings) {
    let is_cluster_ip = || InSet(Key::Destination, CLUSTER_IPS.into());
    let loopback = Subnet::new(Ipv4Addr::LOCALHOST, 8);
    let services = vec![
        vec![is_cluster_ip(), SourceIn(settings.pods, false), Mark(SERVICE_MARK)],
        vec![Dispatch(Key::DestinationAndPort, ADDRESSES.into())],
        vec![is_cluster_ip(), Goto(REFUSE.into())],
        // Drop rather than refuse: the Service may appear in a moment, and the client's retransmission then succeeds.
        vec![DestinationIn(settings.services, true), Drop],
        vec![DestinationIn(loopback, false), DestinationIsLocal, Dispatch(Key::Port, NODE_PORTS.into())],
    ];
    table.chain(SERVICES, None, services);
    table.chain(REFUSE, None, vec![vec![ProtocolIs(Protocol::Tcp), Reset], vec![Reject]]);
    table.chain("prerouting", Some(Hook::Prerouting(PRIORITY)), vec![vec![Goto(SERVICES.into())]]);
    table.chain("output", Some(Hook::Output(PRIORITY)), vec![vec![Goto(SERVICES.into())]]);
    let masquerade = vec![
        vec![Redirected, Marked(SERVICE_MARK), Masquerade],
        // If a Service routes a pod to itself, the pod would drop the packet because the source is its own address.
        vec![Redirected, InSet(Key::SourceAndDestination, HAIRPINS.into()), Masquerade],
    ];
    table.chain("postrouting", Some(Hook::Postrouting), masquerade);
}

/// Adds a port's chains as they are needed. Each method returns the name of its chain.
struct Chains<'a> {
    table: &'a mut Table,
    port: &'a Port,
    pods: Subnet,
    own_range: Option<Subnet>,
}

impl Chains<'_> {
    fn load_balancer(&mut self) -> String {
        let external = self.external();
        let Some(sources) = &self.port.sources else { return external };
        let allowed = sources.iter().map(|range| vec![SourceIn(*range, true), Goto(external.clone())]);
        self.add("sources", allowed.chain([vec![Drop]]).collect())
    }

    fn external(&mut self) -> String {
        let anywhere = Goto(self.endpoints(false));
        let rules = if self.port.external_is_local {
            // `externalTrafficPolicy: Local` applies only to external clients. A node's pods and programs must reach
            // the Service even without a local endpoint.
            vec![
                vec![SourceIn(self.pods, true), anywhere.clone()],
                vec![SourceIsLocal, Mark(SERVICE_MARK), anywhere],
                vec![Goto(self.endpoints(true))],
            ]
        } else {
            let own_pods = self.own_range.map(|range| vec![SourceIn(range, true), anywhere.clone()]);
            own_pods.into_iter().chain([vec![Mark(SERVICE_MARK), anywhere]]).collect()
        };
        self.add("external", rules)
    }

    fn endpoints(&mut self, local: bool) -> String {
        let port = self.port;
        let (kind, targets) = if local { ("local", &port.local) } else { ("cluster", &port.cluster) };
        let name = format!("{kind}/{}", port.id);
        if port.cluster.is_empty() && port.local.is_empty() {
            return REFUSE.into();
        }
        if self.table.chains.contains_key(&name) {
            return name;
        }
        let mut returning: Vec<Rule> = Vec::new();
        let mut new: Vec<Rule> = Vec::new();
        for (index, target) in targets.iter().enumerate() {
            // Each target takes one in `remaining` of the connections that the earlier rules left, which gives equal
            // shares.
            let remaining = (targets.len() - index) as u32;
            let mut rule = if remaining > 1 { vec![OneIn(remaining)] } else { Vec::new() };
            if let Some(timeout) = port.affinity {
                let set = format!(
                    "clients/{}/{}/{}/{}",
                    port.id,
                    target.address.ip(),
                    target.address.port(),
                    timeout.as_secs()
                );
                self.table.sets.insert(set.clone(), Set::Recent(timeout));
                returning
                    .push(redirect(vec![InSet(Key::Source, set.clone()), Remember(set.clone())], target));
                rule.push(Remember(set));
            }
            new.push(redirect(rule, target));
        }
        returning.extend(new);
        match targets.last() {
            // Other nodes have endpoints. A load balancer takes silence as a reason to try them.
            None => returning.push(vec![Drop]),
            // Fall back to the last endpoint when the affinity sets are full.
            Some(last) if port.affinity.is_some() => returning.push(redirect(Vec::new(), last)),
            Some(_) => {}
        }
        self.add(kind, returning)
    }

    fn add(&mut self, kind: &str, rules: Vec<Rule>) -> String {
        let name = format!("{kind}/{}", self.port.id);
        self.table.chain(&name, None, rules);
        name
    }
}

fn redirect(mut rule: Rule, target: &Target) -> Rule {
    if target.is_local {
        rule.push(Unmark(SERVICE_MARK));
    }
    rule.push(RedirectTo(target.address));
    rule
}
