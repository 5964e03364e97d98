//! Compiles the API's objects into chains and sets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use crate::objects::{Labels, Peer, PolicyPort, PolicyRule, Ports, TCP, UDP, protocol_number};
use crate::{Cluster, Condition, End, Filter, Node, Pod, Policy, Rule, Verdict, addresses};

/// The protocols of DNS, each with the name of its port in CoreDNS's pods.
const DNS_PORTS: [(u8, &str); 2] = [(UDP, "dns"), (TCP, "dns-tcp")];
/// The maximum length of a policy's name inside the name of a chain or set, which is limited to 255 bytes.
const LONGEST_NAME: usize = 150;

/// The filter that enforces the cluster's policies for the pods of one node.
#[must_use]
pub fn compile(cluster: &Cluster<'_>, node: &Node) -> Filter {
    let owners = addresses::owners(&cluster.pods, node);
    let mut policies: BTreeMap<&String, Vec<&Policy>> = BTreeMap::new();
    for policy in &cluster.policies {
        policies.entry(&policy.metadata.namespace).or_default().push(policy);
    }
    let mut compiler = Compiler::new(cluster, node, &owners);
    for (&address, pod) in &owners {
        if !node.range.contains(&address) && !node.sandboxes.contains_key(&address) {
            continue;
        }
        let nearby = policies.get(&pod.metadata.namespace).into_iter().flatten().copied();
        let selecting = nearby.filter(|policy| policy.spec.pod_selector.matches(&pod.metadata.labels));
        for direction in Direction::BOTH {
            let isolating: Vec<_> = selecting.clone().filter(|it| direction.is_covered_by(it)).collect();
            if !isolating.is_empty() {
                compiler.isolate(address, direction, &isolating);
            }
        }
    }
    for (&address, sandbox) in &node.sandboxes {
        if !owners.contains_key(&address) && policies.contains_key(&sandbox.namespace) {
            compiler.filter.unknown.insert(address);
            Direction::BOTH.into_iter().for_each(|direction| compiler.isolate(address, direction, &[]));
        }
    }
    compiler.filter
}

#[derive(Clone, Copy, PartialEq)]
enum Direction {
    Ingress,
    Egress,
}

impl Direction {
    const BOTH: [Self; 2] = [Self::Ingress, Self::Egress];

    fn name(self) -> &'static str {
        match self {
            Self::Ingress => "ingress",
            Self::Egress => "egress",
        }
    }

    fn peer(self) -> End {
        match self {
            Self::Ingress => End::Source,
            Self::Egress => End::Destination,
        }
    }

    fn rules(self, policy: &Policy) -> &[PolicyRule] {
        match self {
            Self::Ingress => &policy.spec.ingress,
            Self::Egress => &policy.spec.egress,
        }
    }

    fn is_covered_by(self, policy: &Policy) -> bool {
        policy.spec.policy_types.iter().any(|kind| kind.eq_ignore_ascii_case(self.name()))
    }
}

struct Compiler<'a> {
    node: &'a Node,
    namespaces: BTreeMap<&'a str, &'a Labels>,
    /// The pods with their addresses, by namespace.
    pods: BTreeMap<&'a str, Vec<(Ipv4Addr, &'a Pod)>>,
    /// Maps each peer to the name of its set. Equal peers share a set. If the peer has no namespace selector, the key
    /// includes the policy's namespace.
    peer_sets: BTreeMap<(Option<&'a str>, &'a Peer), String>,
    /// The alternative conditions that match each named port, by protocol and name.
    named_ports: BTreeMap<(u8, &'a str), Vec<Vec<Condition>>>,
    filter: Filter,
}

