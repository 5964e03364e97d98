//! The data types for networks, endpoints and ports, which `engined` stores as JSON.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

pub use engine_types::network::{DefaultRoutes, Endpoint, Link, Protocol, PublishedPort};
use serde::{Deserialize, Serialize};

use crate::dual_stack::subnet::Subnet;

/// A bridge network.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Network {
    /// The network's id: 64 hexadecimal digits.
    pub id: String,
    pub name: String,
    /// The name of the bridge interface, which is `docker0` or `br-` followed by 12 digits of the network ID.
    pub bridge: String,
    /// The IPv4 address pool. An IPv6-only network has none.
    pub pool: Option<Pool>,
    /// The IPv6 address pool, if the network has one.
    pub pool6: Option<Pool>,
    pub mtu: u32,
    /// Whether the network has no external connectivity and no published ports.
    pub internal: bool,
    /// Containers of this network may talk to each other.
    pub icc: bool,
    pub masquerade: bool,
    /// The default host address of published ports. `None` means all addresses of both families.
    pub host_address: Option<IpAddr>,
    /// Whether containers use the engine's resolver. False for docker0, where only links resolve.
    pub embedded_dns: bool,
    /// Whether the user supplied the bridge (`-b`). If so, the engine neither creates nor deletes it.
    pub foreign_bridge: bool,
}

impl Network {
    /// Returns the network's pools, IPv4 first.
    pub fn pools(&self) -> impl Iterator<Item = &Pool> {
        self.pool.iter().chain(&self.pool6)
    }

    /// Returns the pool of the address's family.
    pub fn pool_of(&mut self, address: IpAddr) -> Option<&mut Pool> {
        if address.is_ipv4() { self.pool.as_mut() } else { self.pool6.as_mut() }
    }
}

/// A network's address pool for one IP family, with the owner of each allocated address.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pool {
    pub subnet: Subnet,
    /// The bridge's own address.
    pub gateway: Option<IpAddr>,
    /// The range from which dynamic addresses are allocated (`--ip-range` or `--fixed-cidr`).
    pub range: Option<Subnet>,
    /// The reserved addresses of `--aux-address`, by name. They are never allocated.
    pub auxiliary: BTreeMap<String, IpAddr>,
    /// The endpoint id of each allocated address. Clones share the map, and it is not persisted.
    #[serde(skip)]
    pub taken: Arc<BTreeMap<IpAddr, String>>,
    /// The offset in the range at which the search for a free address starts. No address before it is free.
    #[serde(skip)]
    pub(crate) free_from: u128,
}

impl Pool {
    /// Returns the containers' default gateway. This is the auxiliary address named `DefaultGatewayIPv4` or
    /// `DefaultGatewayIPv6` if there is one, as in Docker. Otherwise it is the bridge's address.
    #[must_use]
    pub fn router(&self) -> Option<IpAddr> {
        self.auxiliary.get(self.router_name()).copied().or(self.gateway)
    }

    /// Removes the gateway address from the bridge, which leaves the bridge without an address. Containers still use
    /// that address as their default gateway, since another device on the bridge may own it.
    pub fn take_gateway_off_bridge(&mut self) {
        if let Some(gateway) = self.gateway.take() {
            self.auxiliary.entry(self.router_name().into()).or_insert(gateway);
        }
    }

    fn router_name(&self) -> &'static str {
        if self.subnet.is_ipv6() { "DefaultGatewayIPv6" } else { "DefaultGatewayIPv4" }
    }
}
