//! The inbound rules of a cluster's firewall at a provider, and which of them a command adds or removes.
//!
//! ssh and the engine require keys, so their ports are open to every address. A workstation whose address has changed
//! can therefore still log in, find out its new address, and allow that address to reach the store and fleet's API.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::str::FromStr;

use ipnet::IpNet;

use crate::driver::Protocol;

/// A range of ports, written as `80`, `53/udp` or `8000-8100/tcp`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ports {
    first: u16,
    last: u16,
    protocol: Protocol,
}

impl Ports {
    /// Creates a range of a single port.
    #[must_use]
    pub fn one(protocol: Protocol, port: u16) -> Self {
        Self { first: port, last: port, protocol }
    }

    /// Creates the range with every port of a protocol.
    #[must_use]
    pub fn all(protocol: Protocol) -> Self {
        Self { first: 1, last: u16::MAX, protocol }
    }

    /// Returns the range's protocol, TCP or UDP.
    #[must_use]
    pub fn protocol(self) -> Protocol {
        self.protocol
    }

    /// Returns the port numbers.
    #[must_use]
    pub fn numbers(self) -> RangeInclusive<u16> {
        self.first..=self.last
    }

    /// Formats the port numbers without the protocol, as `80` or `8000-8100`.
    #[must_use]
    pub fn range(self) -> String {
        if self.first == self.last { self.first.to_string() } else { format!("{}-{}", self.first, self.last) }
    }

    /// Returns whether all of `other` is in this range.
    #[must_use]
    pub fn contains(self, other: Self) -> bool {
        self.protocol == other.protocol && self.first <= other.first && other.last <= self.last
    }

    /// Returns whether the two ranges have a port in common.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.protocol == other.protocol && self.first <= other.last && other.first <= self.last
    }
}

impl FromStr for Ports {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (range, protocol) = match text.split_once('/').unwrap_or((text, "tcp")) {
            (range, "tcp") => (range, Protocol::Tcp),
            (range, "udp") => (range, Protocol::Udp),
            _ => return Err("the protocol is tcp or udp"),
        };
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        match (first.parse::<u16>(), last.parse::<u16>()) {
            (Ok(first @ 1..), Ok(last)) if first <= last => Ok(Self { first, last, protocol }),
            _ => Err("use a port from 1 to 65535, or a range such as 8000-8100"),
        }
    }
}

impl fmt::Display for Ports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.range(), self.protocol)
    }
}

/// The network or the single address that a rule admits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source {
    network: IpNet,
}

impl Source {
    /// All of IPv4 and all of IPv6.
    pub const ANYWHERE: [Self; 2] = [
        Self { network: IpNet::new_assert(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0) },
        Self { network: IpNet::new_assert(IpAddr::V6(Ipv6Addr::UNSPECIFIED), 0) },
    ];

    /// Returns whether the two sources have an address in common.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.network.contains(&other.network) || other.network.contains(&self.network)
    }
}

impl From<IpAddr> for Source {
    fn from(address: IpAddr) -> Self {
        Self { network: address.into() }
    }
}

impl FromStr for Source {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse::<IpAddr>().map(IpNet::from).or_else(|_| text.parse()) {
            Ok(network) if network == network.trunc() => Ok(Self { network }),
            Ok(network) => {
                Err(format!("write {} for the network, or {} alone", network.trunc(), network.addr()))
            }
            Err(_) => Err("use an address, or a network such as 198.51.100.0/24".into()),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.network.fmt(f)
    }
}

/// A set of firewall rules. Each rule admits one source to one range of ports.
pub type Rules = BTreeSet<(Ports, Source)>;

/// Returns the rules that admit each of the sources to each of the ranges.
#[must_use]
pub fn admitting(ports: &[Ports], sources: &[Source]) -> Rules {
    ports.iter().flat_map(|ports| sources.iter().map(|source| (*ports, *source))).collect()
}

/// Returns the sources that may reach all of the `wanted` ports under `rules`. If a rule opens every port to a single
/// host, it is meant for a cluster member and not for a client. Such a rule is ignored unless `wanted` is exactly its
/// range.
#[must_use]
pub fn clients(rules: &Rules, wanted: Ports) -> BTreeSet<Source> {
    let covering = rules.iter().filter(|(ports, source)| {
        *ports == wanted || ports.contains(wanted) && !admits_member(&(*ports, *source))
    });
    covering.map(|(_, source)| *source).collect()
}

/// Returns whether the ports have any [`clients`].
#[must_use]
pub fn is_open(rules: &Rules, wanted: Ports) -> bool {
    !clients(rules, wanted).is_empty()
}

