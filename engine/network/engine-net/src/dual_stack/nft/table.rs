//! Describes a complete IPv4 nftables table, for callers that compute all their rules at once.
//!
//! [`Installed::apply`] sends only the chains and members that differ, in one transaction. So the cost is proportional
//! to the change, and elements that rules have added to a set are preserved.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use super::expression::statement::GOTO;
pub use super::expression::statement::{Key, Statement};
use super::rules::{self, FORWARD, Family, INPUT, OUTPUT, POSTROUTING, PREROUTING};
use super::transaction::{
    self, ADDRESS, DELETE_CHAIN, DELETE_ELEMENTS, DELETE_RULE, DELETE_SET, NEW_ELEMENTS, NEW_RULE, NEW_SET,
    PORT, PROTOCOL,
};
use crate::dual_stack::NetError;
use crate::dual_stack::model::Protocol;
use crate::dual_stack::netlink::{APPEND, CREATE, Message};

/// A rule: its conditions, followed by its actions.
pub type Rule = Vec<Statement>;

/// A table's chains and sets, by name. While a chain is in the table, its hook must not change. The same applies to a
/// set's key and kind.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Table {
    pub chains: BTreeMap<String, Chain>,
    pub sets: BTreeMap<String, Set>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chain {
    /// Where packets enter the chain. A chain without a hook is reached only from other chains.
    pub hook: Option<Hook>,
    pub rules: Vec<Rule>,
}

/// Where packets enter a chain. NAT chains see only a connection's first packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Hook {
    /// Arriving packets, before connection tracking.
    Raw,
    Input,
    Forward,
    /// Destination NAT of arriving packets. The value is the chain's priority. For comparison, the chain for the
    /// engine's published ports has the priority -100.
    Prerouting(i32),
    /// Destination NAT of locally generated packets, with a priority.
    Output(i32),
    /// Source NAT.
    Postrouting,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Set {
    /// A plain set, for [`Statement::InSet`].
    Members(Key, Vec<Member>),
    /// A map from members to chains, for [`Statement::Dispatch`].
    Map(Key, BTreeMap<Member, String>),
    /// A set of source addresses that expire after this time, for [`Statement::Remember`].
    Recent(Duration),
}

/// A value of a [`Key`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Member {
    Address(Ipv4Addr),
    Addresses(Ipv4Addr, Ipv4Addr),
    Port(Protocol, u16),
    AddressAndPort(Ipv4Addr, Protocol, u16),
}

impl Table {
    /// Adds a chain, or replaces it.
    pub fn chain(&mut self, name: &str, hook: Option<Hook>, rules: Vec<Rule>) {
        self.chains.insert(name.to_owned(), Chain { hook, rules });
    }
}

/// A table in the network namespace of the calling thread. Dropping this changes nothing in the kernel.
#[derive(Debug)]
pub struct Installed {
    name: &'static str,
    /// The table that was last applied, or `None` while the kernel's state is unknown.
    applied: Option<Table>,
}

impl Installed {
    #[must_use]
    pub fn new(name: &'static str) -> Self {
        Self { name, applied: None }
    }

    /// Updates the kernel's table to match `table`. The first call replaces whatever an earlier process left.
    pub fn apply(&mut self, table: Table) -> Result<(), NetError> {
        let changed = self.applied.take().map(|old| transaction::commit(changes(self.name, &old, &table)));
        // A change fails if another program has altered the table.
        if !matches!(changed, Some(Ok(()))) {
            let create = || transaction::new_table_named(self.name, Family::Ip);
            // Create the table first, because deleting a missing table would fail.
            let mut batch = vec![create(), transaction::delete_table(self.name, Family::Ip), create()];
            batch.extend(changes(self.name, &Table::default(), &table));
            transaction::commit(batch)?;
        }
        self.applied = Some(table);
        Ok(())
    }

    /// Deletes the table, if the kernel has it.
    pub fn remove(self) -> Result<(), NetError> {
        transaction::remove(self.name, &[Family::Ip])
    }

    /// Writes the table again if another program has added or removed rules.
    pub fn heal(&mut self) -> Result<(), NetError> {
        let Some(table) = &self.applied else { return Ok(()) };
        let expected: usize = table.chains.values().map(|chain| chain.rules.len()).sum();
        if transaction::count_rules(self.name)? == expected {
            return Ok(());
        }
        tracing::warn!(table = self.name, "restoring a firewall table that another program changed");
        self.applied.take().map_or(Ok(()), |table| self.apply(table))
    }
}

/// Returns the messages that turn `old` into `new`. Each chain or set is created before anything refers to it, and is
/// deleted only when nothing refers to it any more.
fn changes(table: &str, old: &Table, new: &Table) -> Vec<Message> {
    let mut first = Vec::new();
    let mut batch = Vec::new();
    let mut last = Vec::new();
    let empty = |name| about(table, DELETE_RULE, 0, name, "empty the firewall chain");
    for (name, chain) in &new.chains {
        match old.chains.get(name) {
            Some(before) if before == chain => continue,
            Some(_) => batch.push(empty(name)),
            None => {
                first.push(transaction::new_chain(table, Family::Ip, name, chain.hook.and_then(Hook::place)))
            }
        }
        for rule in &chain.rules {
            let mut message =
                about(table, NEW_RULE, CREATE | APPEND, name, "add a rule to the firewall chain");
            message.nest(4, |list| rule.iter().for_each(|statement| statement.encode(list)));
            batch.push(message);
        }
    }
    for (name, set) in &new.sets {
        let before = old.sets.get(name);
        if before.is_none() {
            first.push(set.create(table, name));
        }
        if before != Some(set) {
            let before = before.map(Set::members).unwrap_or_default();
            let after = set.members();
            batch.extend(change_members(table, DELETE_ELEMENTS, name, &before, &after));
            batch.extend(change_members(table, NEW_ELEMENTS, name, &after, &before));
        }
    }
    for name in old.sets.keys().filter(|name| !new.sets.contains_key(*name)) {
        last.push(about(table, DELETE_SET, 0, name, "delete the firewall's set"));
    }
    for name in old.chains.keys().filter(|name| !new.chains.contains_key(*name)) {
        batch.push(empty(name));
        let purpose = format!("delete the firewall chain {name}");
        let mut message = Message::new(DELETE_CHAIN, 0, &[Family::Ip.number(), 0, 0, 0], purpose);
        message.text(1, table).text(3, name);
        last.push(message);
    }
    first.extend(batch);
    first.extend(last);
    first
}

