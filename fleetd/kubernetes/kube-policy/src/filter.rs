//! The compiler's output, which consists of nftables-style chains, sets and maps. They filter the first packet of each
//! connection.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

/// A node's packet filter. A packet must pass both the `egress` and the `ingress` map. If a map has no entry for the
/// packet's address, the packet passes that map unchecked.
#[derive(Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Filter {
    /// Maps the address of each pod whose egress is restricted to the name of the chain that checks its packets.
    pub egress: BTreeMap<Ipv4Addr, String>,
    /// Maps the address of each pod whose ingress is restricted to the name of the chain that checks the packets sent
    /// to it.
    pub ingress: BTreeMap<Ipv4Addr, String>,
    pub chains: BTreeMap<String, Vec<Rule>>,
    pub sets: BTreeMap<String, Vec<Ipv4Addr>>,
    /// Sandboxes that are cut off because their namespace has policies and their pod's labels are not known.
    pub unknown: BTreeSet<Ipv4Addr>,
}

/// A list of conditions, and the verdict that applies if all of them hold.
pub type Rule = (Vec<Condition>, Verdict);

/// A test of a packet.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Condition {
    Between(End, RangeInclusive<Ipv4Addr>),
    InSet(End, String),
    /// The number of the IP protocol, and the destination ports.
    Ports(u8, RangeInclusive<u16>),
}

/// One of a packet's addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum End {
    Source,
    Destination,
}

/// What happens to a packet.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    Accept,
    Drop,
    /// Jumps to the named chain. If that chain reaches no verdict, evaluation continues with the next rule.
    Jump(String),
}