/// Returns whether any one of the ports has [`clients`].
#[must_use]
pub fn is_partly_open(rules: &Rules, wanted: Ports) -> bool {
    rules.iter().any(|rule| rule.0.overlaps(wanted) && !admits_member(rule))
}

fn admits_member((ports, Source { network }): &(Ports, Source)) -> bool {
    *ports == Ports::all(ports.protocol) && network.prefix_len() == network.max_prefix_len()
}

/// Returns the rules that a cluster needs for its members and its workstation. `admitted` holds the rules that were
/// added for them earlier. If the workstation's current address is unknown, its earlier rules are kept.
#[must_use]
pub fn of_cluster(
    members: &[IpAddr],
    workstation: Option<IpAddr>,
    its_ports: &[u16],
    admitted: &Rules,
) -> Rules {
    // Members need no rule to reach each other in the private network. A rule for a private address would admit forged
    // packets from outside.
    let public =
        members.iter().filter(|member| !matches!(member, IpAddr::V4(address) if address.is_private()));
    let sources: Vec<Source> = public.copied().map(Source::from).collect();
    let mut rules = admitting(&[Protocol::Tcp, Protocol::Udp].map(Ports::all), &sources);
    match workstation {
        Some(address) => {
            rules.extend(its_ports.iter().map(|port| (Ports::one(Protocol::Tcp, *port), address.into())))
        }
        None => rules.extend(admitted.iter().filter(|rule| !admits_member(rule))),
    }
    rules
}

/// Returns the rules to remove so that `ports` are closed to `sources`, or to all sources if none is given. If the
/// removal would close a port of `needed` to all clients, returns that port as the error.
pub fn closing(rules: &Rules, ports: &[Ports], sources: &[Source], needed: &[Ports]) -> Result<Rules, Ports> {
    let is_meant = |rule: &&(Ports, Source)| match sources {
        [] => !admits_member(rule),
        sources => sources.contains(&rule.1),
    };
    let removed: Rules =
        rules.iter().filter(|rule| ports.contains(&rule.0)).filter(is_meant).copied().collect();
    let left = rules - &removed;
    match needed.iter().find(|port| is_open(rules, **port) && !is_open(&left, **port)) {
        Some(port) => Err(*port),
        None => Ok(removed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(texts: &[&str]) -> Rules {
        let pairs = texts.iter().map(|text| text.split_once(' ').unwrap());
        pairs.map(|(ports, source)| (ports.parse().unwrap(), source.parse().unwrap())).collect()
    }

    #[test]
    fn invalid_ports_and_sources_are_refused() {
        for text in ["", "0", "65536", "90-80", "80-", "80/sctp", "8080:80"] {
            assert!(text.parse::<Ports>().is_err(), "{text}");
        }
        for text in ["", "office", "192.0.2.0/33", "192.0.2.7/2"] {
            assert!(text.parse::<Source>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_members_rule_opens_no_port_to_clients() {
        let rules = rules(&["1-65535 192.0.2.1", "8000-8100 198.51.100.7"]);
        let open = ["80", "8100", "8100/udp"].map(|port| is_open(&rules, port.parse().unwrap()));
        assert_eq!(open, [false, true, false]);
        let partly = ["1-7999", "1-8000"].map(|ports| is_partly_open(&rules, ports.parse().unwrap()));
        assert_eq!(partly, [false, true]);
    }

    #[test]
    fn the_workstation_stays_admitted_until_its_new_address_is_known() {
        let members = ["172.16.0.2", "192.0.2.1"].map(|address| address.parse().unwrap());
        let first = of_cluster(&members, "198.51.100.2".parse().ok(), &[2379], &Rules::new());
        assert_eq!(first, rules(&["1-65535 192.0.2.1", "1-65535/udp 192.0.2.1", "2379 198.51.100.2"]));
        assert_eq!(of_cluster(&members[..1], None, &[2379], &first), rules(&["2379 198.51.100.2"]));
        assert_eq!(
            of_cluster(&[], "2001:db8::1".parse().ok(), &[2379], &first),
            rules(&["2379 2001:db8::1/128"])
        );
    }

    #[test]
    fn ssh_can_be_restricted_but_not_closed() {
        let ssh = &[Ports::one(Protocol::Tcp, 22)];
        let all = rules(&["22 0.0.0.0/0", "22 ::/0", "22 198.51.100.0/24", "1-65535 192.0.2.1"]);
        assert_eq!(closing(&all, ssh, &Source::ANYWHERE, ssh), Ok(admitting(ssh, &Source::ANYWHERE)));
        assert_eq!(closing(&all, ssh, &[], ssh), Err(ssh[0]));
        assert_eq!(closing(&all, &[Ports::all(Protocol::Tcp)], &[], ssh), Ok(Rules::new()));
    }
}