fn about(table: &str, kind: u16, flags: u16, name: &str, action: &str) -> Message {
    transaction::about_in(table, kind, flags, Family::Ip, name, action)
}

/// The members of a set or map. In a map, each member has the name of the chain that it maps to.
type Members<'a> = BTreeMap<Member, Option<&'a str>>;

/// Adds or deletes those of `members` that are not in `except`.
fn change_members(
    table: &str,
    kind: u16,
    set: &str,
    members: &Members<'_>,
    except: &Members<'_>,
) -> Vec<Message> {
    /// The maximum number of members per message. The list's length field has 16 bits, and each member may include a
    /// chain name of up to 256 bytes.
    const MAX_PER_MESSAGE: usize = 200;
    let adds = kind == NEW_ELEMENTS;
    let differing: Vec<_> =
        members.iter().filter(|(member, chain)| except.get(*member) != Some(*chain)).collect();
    let mut messages = Vec::new();
    for part in differing.chunks(MAX_PER_MESSAGE) {
        let mut message = about(table, kind, if adds { CREATE } else { 0 }, set, "change the firewall's set");
        message.nest(3, |list| {
            for (member, chain) in part {
                let chain = if adds { **chain } else { None };
                list.nest(1, |element| member.encode(chain, element));
            }
        });
        messages.push(message);
    }
    messages
}

impl Hook {
    fn place(self) -> Option<rules::Hook> {
        match self {
            Self::Raw => rules::hook("filter", PREROUTING, -300),
            Self::Input => rules::hook("filter", INPUT, 0),
            Self::Forward => rules::hook("filter", FORWARD, 0),
            Self::Prerouting(priority) => rules::hook("nat", PREROUTING, priority),
            Self::Output(priority) => rules::hook("nat", OUTPUT, priority),
            Self::Postrouting => rules::hook("nat", POSTROUTING, 100),
        }
    }
}

impl Set {
    fn members(&self) -> Members<'_> {
        let mut all = Members::new();
        match self {
            Self::Members(_, members) => all.extend(members.iter().map(|member| (*member, None))),
            Self::Map(_, map) => {
                all.extend(map.iter().map(|(member, chain)| (*member, Some(chain.as_str()))))
            }
            Self::Recent(_) => {}
        }
        all
    }

    fn create(&self, table: &str, name: &str) -> Message {
        const IS_MAP: u32 = 8;
        const EXPIRES_AND_DYNAMIC: u32 = 0x10 | 0x20;
        const VERDICT: u32 = 0xffff_ff00;
        let mut message = about(table, NEW_SET, CREATE, name, "create the firewall's set");
        let key = match self {
            Self::Members(key, _) => *key,
            Self::Map(key, _) => {
                message.big(3, IS_MAP).big(6, VERDICT);
                *key
            }
            // The set has no explicit size, because the kernel would allocate that much at once. The default limit is
            // 65,535.
            Self::Recent(timeout) => {
                message
                    .big(3, EXPIRES_AND_DYNAMIC)
                    .attribute(11, &(timeout.as_millis() as u64).to_be_bytes());
                Key::Source
            }
        };
        let parts: &[u32] = match key {
            Key::Source | Key::Destination => &[ADDRESS],
            Key::SourceAndDestination => &[ADDRESS, ADDRESS],
            Key::Port => &[PROTOCOL, PORT],
            Key::DestinationAndPort => &[ADDRESS, PROTOCOL, PORT],
        };
        let kind = parts.iter().fold(0, |all, part| all << 6 | part);
        // Any id will do: rules and members refer to the set by name.
        message.big(4, kind).big(5, 4 * parts.len() as u32).big(10, 1);
        message
    }
}

impl Member {
    fn encode(self, chain: Option<&str>, element: &mut Message) {
        let words = |protocol: Protocol, port: u16| {
            let [high, low] = port.to_be_bytes();
            [protocol.number(), 0, 0, 0, high, low, 0, 0]
        };
        let key = match self {
            Self::Address(address) => address.octets().to_vec(),
            Self::Addresses(source, destination) => [source.octets(), destination.octets()].concat(),
            Self::Port(protocol, port) => words(protocol, port).to_vec(),
            Self::AddressAndPort(address, protocol, port) => {
                [&address.octets()[..], &words(protocol, port)].concat()
            }
        };
        element.nest(1, |inner| {
            inner.attribute(1, &key);
        });
        if let Some(chain) = chain {
            element.nest(2, |data| {
                data.nest(2, |verdict| {
                    verdict.big(1, GOTO as u32).text(2, chain);
                });
            });
        }
    }
}