impl<'a> Compiler<'a> {
    fn new(cluster: &Cluster<'a>, node: &'a Node, owners: &BTreeMap<Ipv4Addr, &'a Pod>) -> Self {
        let mut pods: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (&address, &pod) in owners {
            pods.entry(&pod.metadata.namespace).or_default().push((address, pod));
        }
        let namespaces = cluster.namespaces.iter().map(|it| (it.metadata.name.as_str(), &it.metadata.labels));
        Self {
            node,
            namespaces: namespaces.collect(),
            pods,
            peer_sets: BTreeMap::new(),
            named_ports: BTreeMap::new(),
            filter: Filter::default(),
        }
    }

    fn isolate(&mut self, address: Ipv4Addr, direction: Direction, policies: &[&'a Policy]) {
        // A Service may route a pod's connection back to the same pod.
        let mut rules =
            vec![(vec![Condition::Between(direction.peer(), address..=address)], Verdict::Accept)];
        if direction == Direction::Egress {
            rules.extend(DNS_PORTS.map(|port| self.dns_rule(policies, port)));
        }
        for policy in policies {
            rules.push((Vec::new(), Verdict::Jump(self.policy_chain(policy, direction))));
        }
        rules.push((Vec::new(), Verdict::Drop));
        let name = format!("{}/{address}", direction.name());
        self.filter.chains.insert(name.clone(), rules);
        match direction {
            Direction::Ingress => self.filter.ingress.insert(address, name),
            Direction::Egress => self.filter.egress.insert(address, name),
        };
    }

    fn policy_chain(&mut self, policy: &'a Policy, direction: Direction) -> String {
        let metadata = &policy.metadata;
        let mut name =
            format!("{}/{}/{:.LONGEST_NAME$}", direction.name(), metadata.namespace, metadata.name);
        if metadata.name.len() > LONGEST_NAME {
            name = format!("{name:.LONGEST_NAME$}_{}", metadata.uid);
        }
        if self.filter.chains.contains_key(&name) {
            return name;
        }
        let mut rules = Vec::new();
        for (index, rule) in direction.rules(policy).iter().enumerate() {
            let verdict = self.check_peers(format!("{name}/{index}"), policy, rule, direction.peer());
            if rule.ports.is_empty() {
                rules.push((Vec::new(), verdict.clone()));
            }
            for port in &rule.ports {
                rules.extend(self.alternatives(port).into_iter().map(|it| (it, verdict.clone())));
            }
        }
        self.filter.chains.insert(name.clone(), rules);
        name
    }

    /// Returns the verdict for a packet that matches one of the rule's ports. If the rule names peers, the verdict
    /// jumps to a new chain that accepts only those peers.
    fn check_peers(&mut self, chain: String, policy: &'a Policy, rule: &'a PolicyRule, end: End) -> Verdict {
        if rule.peers.is_empty() {
            return Verdict::Accept;
        }
        let mut allowed = Vec::new();
        for (index, peer) in rule.peers.iter().enumerate() {
            if let Some(block) = &peer.ip_block {
                allowed.extend(block.ranges().into_iter().map(|range| Condition::Between(end, range)));
            } else {
                allowed.push(Condition::InSet(end, self.peer_set(format!("{chain}/{index}"), policy, peer)));
            }
        }
        let rules = allowed.into_iter().map(|condition| (vec![condition], Verdict::Accept));
        self.filter.chains.insert(chain.clone(), rules.collect());
        Verdict::Jump(chain)
    }

    /// Returns the name of the set of pods that a peer selects. If no such set exists yet, creates it under `name`.
    fn peer_set(&mut self, name: String, policy: &'a Policy, peer: &'a Peer) -> String {
        let key = (peer.namespace_selector.is_none().then_some(policy.metadata.namespace.as_str()), peer);
        if let Some(known) = self.peer_sets.get(&key) {
            return known.clone();
        }
        let namespaces = self.pods.iter().filter(|(name, _)| self.selects_namespace(policy, peer, name));
        let pods = namespaces.flat_map(|(_, pods)| pods);
        let selected = pods.filter(|(_, pod)| selects_pod(peer, &pod.metadata.labels));
        let members = selected.map(|(address, _)| *address).collect();
        self.filter.sets.insert(name.clone(), members);
        self.peer_sets.insert(key, name.clone());
        name
    }

    fn selects_namespace(&self, policy: &Policy, peer: &Peer, namespace: &str) -> bool {
        match &peer.namespace_selector {
            Some(selector) => self.namespaces.get(namespace).is_some_and(|labels| selector.matches(labels)),
            // A peer with none of the known fields comes from a later Kubernetes version, and selects nothing.
            None => peer.pod_selector.is_some() && namespace == policy.metadata.namespace,
        }
    }

    /// Translates a policy's port into alternatives, each of which is a list of conditions. A packet matches the port
    /// if it meets all conditions of one alternative. A named port gets one alternative for each number that pods give
    /// to that name.
    fn alternatives(&mut self, port: &'a PolicyPort) -> Vec<Vec<Condition>> {
        let Some(protocol) = protocol_number(&port.protocol) else { return Vec::new() };
        let name = match port.ports() {
            Ports::Numbers(range) => return vec![vec![Condition::Ports(protocol, range)]],
            Ports::Named(name) => name,
        };
        if let Some(known) = self.named_ports.get(&(protocol, name)) {
            return known.clone();
        }
        let mut servers: BTreeMap<u16, BTreeSet<Ipv4Addr>> = BTreeMap::new();
        for (address, pod) in self.pods.values().flatten() {
            for number in pod.ports_named(name, protocol) {
                servers.entry(number).or_default().insert(*address);
            }
        }
        let mut all = Vec::new();
        for (number, addresses) in servers {
            let set = format!("port/{name}/{protocol}/{number}");
            self.filter.sets.insert(set.clone(), addresses.into_iter().collect());
            all.push(vec![
                Condition::Ports(protocol, number..=number),
                Condition::InSet(End::Destination, set),
            ]);
        }
        self.named_ports.insert((protocol, name), all.clone());
        all
    }

    /// Returns the rule for queries to cluster DNS. Our DNS server listens on a port of the node, but users write their
    /// policies for CoreDNS. So the policies are evaluated as if the query went to port 53 of a CoreDNS pod.
    fn dns_rule(&self, policies: &[&Policy], (protocol, port_name): (u8, &str)) -> Rule {
        let is_port = |port: &PolicyPort| match port.ports() {
            _ if protocol_number(&port.protocol) != Some(protocol) => false,
            Ports::Numbers(range) => range.contains(&53),
            Ports::Named(name) => name == port_name,
        };
        let allows = |policy: &&Policy| {
            let mut open =
                policy.spec.egress.iter().filter(|it| it.ports.is_empty() || it.ports.iter().any(is_port));
            open.any(|rule| rule.peers.is_empty() || rule.peers.iter().any(|peer| self.is_dns(policy, peer)))
        };
        let address = *self.node.dns_listener.ip();
        let port = self.node.dns_listener.port();
        let query = vec![
            Condition::Between(End::Destination, address..=address),
            Condition::Ports(protocol, port..=port),
        ];
        (query, if policies.iter().any(allows) { Verdict::Accept } else { Verdict::Drop })
    }

    fn is_dns(&self, policy: &Policy, peer: &Peer) -> bool {
        if let Some(block) = &peer.ip_block {
            let addresses = [self.node.dns_service, *self.node.dns_listener.ip(), *self.node.range.start()];
            return block
                .ranges()
                .iter()
                .any(|range| addresses.iter().any(|address| range.contains(address)));
        }
        self.selects_namespace(policy, peer, "kube-system")
            && selects_pod(peer, &Labels::from([("k8s-app".into(), "kube-dns".into())]))
    }
}

fn selects_pod(peer: &Peer, labels: &Labels) -> bool {
    peer.pod_selector.as_ref().is_none_or(|selector| selector.matches(labels))
}
