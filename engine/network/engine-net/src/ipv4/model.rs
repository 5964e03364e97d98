//! The data types for IPv4 networks, endpoints and ports.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::Subnet;
use crate::dual_stack::model as wide;
pub use crate::dual_stack::model::{Link, Protocol};

/// A bridge network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Network {
    /// The network's id: 64 hexadecimal digits.
    pub id: String,
    pub name: String,
    /// The name of the bridge interface, which is `docker0` or `br-` followed by 12 digits of the network ID.
    pub bridge: String,
    pub pool: Pool,
    pub mtu: u32,
    /// Whether the network has no external connectivity and no published ports.
    pub internal: bool,
    /// Containers of this network may talk to each other.
    pub icc: bool,
    pub masquerade: bool,
    /// The default host address of published ports.
    pub host_address: Option<Ipv4Addr>,
    /// Whether containers use the engine's resolver. False for docker0, where only links resolve.
    pub embedded_dns: bool,
    /// Whether the user supplied the bridge (`-b`). If so, the engine neither creates nor deletes it.
    pub foreign_bridge: bool,
}

/// A network's address pool, with the owner of each allocated address.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pool {
    pub subnet: Subnet,
    pub gateway: Option<Ipv4Addr>,
    /// The range from which dynamic addresses are allocated (`--ip-range` or `--fixed-cidr`).
    pub range: Option<Subnet>,
    /// The reserved addresses of `--aux-address`, by name. They are never allocated.
    pub auxiliary: BTreeMap<String, Ipv4Addr>,
    /// The endpoint id of each allocated address.
    pub taken: BTreeMap<Ipv4Addr, String>,
    /// The address at which the last search ended. Continuing from there delays the reuse of addresses.
    pub last: Option<Ipv4Addr>,
}

/// A container's attachment to a network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Endpoint {
    pub id: String,
    pub network: String,
    pub container: String,
    pub address: Option<Ipv4Addr>,
    pub prefix: u8,
    pub gateway: Option<Ipv4Addr>,
    /// The MAC address, such as `02:42:ac:11:00:02`.
    pub mac: String,
    /// The name of the interface on the host, which is `veth` followed by 7 digits.
    pub host_interface: String,
    /// The interface in the container, `eth0`.
    pub interface: String,
}

/// A port reachable from outside.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PublishedPort {
    pub protocol: Protocol,
    pub host_ip: IpAddr,
    pub host_port: u16,
    pub container_ip: Ipv4Addr,
    pub container_port: u16,
    /// The bridge behind which the container sits.
    pub bridge: String,
}

impl Network {
    pub(super) fn widen(&self) -> wide::Network {
        wide::Network {
            id: self.id.clone(),
            name: self.name.clone(),
            bridge: self.bridge.clone(),
            pool: Some(self.pool.widen()),
            pool6: None,
            mtu: self.mtu,
            internal: self.internal,
            icc: self.icc,
            masquerade: self.masquerade,
            host_address: self.host_address.map(IpAddr::V4),
            embedded_dns: self.embedded_dns,
            foreign_bridge: self.foreign_bridge,
        }
    }
}

impl Pool {
    /// Converts to a dual-stack pool. The owners of addresses are omitted, since no operation reads them.
    pub(super) fn widen(&self) -> wide::Pool {
        wide::Pool {
            subnet: self.subnet.inner,
            gateway: self.gateway.map(IpAddr::V4),
            range: self.range.map(|range| range.inner),
            auxiliary: self.auxiliary.iter().map(|(name, a)| (name.clone(), IpAddr::V4(*a))).collect(),
            taken: Arc::new(self.taken.keys().map(|a| (IpAddr::V4(*a), String::new())).collect()),
            free_from: 0,
        }
    }
}

impl Endpoint {
    pub(super) fn widen(&self) -> wide::Endpoint {
        let Self { id, network, container, address, prefix, gateway, mac, host_interface, interface } =
            self.clone();
        wide::Endpoint {
            id,
            network,
            container,
            address,
            prefix,
            gateway,
            mac,
            host_interface,
            interface,
            ..wide::Endpoint::default()
        }
    }
}

impl PublishedPort {
    pub(super) fn widen(&self) -> wide::PublishedPort {
        let Self { protocol, host_ip, host_port, container_ip, container_port, bridge } = self.clone();
        wide::PublishedPort {
            protocol,
            host_ip,
            host_port,
            container_ip: container_ip.into(),
            container_port,
            bridge,
        }
    }
}
