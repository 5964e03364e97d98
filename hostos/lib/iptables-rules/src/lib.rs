//! Parses firewall rules in the format of `iptables-save` into chains of simple steps, which `engine-net` encodes for
//! nftables. The same code checks a config on a workstation and loads the rules on a machine.
//!
//! A file is either understood completely or refused, because a skipped rule would be a hole in the firewall.

mod file;
mod matches;
mod rule;
mod targets;
#[cfg(test)]
mod tests;
mod values;
mod verdict;

use std::fmt;
use std::net::IpAddr;

pub use file::parse;

/// The chain that the `filter` table's `FORWARD` chain jumps to. The jump comes first, unless the rules file places it
/// elsewhere.
pub const USER_CHAIN: &str = "DOCKER-USER";

/// The tables of one file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ruleset {
    /// Whether the file is for `ip6tables`.
    pub ipv6: bool,
    /// The tables, in the file's order.
    pub tables: Vec<Table>,
}

/// One table, such as everything between `*filter` and `COMMIT`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Table {
    /// The table's name: `filter`, `nat`, `mangle` or `raw`.
    pub name: String,
    /// The table's chains. The built-in chains come first, even if the file does not declare them.
    pub chains: Vec<Chain>,
}

/// A list of rules.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Chain {
    /// The chain's name as written in the file.
    pub name: String,
    /// Netfilter's number of a built-in chain's hook.
    pub hook: Option<u32>,
    /// Whether the policy is `DROP`.
    pub drops: bool,
    /// The chain's rules, in the order of evaluation.
    pub rules: Vec<Rule>,
}

/// The rule on one line of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rule {
    /// The line number, counted from 1.
    pub line: usize,
    /// The kernel rules that the line expands to. A list of addresses gives several.
    pub variants: Vec<Vec<Step>>,
}

/// A condition or an action. A rule ends at the first condition that fails.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// Masks the field's first bytes, and tests that the result is between `low` and `high`. `negated` inverts the
    /// test.
    Test { field: Field, mask: Option<Vec<u8>>, low: Vec<u8>, high: Vec<u8>, negated: bool },
    /// Matches at most `rate` packets per `seconds`.
    Limit { rate: u32, seconds: u32, burst: u32 },
    /// The `recent` match. `flags` encodes its command, such as `--set` or `--update`, in the kernel's format.
    Recent { name: String, flags: u8, seconds: u32, hits: u32, by_destination: bool, negated: bool },
    /// Writes the packet to the kernel's log.
    Log { prefix: String, level: u32 },
    /// Replies with an ICMP "destination unreachable" message that has this code, or with a TCP reset if the code is
    /// `None`.
    Reject(Option<u8>),
    /// Rewrites the source or the destination.
    Nat { source: bool, address: IpAddr, port: Option<u16> },
    /// The target `MASQUERADE`.
    Masquerade,
    /// Redirects the packet to a port of this host.
    Redirect(u16),
    /// The target `NOTRACK`.
    NoTrack,
    /// The target `ACCEPT`.
    Accept,
    /// The target `DROP`.
    Drop,
    /// The target `RETURN`.
    Return,
    /// Jumps to a chain, and returns afterwards.
    Jump(String),
    /// Continues in another chain, without returning.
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
    /// A key of the tracked connection in its original direction, before NAT.
    Original(u32),
    /// The routing type of the source address if `source` is set, and otherwise of the destination address.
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

/// The error in the first line that cannot be loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ParseError {
    /// The line number, counted from 1.
    pub line: usize,
    /// What is wrong with the line.
    pub message: String,
}

/// Formats the error as `LINE: MESSAGE`. The caller prefixes a path and a colon.
impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.line, self.message)
    }
}

impl std::error::Error for ParseError {}
