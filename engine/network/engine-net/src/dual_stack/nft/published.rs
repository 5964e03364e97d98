//! Translates published ports into elements of nftables maps and sets. This module does no I/O.
//!
//! A map translates a host port to a container's (address, port). Its key is (address, protocol, port), or (protocol,
//! port) for ports on all addresses. A set holds the containers with published ports, as (address, address). A
//! container that connects to itself must be masqueraded, or it would see its own address as the source and drop the
//! packet.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use super::rules::Family;
use crate::dual_stack::model::{Protocol, PublishedPort};
use crate::dual_stack::route::{address_of, bytes};

/// The nftables sets that we maintain for each family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Set {
    /// Ports on one address of the host.
    OnAddress,
    /// Ports on all addresses of the host.
    OnAll,
    /// The containers that may connect to their own published ports.
    Callers,
}

pub(super) const SETS: [Set; 3] = [Set::OnAddress, Set::OnAll, Set::Callers];

impl Set {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::OnAddress => "published",
            Self::OnAll => "published-on-all",
            Self::Callers => "publishers",
        }
    }

    pub(super) fn is_map(self) -> bool {
        self != Self::Callers
    }
}

/// A key with its value, which is empty for members of a set. Each field is padded to four bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Element {
    pub(super) key: Vec<u8>,
    pub(super) value: Vec<u8>,
}

/// The contents of all sets.
#[derive(Debug, Default)]
pub(super) struct Published {
    elements: BTreeSet<(Family, Set, Element)>,
    /// How many ports each container has published.
    callers: BTreeMap<IpAddr, usize>,
    used: bool,
}

impl Published {
    /// Whether a port has ever been published. Until then, the rules for published ports are omitted.
    pub(super) fn was_used(&self) -> bool {
        self.used
    }

    /// Adds ports, and returns the elements that are new in the sets.
    pub(super) fn add(&mut self, ports: &[PublishedPort]) -> Self {
        let mut new = Self::default();
        for port in ports.iter().filter(|port| is_redirected(port)) {
            self.used = true;
            if !self.elements.insert(element(port)) {
                continue;
            }
            new.elements.insert(element(port));
            let count = self.callers.entry(port.container_ip).or_default();
            *count += 1;
            if *count == 1 {
                self.elements.insert(caller(port.container_ip));
                new.elements.insert(caller(port.container_ip));
            }
        }
        new
    }

    /// Removes ports, and returns the elements that left the sets.
    pub(super) fn remove(&mut self, ports: &[PublishedPort]) -> Self {
        let mut gone = Self::default();
        for port in ports.iter().filter(|port| is_redirected(port)) {
            if !self.elements.remove(&element(port)) {
                continue;
            }
            gone.elements.insert(element(port));
            let Some(count) = self.callers.get_mut(&port.container_ip) else { continue };
            *count -= 1;
            if *count == 0 {
                self.callers.remove(&port.container_ip);
                self.elements.remove(&caller(port.container_ip));
                gone.elements.insert(caller(port.container_ip));
            }
        }
        gone
    }

    /// Returns the target of a published UDP port of the host.
    pub(super) fn leads(&self, called: SocketAddr) -> Option<SocketAddr> {
        let family = Family::of(called.ip());
        let port = [[Protocol::Udp.number(), 0, 0, 0], padded(called.port())].concat();
        let keys = [(Set::OnAddress, [bytes(called.ip()), port.clone()].concat()), (Set::OnAll, port)];
        keys.into_iter().find_map(|(set, key)| {
            let from = (family, set, Element { key: key.clone(), value: Vec::new() });
            let (f, s, found) = self.elements.range(from..).next()?;
            let (address, port) = found.value.split_at_checked(found.value.len().checked_sub(4)?)?;
            let port = u16::from_be_bytes([port[0], port[1]]);
            if (*f, *s) != (family, set) || found.key != key {
                return None;
            }
            address_of(address).map(|address| SocketAddr::new(address, port))
        })
    }

    /// The elements of one set, in order.
    pub(super) fn of(&self, family: Family, set: Set) -> Vec<&Element> {
        let all = self.elements.iter().filter(|(f, s, _)| (*f, *s) == (family, set));
        all.map(|(_, _, element)| element).collect()
    }
}

/// Returns whether the firewall can redirect this port, which requires the host and container addresses to be of the
/// same IP family. NAT cannot change the family, so a relay serves all other ports.
fn is_redirected(port: &PublishedPort) -> bool {
    port.host_ip.is_ipv4() == port.container_ip.is_ipv4()
}

fn element(port: &PublishedPort) -> (Family, Set, Element) {
    let mut key = Vec::new();
    let set = if port.host_ip.is_unspecified() {
        Set::OnAll
    } else {
        key.extend(bytes(port.host_ip));
        Set::OnAddress
    };
    key.extend([port.protocol.number(), 0, 0, 0]);
    key.extend(padded(port.host_port));
    let mut value = bytes(port.container_ip);
    value.extend(padded(port.container_port));
    (Family::of(port.container_ip), set, Element { key, value })
}

fn caller(container: IpAddr) -> (Family, Set, Element) {
    let key = [bytes(container), bytes(container)].concat();
    (Family::of(container), Set::Callers, Element { key, value: Vec::new() })
}

fn padded(port: u16) -> [u8; 4] {
    let [high, low] = port.to_be_bytes();
    [high, low, 0, 0]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(host_ip: &str, host_port: u16, container_ip: &str) -> PublishedPort {
        PublishedPort {
            protocol: Protocol::Udp,
            host_ip: host_ip.parse().unwrap(),
            host_port,
            container_ip: container_ip.parse().unwrap(),
            container_port: 53,
            bridge: "docker0".into(),
        }
    }

    #[test]
    fn ports_are_elements_and_their_container_is_one_caller() {
        let mut published = Published::default();
        let ports = [port("127.0.0.1", 258, "10.0.0.2"), port("0.0.0.0", 259, "10.0.0.2")];
        let new = published.add(&ports);
        let on_address = new.of(Family::Ip, Set::OnAddress);
        assert_eq!(on_address[0].key, [127, 0, 0, 1, 17, 0, 0, 0, 1, 2, 0, 0]);
        assert_eq!(on_address[0].value, [10, 0, 0, 2, 0, 53, 0, 0]);
        assert_eq!(new.of(Family::Ip, Set::OnAll)[0].key, [17, 0, 0, 0, 1, 3, 0, 0]);
        assert_eq!(new.of(Family::Ip, Set::Callers)[0].key, [10, 0, 0, 2, 10, 0, 0, 2]);

        let leads = |called: &str| published.leads(called.parse().unwrap());
        assert_eq!(leads("127.0.0.1:258"), "10.0.0.2:53".parse().ok());
        assert_eq!(leads("192.0.2.1:259"), "10.0.0.2:53".parse().ok());
        assert_eq!((leads("192.0.2.1:258"), leads("[::1]:259")), (None, None));

        assert!(published.remove(&ports[..1]).of(Family::Ip, Set::Callers).is_empty(), "it has another port");
        assert_eq!(published.remove(&ports).of(Family::Ip, Set::Callers).len(), 1);
        assert!(published.elements.is_empty() && published.was_used());
    }

    #[test]
    fn a_port_of_the_other_family_is_the_relays() {
        let mut published = Published::default();
        assert!(published.add(&[port("::", 80, "10.0.0.2")]).elements.is_empty());
        assert_eq!(published.add(&[port("::", 80, "fd00::2")]).of(Family::Ip6, Set::OnAll).len(), 1);
    }
}
