//! Writes a whole nftables table in one netlink batch.
//!
//! The table and its chains are created if missing, and our chains are flushed and refilled. The change is atomic, and
//! the user's chain is preserved.

use std::borrow::Borrow;
use std::time::Duration;

use super::published::{Element, Published, SETS, Set};
use super::rules::{Chain, Family};
use super::{TABLE, USER_CHAIN};
use crate::dual_stack::error::NetError;
use crate::dual_stack::netlink::{APPEND, CREATE, DUMP, Message, NetlinkError, Socket, attributes};

const SUBSYSTEM: u16 = 10 << 8;
const NEW_TABLE: u16 = SUBSYSTEM;
const DELETE_TABLE: u16 = SUBSYSTEM | 2;
const NEW_CHAIN: u16 = SUBSYSTEM | 3;
pub(super) const DELETE_CHAIN: u16 = SUBSYSTEM | 5;
pub(super) const NEW_RULE: u16 = SUBSYSTEM | 6;
const GET_RULE: u16 = SUBSYSTEM | 7;
pub(super) const DELETE_RULE: u16 = SUBSYSTEM | 8;
pub(super) const NEW_SET: u16 = SUBSYSTEM | 9;
const GET_SET: u16 = SUBSYSTEM | 10;
pub(super) const DELETE_SET: u16 = SUBSYSTEM | 11;
pub(super) const NEW_ELEMENTS: u16 = SUBSYSTEM | 12;
const GET_ELEMENTS: u16 = SUBSYSTEM | 13;
pub(super) const DELETE_ELEMENTS: u16 = SUBSYSTEM | 14;
const BEGIN: u16 = 0x10;
const END: u16 = 0x11;

impl Family {
    pub(super) fn number(self) -> u8 {
        match self {
            Self::Ip => libc::NFPROTO_IPV4 as u8,
            Self::Ip6 => libc::NFPROTO_IPV6 as u8,
            Self::Bridge => libc::NFPROTO_BRIDGE as u8,
        }
    }
}

pub(super) const FAMILIES: [Family; 3] = [Family::Ip, Family::Ip6, Family::Bridge];

fn header(family: u8) -> [u8; 4] {
    [family, 0, 0, 0]
}

/// Builds the message that begins or ends a batch. Its header holds the number of the nftables subsystem (10), in
/// network byte order.
fn mark(kind: u16) -> Message {
    Message::new(kind, 0, &[0, 0, 0, 10], "replace the firewall table")
}

fn open() -> Result<Socket, NetError> {
    Ok(Socket::open(libc::NETLINK_NETFILTER)
        .map_err(|error| NetlinkError::new("open a netfilter socket", error))?)
}

/// Writes tables, chains, rules and the contents of the maps.
pub(super) fn replace(chains: &[Chain], published: &Published) -> Result<(), NetError> {
    let needs = |family| chains.iter().any(|chain| chain.family == family && !chain.rules.is_empty());
    let mut families = vec![Family::Ip];
    // An existing IPv6 table is rewritten too, so that the rules of the last IPv6 network are removed with that
    // network.
    if needs(Family::Ip6) || has_table(Family::Ip6) {
        families.push(Family::Ip6);
    }
    let needs_bridge = needs(Family::Bridge);
    let with_bridge = [families.as_slice(), &[Family::Bridge]].concat();
    match send(chains, published, &with_bridge) {
        // Only icc=off needs the bridge family, which a kernel may lack.
        Err(error) if !needs_bridge && is_missing(&error) => send(chains, published, &families),
        other => other,
    }
}

/// Removes the elements of `gone` from the maps, and adds those of `new`.
pub(super) fn exchange(gone: &Published, new: &Published) -> Result<(), NetError> {
    let mut batch = Vec::new();
    for (kind, published) in [(DELETE_ELEMENTS, gone), (NEW_ELEMENTS, new)] {
        for family in [Family::Ip, Family::Ip6] {
            batch.extend(elements(kind, family, published));
        }
    }
    commit(batch)
}

pub(super) fn is_missing(error: &NetError) -> bool {
    matches!(error, NetError::Netlink(error) if lacks(error))
}

