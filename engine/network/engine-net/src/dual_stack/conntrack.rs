//! Lists and deletes the kernel's conntrack entries.
//!
//! A tracked connection keeps its first NAT translation for as long as packets arrive. If a client kept sending and its
//! entry were not deleted, its packets would continue to go to a container's former address, or nowhere. A TCP client
//! would retransmit for a quarter of an hour.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use crate::dual_stack::error::NetError;
use crate::dual_stack::model::Protocol;
use crate::dual_stack::netlink::{DUMP, Message, NetlinkError, Socket, attributes};
use crate::dual_stack::route::address_of;

const SUBSYSTEM: u16 = 1 << 8;
const GET: u16 = SUBSYSTEM | 1;
const DELETE: u16 = SUBSYSTEM | 2;

const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const STATUS: u16 = 3;
const SEEN_REPLY: u8 = 2;
const ZONE: u16 = 18;
const TUPLE_ADDRESSES: u16 = 1;
const TUPLE_PROTOCOL: u16 = 2;
const SOURCE4: u16 = 1;
const DESTINATION4: u16 = 2;
const SOURCE6: u16 = 3;
const DESTINATION6: u16 = 4;
const NUMBER: u16 = 1;
const SOURCE_PORT: u16 = 2;
const DESTINATION_PORT: u16 = 3;

/// A conntrack entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Connection {
    pub client: SocketAddr,
    /// The original destination of the connection.
    pub called: SocketAddr,
    /// The actual destination. It differs from `called` if a rule redirected the connection.
    pub server: SocketAddr,
}

/// Parses the source and destination of one direction of a connection.
fn direction(nested: &[u8], protocol: Protocol) -> Option<(SocketAddr, SocketAddr)> {
    let mut addresses = [None::<IpAddr>; 2];
    let mut ports = [0u16; 2];
    let port = |value: &[u8]| value.try_into().map_or(0, u16::from_be_bytes);
    for (kind, inner) in attributes(nested) {
        for (field, value) in attributes(inner) {
            match (kind, field) {
                (TUPLE_ADDRESSES, SOURCE4 | SOURCE6) => addresses[0] = address_of(value),
                (TUPLE_ADDRESSES, DESTINATION4 | DESTINATION6) => addresses[1] = address_of(value),
                (TUPLE_PROTOCOL, NUMBER) if value != [protocol.number()] => return None,
                (TUPLE_PROTOCOL, SOURCE_PORT) => ports[0] = port(value),
                (TUPLE_PROTOCOL, DESTINATION_PORT) => ports[1] = port(value),
                _ => {}
            }
        }
    }
    Some((SocketAddr::new(addresses[0]?, ports[0]), SocketAddr::new(addresses[1]?, ports[1])))
}

/// Lists the UDP conntrack entries, and deletes those that `is_stale` selects. This takes about ten milliseconds even
/// if there are few entries.
pub fn forget(ipv6: bool, mut is_stale: impl FnMut(&Connection) -> bool) -> Result<(), NetError> {
    forget_where(ipv6, Protocol::Udp, &mut |connection, _| is_stale(connection))
}

/// Deletes the conntrack entries of IPv4 TCP connections that were redirected to one of `servers` and never got an
/// answer.
pub(crate) fn forget_unanswered(servers: &BTreeSet<IpAddr>) -> Result<(), NetError> {
    forget_where(false, Protocol::Tcp, &mut |connection, is_answered| {
        !is_answered && servers.contains(&connection.server.ip())
    })
}

/// Deletes the conntrack entries of all IPv4 TCP connections that were redirected to one of `servers`.
pub(crate) fn forget_served_by(servers: &BTreeSet<IpAddr>) -> Result<(), NetError> {
    forget_where(false, Protocol::Tcp, &mut |connection, _| servers.contains(&connection.server.ip()))
}

/// Deletes the conntrack entries that `is_stale` selects. `is_stale` also receives whether the server has answered.
fn forget_where(
    ipv6: bool,
    protocol: Protocol,
    is_stale: &mut dyn FnMut(&Connection, bool) -> bool,
) -> Result<(), NetError> {
    let opened = Socket::open(libc::NETLINK_NETFILTER);
    let mut socket = opened.map_err(|error| NetlinkError::new("open a netfilter socket", error))?;
    let family = if ipv6 { libc::NFPROTO_IPV6 } else { libc::NFPROTO_IPV4 } as u8;
    let header = [family, 0, 0, 0];
    let mut all = Vec::new();
    let mut list = Message::new(GET, DUMP, &header, "list connections");
    socket.dump(&mut list, |_, body| {
        let Some(rest) = body.get(4..) else { return };
        let find = |wanted| attributes(rest).find(|(kind, _)| *kind == wanted).map(|(_, value)| value);
        let (Some(original), Some(reply)) = (find(ORIGINAL), find(REPLY)) else { return };
        if let (Some((client, called)), Some((server, _))) =
            (direction(original, protocol), direction(reply, protocol))
        {
            // The entry is named by its reply direction, which contains the server. By the time of the deletion, the
            // client may have used its port again, and the original direction would name that new connection.
            let mut message = Message::new(DELETE, 0, &header, "forget a connection");
            message.nest(REPLY, |inner| {
                inner.raw(reply);
            });
            if let Some(zone) = find(ZONE) {
                message.attribute(ZONE, zone);
            }
            // The status is big-endian, so its low bits are in the last byte.
            let is_answered =
                find(STATUS).and_then(|bits| bits.last()).is_none_or(|low| low & SEEN_REPLY != 0);
            all.push((Connection { client, called, server }, is_answered, message));
        }
    })?;
    let stale = all.into_iter().filter(|(connection, is_answered, _)| is_stale(connection, *is_answered));
    let mut deletions: Vec<Message> = stale.map(|(_, _, message)| message).collect();
    // The answers to a batch must fit into the socket's buffer.
    for part in deletions.chunks_mut(1000) {
        match socket.batch(part) {
            // The connection's entry has expired in the meantime.
            Err(error) if error.errno() == Some(libc::ENOENT) => {}
            done => done?,
        }
    }
    Ok(())
}
