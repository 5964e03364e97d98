//! A container's endpoints, published ports and firewall openings.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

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
    pub address6: Option<Ipv6Addr>,
    pub prefix6: u8,
    pub gateway6: Option<Ipv6Addr>,
    /// Additional link-local addresses that the user chose, from 169.254.0.0/16 and fe80::/64.
    pub link_local: Vec<IpAddr>,
    /// The MAC address, such as `02:42:ac:11:00:02`.
    pub mac: String,
    /// The name of the interface on the host, which is `veth` followed by 7 digits.
    pub host_interface: String,
    /// The interface in the container, `eth0`.
    pub interface: String,
    /// The interface's sysctls, as pairs of a path below `/proc/sys` and a value. In a path, `IFNAME` stands for the
    /// interface's name, as in `net/ipv4/conf/IFNAME/forwarding`.
    pub sysctls: Vec<(String, String)>,
}

impl Endpoint {
    /// Returns the endpoint's addresses with their prefix lengths, IPv4 first.
    pub fn addresses(&self) -> impl Iterator<Item = (IpAddr, u8)> + use<> {
        let v4 = self.address.map(|address| (IpAddr::V4(address), self.prefix));
        let v6 = self.address6.map(|address| (IpAddr::V6(address), self.prefix6));
        v4.into_iter().chain(v6)
    }

    #[must_use]
    pub fn has(&self, address: IpAddr) -> bool {
        self.addresses().any(|(own, _)| own == address)
    }
}

/// The default routes that go through an endpoint.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DefaultRoutes {
    pub ipv4: bool,
    pub ipv6: bool,
}

/// A port reachable from outside.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PublishedPort {
    pub protocol: Protocol,
    pub host_ip: IpAddr,
    pub host_port: u16,
    /// The container's address. Its family differs from that of `host_ip` if a relay forwards the connections.
    pub container_ip: IpAddr,
    pub container_port: u16,
    /// The bridge behind which the container sits.
    pub bridge: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    Tcp,
    Udp,
}

impl std::fmt::Display for Protocol {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        })
    }
}

impl Protocol {
    /// Returns the protocol's number in an IP header.
    pub fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
        }
    }
}

/// A `--link`, which lets one container reach another's exposed ports even when inter-container communication is
/// disabled.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Link {
    pub bridge: String,
    pub from: Ipv4Addr,
    pub to: Ipv4Addr,
    pub protocol: Protocol,
    pub port: u16,
}

/// The published ports and links that the firewall allows for one container.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Openings {
    pub ports: Vec<PublishedPort>,
    pub links: Vec<Link>,
}

impl Openings {
    /// Returns whether nothing is opened.
    pub fn is_empty(&self) -> bool {
        self.ports.is_empty() && self.links.is_empty()
    }
}

/// Derives a MAC address as Docker does: `02:42` followed by the last four bytes of the IP address.
#[must_use]
pub fn mac_of(address: impl Into<IpAddr>) -> String {
    let [a, b, c, d] = match address.into() {
        IpAddr::V4(v4) => v4.octets(),
        IpAddr::V6(v6) => (u128::from(v6) as u32).to_be_bytes(),
    };
    format!("02:42:{a:02x}:{b:02x}:{c:02x}:{d:02x}")
}