/// Whether the error means that the table does not exist, or that the kernel lacks the family.
fn lacks(error: &NetlinkError) -> bool {
    matches!(error.errno(), Some(libc::ENOENT | libc::EOPNOTSUPP | libc::EAFNOSUPPORT))
}

fn send(chains: &[Chain], published: &Published, families: &[Family]) -> Result<(), NetError> {
    let mut batch = Vec::new();
    for &family in families {
        batch.push(new_table(family));
        if family != Family::Bridge {
            batch.push(new_chain(TABLE, family, USER_CHAIN, None));
            batch.extend(SETS.into_iter().flat_map(|set| empty_set(family, set.name(), shape(family, set))));
            batch.extend(elements(NEW_ELEMENTS, family, published));
        }
    }
    batch.extend(write_chains(chains.iter().filter(|chain| families.contains(&chain.family))));
    commit(batch)
}

/// Applies all of the messages or none.
pub(super) fn commit(mut batch: Vec<Message>) -> Result<(), NetError> {
    if batch.is_empty() {
        return Ok(());
    }
    batch.insert(0, mark(BEGIN));
    batch.push(mark(END));
    Ok(open()?.transaction(&mut batch)?)
}

/// Creates a table with these contents. The kernel removes the table when the returned socket is closed. Other programs
/// cannot change or flush the table.
pub(super) fn commit_owned(name: &str, family: Family, contents: Vec<Message>) -> Result<Socket, NetError> {
    const OWNER: u32 = 2;
    let mut table =
        Message::new(NEW_TABLE, CREATE, &header(family.number()), format!("create the table {name}"));
    table.text(1, name).big(2, OWNER);
    let mut socket = open()?;
    socket.transaction(&mut [vec![mark(BEGIN), table], contents, vec![mark(END)]].concat())?;
    Ok(socket)
}

pub(super) fn new_table(family: Family) -> Message {
    new_table_named(TABLE, family)
}

pub(super) fn new_table_named(name: &str, family: Family) -> Message {
    let mut table = Message::new(NEW_TABLE, CREATE, &header(family.number()), "create the firewall table");
    table.text(1, name).big(2, 0);
    table
}

pub(super) fn delete_table(name: &str, family: Family) -> Message {
    let mut table = Message::new(DELETE_TABLE, 0, &header(family.number()), "delete the firewall table");
    table.text(1, name);
    table
}

/// A message about one chain or set of our table.
fn about(kind: u16, flags: u16, family: Family, name: &str, action: &str) -> Message {
    about_in(TABLE, kind, flags, family, name, action)
}

pub(super) fn about_in(
    table: &str,
    kind: u16,
    flags: u16,
    family: Family,
    name: &str,
    action: &str,
) -> Message {
    let mut message = Message::new(kind, flags, &header(family.number()), format!("{action} {name}"));
    message.text(1, table).text(2, name);
    message
}

/// Builds the messages that create any missing chains and replace the rules of every chain in `chains`.
pub(super) fn write_chains<'a>(chains: impl Iterator<Item = &'a Chain> + Clone) -> Vec<Message> {
    write_chains_in(TABLE, chains)
}

pub(super) fn write_chains_in<'a>(
    table: &str,
    chains: impl Iterator<Item = &'a Chain> + Clone,
) -> Vec<Message> {
    let mut batch: Vec<_> =
        chains.clone().map(|chain| new_chain(table, chain.family, chain.name, chain.hook)).collect();
    for chain in chains {
        batch.push(about_in(table, DELETE_RULE, 0, chain.family, chain.name, "empty the firewall chain"));
        for rule in &chain.rules {
            let action = format!("add the rule {rule:?} to the firewall chain");
            let mut message = about_in(table, NEW_RULE, CREATE | APPEND, chain.family, chain.name, &action);
            message.nest(4, |list| rule.iter().for_each(|expression| expression.encode(chain.family, list)));
            batch.push(message);
        }
    }
    batch
}

/// The nftables data type of an IPv4 address. `nft` uses these types to display the fields of a set's keys and values.
pub(super) const ADDRESS: u32 = 7;
const ADDRESS6: u32 = 8;
pub(super) const PROTOCOL: u32 = 12;
pub(super) const PORT: u32 = 13;
pub(super) const NUMBER: u32 = 19;

