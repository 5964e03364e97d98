//! Parses firewall rules in the format of `iptables-save` into chains of simple steps, which `engine-net` encodes for
//! nftables. The same code checks a config on a workstation and loads the rules on a machine.
//!
//! A file is understood completely or refused: a rule that is skipped would be a hole.

mod file;
mod matches;
mod rule;
mod targets;
#[cfg(test)]
mod tests;
mod values;

use std::fmt;
use std::net::IpAddr;

pub use file::parse;

/// The chain that runs first for everything forwarded.
pub const USER_CHAIN: &str = "DOCKER-USER";

/// The tables of one file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ruleset {
    /// Whether the file is for `ip6tables`.
    pub ipv6: bool,
    /// In the file's order.
    pub tables: Vec<Table>,
}

/// Everything between `*filter` and `COMMIT`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Table {
    /// `filter`, `nat`, `mangle` or `raw`.
    pub name: String,
    /// The built-in chains first, whether the file declares them or not.
    pub chains: Vec<Chain>,
}

/// A list of rules.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Chain {
    /// As in the file.
    pub name: String,
    /// Netfilter's number of a built-in chain's hook.
    pub hook: Option<u32>,
    /// Whether the policy is `DROP`.
    pub drops: bool,
    /// In the order in which packets meet them.
    pub rules: Vec<Rule>,
}

/// One line of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rule {
    /// From 1.
    pub line: usize,
    /// The kernel's rules for it: more than one for a list of addresses.
    pub variants: Vec<Vec<Step>>,
}

/// A condition or an action. A rule ends at the first condition that fails.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// The field's first bytes, after the mask, are between two values; with `negated`, they are not.
    Test { field: Field, mask: Option<Vec<u8>>, low: Vec<u8>, high: Vec<u8>, negated: bool },
    /// At most `rate` packets in `seconds` pass.
    Limit { rate: u32, seconds: u32, burst: u32 },
    /// The match `recent`, with the kernel's flags for its command.
    Recent { name: String, flags: u8, seconds: u32, hits: u32, by_destination: bool, negated: bool },
    /// Writes the packet to the kernel's log.
    Log { prefix: String, level: u32 },
    /// Replies with this code of "destination unreachable", or with a TCP reset.
    Reject(Option<u8>),
    /// Rewrites the source or the destination.
    Nat { source: bool, address: IpAddr, port: Option<u16> },
    /// `-j MASQUERADE`.
    Masquerade,
    /// To a port of this host.
    Redirect(u16),
    /// `-j NOTRACK`.
    NoTrack,
    /// `-j ACCEPT`.
    Accept,
    /// `-j DROP`.
    Drop,
    /// `-j RETURN`.
    Return,
    /// To a chain, and back.
    Jump(String),
    /// To a chain, without coming back.
    Goto(String),
}

/// What a [`Step::Test`] looks at. The numbers are those of `nf_tables.h`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Field {
    /// A key of the packet's metadata.
    Meta(u32),
    /// An offset in the IP header.
    Network(u32),
    /// An offset in the TCP, UDP or ICMP header.
    Transport(u32),
    /// A key of the tracked connection.
    Connection(u32),
    /// A key of the connection as its first packet had it, before NAT.
    Original(u32),
    /// The routing type of the source address, or else of the destination.
    AddressType { source: bool },
}

impl Step {
    fn equals(field: Field, value: &[u8], negated: bool) -> Self {
        Self::between(field, value, value, negated)
    }

    fn between(field: Field, low: &[u8], high: &[u8], negated: bool) -> Self {
        Self::Test { field, mask: None, low: low.into(), high: high.into(), negated }
    }

    fn masked(field: Field, mask: &[u8], value: &[u8], negated: bool) -> Self {
        let low: Vec<u8> = value.iter().zip(mask).map(|(value, mask)| value & mask).collect();
        Self::Test { field, mask: Some(mask.into()), high: low.clone(), low, negated }
    }
}

/// The first line that cannot be loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ParseError {
    /// From 1.
    pub line: usize,
    /// What is wrong with it.
    pub message: String,
}

/// `LINE: MESSAGE`, to follow a path and a colon.
impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.line, self.message)
    }
}

impl std::error::Error for ParseError {}
