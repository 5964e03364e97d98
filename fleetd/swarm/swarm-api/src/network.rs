//! Swarm networks, and the addresses and ports of services.

use serde::{Deserialize, Serialize};

use crate::{Driver, Labels, Timestamp, Version, is_zero};

/// How a service is reached.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct EndpointSpec {
    pub mode: EndpointMode,
    #[serde(skip_serializing_if = "is_zero")]
    pub ports: Vec<PortConfig>,
}

keyword! {
    /// Whether a service's name resolves to one virtual address or to all its tasks.
    EndpointMode, "invalid resolution mode: {:?}": Vip = "vip", Dnsrr = "dnsrr"
}

/// A published port.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PortConfig {
    #[serde(skip_serializing_if = "is_zero")]
    pub name: String,
    pub protocol: Protocol,
    #[serde(skip_serializing_if = "is_zero")]
    pub target_port: u32,
    #[serde(skip_serializing_if = "is_zero")]
    pub published_port: u32,
    pub publish_mode: PublishMode,
}

keyword! {
    /// The transport of a port.
    Protocol, "invalid protocol: {:?}": Tcp = "tcp", Udp = "udp", Sctp = "sctp"
}

keyword! {
    /// Whether a port is published on every node, or only on its task's node.
    PublishMode, "invalid publish mode: {:?}": Ingress = "ingress", Host = "host"
}

/// The ports and addresses allocated to a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceEndpoint {
    pub spec: AllocatedSpec,
    #[serde(skip_serializing_if = "is_zero")]
    pub ports: Vec<PortConfig>,
    #[serde(rename = "VirtualIPs", skip_serializing_if = "is_zero")]
    pub virtual_ips: Vec<VirtualIp>,
}

/// The [`EndpointSpec`] from which an allocation was made. It is `{}` when there is nothing to allocate.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AllocatedSpec {
    #[serde(skip_serializing_if = "is_zero")]
    pub mode: Option<EndpointMode>,
    #[serde(skip_serializing_if = "is_zero")]
    pub ports: Vec<PortConfig>,
}

/// A service's address in one network.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VirtualIp {
    #[serde(rename = "NetworkID", skip_serializing_if = "is_zero")]
    pub network_id: String,
    /// The address with its prefix length, such as `10.0.1.2/24`.
    #[serde(skip_serializing_if = "is_zero")]
    pub addr: String,
}

/// A network that a service's tasks join.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkAttachmentConfig {
    #[serde(skip_serializing_if = "is_zero")]
    pub target: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub aliases: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub driver_opts: Labels,
}

/// A network of a task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkAttachment {
    pub network: TaskNetwork,
    #[serde(skip_serializing_if = "is_zero")]
    pub addresses: Vec<String>,
}

/// A network, in the form in which it appears inside a task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskNetwork {
    #[serde(rename = "ID")]
    pub id: String,
    pub version: Version,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub spec: TaskNetworkSpec,
    pub driver_state: Driver,
    #[serde(rename = "IPAMOptions", skip_serializing_if = "is_zero")]
    pub ipam_options: Option<IpamOptions>,
}

/// The settings of a [`TaskNetwork`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TaskNetworkSpec {
    #[serde(skip_serializing_if = "is_zero")]
    pub name: String,
    pub labels: Labels,
    #[serde(skip_serializing_if = "is_zero")]
    pub driver_configuration: Option<Driver>,
    #[serde(skip_serializing_if = "is_zero")]
    pub internal: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub attachable: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub ingress: bool,
    #[serde(rename = "IPAMOptions", skip_serializing_if = "is_zero")]
    pub ipam_options: Option<IpamOptions>,
    #[serde(skip_serializing_if = "is_zero")]
    pub scope: String,
}

/// The subnets of a [`TaskNetwork`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IpamOptions {
    pub driver: Driver,
    #[serde(skip_serializing_if = "is_zero")]
    pub configs: Vec<IpamConfig>,
}

/// The body of `POST /networks/create`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NetworkSpec {
    pub name: String,
    pub scope: String,
    pub driver: String,
    #[serde(rename = "EnableIPv6")]
    pub enable_ipv6: bool,
    #[serde(rename = "IPAM")]
    pub ipam: Ipam,
    pub internal: bool,
    pub attachable: bool,
    pub ingress: bool,
    pub config_from: ConfigFrom,
    pub config_only: bool,
    pub options: Labels,
    pub labels: Labels,
}

/// The node-local network from which a network takes its settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ConfigFrom {
    pub network: String,
}

/// Address management of a network.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Ipam {
    pub driver: String,
    pub options: Option<Labels>,
    pub config: Vec<IpamConfig>,
}

/// One subnet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IpamConfig {
    #[serde(skip_serializing_if = "is_zero")]
    pub subnet: String,
    #[serde(rename = "IPRange", skip_serializing_if = "is_zero")]
    pub ip_range: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub gateway: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub auxiliary_addresses: Labels,
}