/// Type and length of a set's keys, and of its values if it is a map.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub(super) key: (u32, u32),
    pub(super) value: Option<(u32, u32)>,
}

fn address_type(family: Family) -> (u32, u32) {
    if family == Family::Ip6 { (ADDRESS6, 16) } else { (ADDRESS, 4) }
}

fn shape(family: Family, set: Set) -> Shape {
    let (address, length) = address_type(family);
    let joined = |parts: &[u32]| parts.iter().fold(0, |all, part| all << 6 | part);
    let key = match set {
        Set::OnAddress => (joined(&[address, PROTOCOL, PORT]), length + 8),
        Set::OnAll => (joined(&[PROTOCOL, PORT]), 8),
        Set::Callers => (joined(&[address, address]), 2 * length),
    };
    Shape { key, value: set.is_map().then(|| (joined(&[address, PORT]), length + 4)) }
}

/// Creates a set if it is missing, and empties it.
pub(super) fn empty_set(family: Family, name: &str, shape: Shape) -> [Message; 2] {
    const IS_MAP: u32 = 8;
    let mut create = about(NEW_SET, CREATE, family, name, "create the firewall's set");
    create.big(3, if shape.value.is_some() { IS_MAP } else { 0 }).big(4, shape.key.0).big(5, shape.key.1);
    if let Some((kind, length)) = shape.value {
        create.big(6, kind).big(7, length);
    }
    // Any id will do: rules and elements refer to the set by name.
    create.big(10, 1);
    [create, about(DELETE_ELEMENTS, 0, family, name, "empty the firewall's set")]
}

/// Builds the message that creates a set of addresses. With `limits`, which are a maximum size and a timeout, the set
/// is dynamic, so rules can add addresses to it.
pub(super) fn new_address_set(
    table: &str,
    family: Family,
    name: &str,
    limits: Option<(u32, Duration)>,
) -> Message {
    const EXPIRES_AND_DYNAMIC: u32 = 0x10 | 0x20;
    let (kind, length) = address_type(family);
    let mut create = about_in(table, NEW_SET, CREATE, family, name, "create the firewall's set");
    create.big(4, kind).big(5, length).big(10, 1);
    if let Some((size, timeout)) = limits {
        create.big(3, EXPIRES_AND_DYNAMIC).attribute(11, &(timeout.as_millis() as u64).to_be_bytes());
        create.nest(9, |description| {
            description.big(1, size);
        });
    }
    create
}

/// The keys of a set's elements.
pub(super) fn set_keys(table: &str, family: Family, name: &str) -> Result<Vec<Vec<u8>>, NetError> {
    fn inner(body: &[u8], wanted: u16) -> Option<&[u8]> {
        attributes(body).find_map(|(kind, value)| (kind == wanted).then_some(value))
    }
    let mut keys = Vec::new();
    let mut message = about_in(table, GET_ELEMENTS, DUMP, family, name, "list the firewall's set");
    open()?.dump(&mut message, |_, body| {
        let elements = attributes(body.get(4..).and_then(|rest| inner(rest, 3)).unwrap_or_default());
        keys.extend(elements.filter_map(|(_, element)| Some(inner(inner(element, 1)?, 1)?.to_vec())));
    })?;
    Ok(keys)
}

pub(super) fn delete_set(family: Family, name: &str) -> Message {
    about(DELETE_SET, 0, family, name, "delete the firewall's set")
}

/// Returns the names of the sets in the engine's table for `family`.
pub(super) fn set_names(family: Family) -> Result<Vec<String>, NetError> {
    let mut names = Vec::new();
    let mut message = Message::new(GET_SET, DUMP, &header(family.number()), "list the firewall's sets");
    open()?.dump(&mut message, |_, body| {
        let ours = body.get(4..).filter(|rest| text_of(rest, 1) == Some(TABLE.as_bytes()));
        names.extend(
            ours.and_then(|rest| text_of(rest, 2)).map(|name| String::from_utf8_lossy(name).into_owned()),
        );
    })?;
    Ok(names)
}

