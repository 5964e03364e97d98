//! Networks, endpoints and ports as values; `engined` keeps them as JSON.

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
    /// 64 hexadecimal digits.
    pub id: String,
    pub name: String,
    /// The bridge interface: `docker0`, or `br-` and 12 digits of the id.
    pub bridge: String,
    /// IPv4 addresses; none in a network of IPv6 alone.
    pub pool: Option<Pool>,
    /// IPv6 addresses.
    pub pool6: Option<Pool>,
    pub mtu: u32,
    /// No way out and no published ports.
    pub internal: bool,
    /// Containers of this network may talk to each other.
    pub icc: bool,
    pub masquerade: bool,
    /// The address published ports bind to unless they name one; else all of both families.
    pub host_address: Option<IpAddr>,
    /// False for docker0: there, only links resolve.
    pub embedded_dns: bool,
    /// The bridge was there before (`-b`): neither made nor deleted.
    pub foreign_bridge: bool,
}

impl Network {
    /// The pools there are, that of IPv4 first.
    pub fn pools(&self) -> impl Iterator<Item = &Pool> {
        self.pool.iter().chain(&self.pool6)
    }

    /// The pool that an address is from, or would be.
    pub fn pool_of(&mut self, address: IpAddr) -> Option<&mut Pool> {
        if address.is_ipv4() { self.pool.as_mut() } else { self.pool6.as_mut() }
    }
}

/// The addresses of one family in a network, and who has them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pool {
    pub subnet: Subnet,
    /// The bridge's own address.
    pub gateway: Option<IpAddr>,
    /// `--ip-range`, `--fixed-cidr`: dynamic addresses come from here.
    pub range: Option<Subnet>,
    /// `--aux-address`: name → address never given out.
    pub auxiliary: BTreeMap<String, IpAddr>,
    /// Address → endpoint id. Shared by copies, and known only while the engine runs.
    #[serde(skip)]
    pub taken: Arc<BTreeMap<IpAddr, String>>,
    /// No address before this place of the range is free: a search need not begin at its start.
    #[serde(skip)]
    pub(crate) free_from: u128,
}

impl Pool {
    /// Where containers send what is for elsewhere: to the bridge, or to the router that has one of the
    /// names by which Docker knows it.
    #[must_use]
    pub fn router(&self) -> Option<IpAddr> {
        self.auxiliary.get(self.router_name()).copied().or(self.gateway)
    }

    /// Leaves the bridge without an address. Containers still route by the gateway, which another device may have.
    pub fn take_gateway_off_bridge(&mut self) {
        if let Some(gateway) = self.gateway.take() {
            self.auxiliary.entry(self.router_name().into()).or_insert(gateway);
        }
    }

    fn router_name(&self) -> &'static str {
        if self.subnet.is_ipv6() { "DefaultGatewayIPv6" } else { "DefaultGatewayIPv4" }
    }
}
