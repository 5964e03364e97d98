//! The API's objects, with only the fields that policies depend on. Objects that differ only in other fields compare
//! equal.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::Deserialize;

pub(crate) type Labels = BTreeMap<String, String>;

pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;
const SCTP: u8 = 132;

macro_rules! structs {
    ($($(#[$doc:meta])* $vis:vis struct $name:ident { $($(#[$note:meta])* $field:ident: $type:ty),* $(,)? })*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        $vis struct $name {
            $($(#[$note])* pub(crate) $field: $type,)*
        }
    )*};
}

structs! {
    pub(crate) struct Metadata {
        name: String,
        namespace: String,
        uid: String,
        labels: Labels,
        annotations: Annotations,
        creation_timestamp: String,
        deletion_timestamp: Option<String>,
    }
    pub(crate) struct Annotations {
        /// The UID by which kubelet knows a static pod.
        #[serde(rename = "kubernetes.io/config.mirror")]
        mirror: Option<String>,
    }

    /// A Namespace, from the API's JSON.
    pub struct Namespace { metadata: Metadata }

    /// A Pod, from the API's JSON.
    pub struct Pod { metadata: Metadata, spec: PodSpec, status: PodStatus }
    pub(crate) struct PodSpec { host_network: bool, containers: Vec<Container>, init_containers: Vec<Container> }
    pub(crate) struct Container { ports: Vec<ContainerPort>, restart_policy: String }
    pub(crate) struct ContainerPort { name: String, protocol: String, container_port: u16 }
    pub(crate) struct PodStatus {
        phase: String,
        #[serde(rename = "podIP")]
        pod_ip: String,
    }

    /// A NetworkPolicy, from the API's JSON, in which the server has filled in `policyTypes`.
    pub struct Policy { metadata: Metadata, spec: PolicySpec }
    pub(crate) struct PolicySpec {
        pod_selector: Selector,
        policy_types: Vec<String>,
        ingress: Vec<PolicyRule>,
        egress: Vec<PolicyRule>,
    }
    /// An ingress or egress rule. An empty list of peers or ports allows all of them.
    pub(crate) struct PolicyRule {
        #[serde(rename = "from", alias = "to")]
        peers: Vec<Peer>,
        ports: Vec<PolicyPort>,
    }
    pub(crate) struct Peer { pod_selector: Option<Selector>, namespace_selector: Option<Selector>, ip_block: Option<IpBlock> }
    pub(crate) struct IpBlock { cidr: String, except: Vec<String> }
    pub(crate) struct PolicyPort { protocol: String, port: Option<NumberOrName>, end_port: Option<u16> }
    pub(crate) struct Selector { match_labels: Labels, match_expressions: Vec<Requirement> }
    pub(crate) struct Requirement { key: String, operator: String, values: Vec<String> }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(untagged)]
pub(crate) enum NumberOrName {
    Number(u16),
    Name(String),
}

/// What a [`PolicyPort`] allows.
pub(crate) enum Ports<'a> {
    Numbers(RangeInclusive<u16>),
    /// A named port, whose number depends on the destination pod.
    Named(&'a str),
}

impl PolicyPort {
    pub(crate) fn ports(&self) -> Ports<'_> {
        match &self.port {
            None => Ports::Numbers(0..=u16::MAX),
            Some(NumberOrName::Number(first)) => Ports::Numbers(*first..=self.end_port.unwrap_or(*first)),
            Some(NumberOrName::Name(name)) => Ports::Named(name),
        }
    }
}

pub(crate) fn protocol_number(name: &str) -> Option<u8> {
    match name {
        "TCP" | "" => Some(TCP),
        "UDP" => Some(UDP),
        "SCTP" => Some(SCTP),
        _ => None,
    }
}

impl Selector {
    pub(crate) fn matches(&self, labels: &Labels) -> bool {
        self.match_labels.iter().all(|(key, value)| labels.get(key) == Some(value))
            && self.match_expressions.iter().all(|requirement| requirement.matches(labels))
    }
}

impl Requirement {
    fn matches(&self, labels: &Labels) -> bool {
        let value = labels.get(&self.key);
        match self.operator.as_str() {
            "In" => value.is_some_and(|value| self.values.contains(value)),
            "NotIn" => value.is_none_or(|value| !self.values.contains(value)),
            "Exists" => value.is_some(),
            "DoesNotExist" => value.is_none(),
            _ => false,
        }
    }
}

impl Pod {
    /// Returns the numbers of the ports with this name in the pod's containers and sidecars.
    pub(crate) fn ports_named(&self, name: &str, protocol: u8) -> impl Iterator<Item = u16> {
        let sidecars = self.spec.init_containers.iter().filter(|it| it.restart_policy == "Always");
        let ports = self.spec.containers.iter().chain(sidecars).flat_map(|container| &container.ports);
        ports
            .filter(move |port| port.name == name && protocol_number(&port.protocol) == Some(protocol))
            .map(|port| port.container_port)
    }
}