fn elements(kind: u16, family: Family, published: &Published) -> Vec<Message> {
    SETS.into_iter()
        .flat_map(|set| change_set(TABLE, kind, family, set.name(), &published.of(family, set)))
        .collect()
}

/// Builds the messages that add or delete elements. Several messages may be needed, because the length field of an
/// element list has only 16 bits.
pub(super) fn change_set(
    table: &str,
    kind: u16,
    family: Family,
    name: &str,
    elements: &[impl Borrow<Element>],
) -> Vec<Message> {
    const MAX_PER_MESSAGE: usize = 500;
    let flags = if kind == NEW_ELEMENTS { CREATE } else { 0 };
    let mut messages = Vec::new();
    for part in elements.chunks(MAX_PER_MESSAGE) {
        let mut message = about_in(table, kind, flags, family, name, "change the firewall's set");
        message.nest(3, |list| {
            for element in part {
                list.nest(1, |inner| encode(element.borrow(), inner));
            }
        });
        messages.push(message);
    }
    messages
}

fn encode(element: &Element, message: &mut Message) {
    let data = |message: &mut Message, kind, bytes: &[u8]| {
        message.nest(kind, |inner| {
            inner.attribute(1, bytes);
        });
    };
    data(message, 1, &element.key);
    if !element.value.is_empty() {
        data(message, 2, &element.value);
    }
}

pub(super) fn new_chain(
    table: &str,
    family: Family,
    name: &str,
    hook: Option<super::rules::Hook>,
) -> Message {
    let purpose = format!("create the firewall chain {name}");
    let mut message = Message::new(NEW_CHAIN, CREATE, &header(family.number()), purpose);
    message.text(1, table).text(3, name);
    if let Some(hook) = hook {
        message.nest(4, |inner| {
            inner.big(1, hook.number).big(2, hook.priority as u32);
        });
        message.text(7, hook.kind);
    }
    message
}

fn has_table(family: Family) -> bool {
    const GET_TABLE: u16 = SUBSYSTEM | 1;
    let mut message = Message::new(GET_TABLE, DUMP, &header(family.number()), "list the firewall tables");
    let mut found = false;
    let listed = open().map(|mut socket| {
        socket.dump(&mut message, |_, body| {
            found |= body.get(4..).is_some_and(|rest| text_of(rest, 1) == Some(TABLE.as_bytes()));
        })
    });
    listed.is_ok() && found
}

/// Returns a string attribute without its terminating NUL.
fn text_of(body: &[u8], wanted: u16) -> Option<&[u8]> {
    let (_, value) = attributes(body).find(|(kind, _)| *kind == wanted)?;
    Some(value.strip_suffix(&[0]).unwrap_or(value))
}

/// Counts the rules of a table, except those in the user's chain.
pub(super) fn count_rules(table: &str) -> Result<usize, NetError> {
    let mut socket = open()?;
    let mut count = 0;
    for family in FAMILIES {
        let mut message = Message::new(GET_RULE, DUMP, &header(family.number()), "list the firewall rules");
        message.text(1, table);
        let listed = socket.dump(&mut message, |_, body| {
            let Some(rest) = body.get(4..) else { return };
            let is_ours = text_of(rest, 1) == Some(table.as_bytes())
                && text_of(rest, 2).is_some_and(|chain| chain != USER_CHAIN.as_bytes());
            count += usize::from(is_ours);
        });
        if let Err(error) = listed
            && !lacks(&error)
        {
            return Err(error.into());
        }
    }
    Ok(count)
}

/// Deletes a table from each family that has it, and reports the first failure.
pub(super) fn remove(table: &str, families: &[Family]) -> Result<(), NetError> {
    let mut socket = open()?;
    let delete = |family: &Family| {
        let deleted = socket.transaction(&mut [mark(BEGIN), delete_table(table, *family), mark(END)]);
        deleted.err().filter(|error| !lacks(error))
    };
    let errors: Vec<_> = families.iter().filter_map(delete).collect();
    errors.into_iter().next().map_or(Ok(()), |error| Err(error.into()))
}
