//! The parts of a rule in a [`Table`](crate::dual_stack::table::Table), and the kernel's expressions for them.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::RangeInclusive;

use super::{
    AT_LEAST, End, Expression, FIRST, LOCAL_ADDRESS, META_PROTOCOL, TRANSPORT_HEADER, VALUE,
    VERDICT_REGISTER, WORDS, compare, compare_by, conntrack, expression, load, load_end, look_up, meta,
    verdict,
};
use crate::dual_stack::Subnet;
use crate::dual_stack::model::Protocol;
use crate::dual_stack::netlink::Message;
use crate::dual_stack::nft::rules::Family;

const CONNTRACK_MARK: u32 = 3;
pub(in crate::dual_stack::nft) const GOTO: i32 = -4;

/// A condition or action in a rule. Evaluation stops at the first false condition. In a variant with a `bool` field,
/// `false` negates the condition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Statement {
    InputIs(&'static str, bool),
    OutputIs(&'static str, bool),
    /// The packet came in by a bridge, as those of pods and containers do.
    InputIsBridge,
    SourceIn(Subnet, bool),
    DestinationIn(Subnet, bool),
    /// The packet's source address belongs to this host.
    SourceIsLocal,
    DestinationIsLocal,
    ProtocolIs(Protocol),
    /// The packet has this protocol and destination port.
    PortIs(Protocol, u16),
    /// The UDP datagram is VXLAN with this network identifier.
    VniIs(u32),
    /// The connection is established or related.
    Established,
    /// The connection's destination was rewritten.
    Redirected,
    /// The connection's mark has one of these bits.
    Marked(u32),
    /// Matches at random, with a probability of one in this number.
    OneIn(u32),
    InSet(Key, String),
    /// Looks the packet up in the named map, and goes to the resulting chain if there is an entry.
    Dispatch(Key, String),
    /// Adds the source address to the named set, or renews its timeout if it is already a member. Evaluates to false if
    /// the set is full.
    Remember(String),
    /// Sets bits of the connection's mark.
    Mark(u32),
    /// Clears bits of the connection's mark.
    Unmark(u32),
    RedirectTo(SocketAddrV4),
    /// Masquerades with a random source port, so that connections which start together do not collide.
    Masquerade,
    /// Answers with a TCP reset, which unlike ICMP has no rate limit.
    Reset,
    /// Answers with "port unreachable".
    Reject,
    Accept,
    Drop,
    Goto(String),
    /// Runs another chain. Unlike `Goto`, evaluation continues with the next rule if that chain reaches no verdict.
    Jump(String),
    SourceBetween(RangeInclusive<Ipv4Addr>),
    DestinationBetween(RangeInclusive<Ipv4Addr>),
    /// The packet has this IP protocol number and a destination port in this range.
    PortBetween(u8, RangeInclusive<u16>),
}

/// The fields of a packet that are looked up in a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Key {
    Source,
    Destination,
    SourceAndDestination,
    /// The protocol and the destination port.
    Port,
    DestinationAndPort,
}

impl Statement {
    pub(in crate::dual_stack::nft) fn encode(&self, list: &mut Message) {
        let mut plain = |known: Expression| known.encode(Family::Ip, list);
        match self {
            Self::InputIs(name, yes) => plain(Expression::InputIs((*name).into(), *yes)),
            Self::OutputIs(name, yes) => plain(Expression::OutputIs((*name).into(), *yes)),
            Self::InputIsBridge => plain(Expression::InputIsBridge),
            Self::SourceIn(subnet, yes) => plain(Expression::SourceIn(*subnet, *yes)),
            Self::DestinationIn(subnet, yes) => plain(Expression::DestinationIn(*subnet, *yes)),
            Self::DestinationIsLocal => plain(Expression::DestinationIsLocal),
            Self::ProtocolIs(protocol) => plain(Expression::Protocol(*protocol)),
            Self::PortIs(protocol, port) => {
                plain(Expression::Protocol(*protocol));
                plain(Expression::DestinationPort(*port));
            }
            Self::VniIs(number) => plain(Expression::VniIs(*number)),
            Self::Established => plain(Expression::Established),
            Self::Redirected => plain(Expression::Redirected),
            Self::RedirectTo(target) => plain(Expression::RedirectTo(*target.ip(), Some(target.port()))),
            Self::Accept => plain(Expression::Accept),
            Self::Drop => plain(Expression::Drop),
            Self::SourceIsLocal => {
                // Load the type of the source address.
                numbers(list, "fib", &[(1, FIRST), (2, 3), (3, 1)]);
                compare(list, &LOCAL_ADDRESS.to_ne_bytes(), true);
            }
            Self::Marked(bits) => conntrack(list, CONNTRACK_MARK, *bits),
            Self::OneIn(count) => {
                // The attributes are the register, the modulus and the type (random).
                numbers(list, "numgen", &[(1, FIRST), (2, *count), (3, 1)]);
                compare(list, &[0; 4], true);
            }
            Self::InSet(key, set) => {
                key.load(list);
                look_up(list, set, None);
            }
            Self::Dispatch(key, map) => {
                key.load(list);
                look_up(list, map, Some(VERDICT_REGISTER));
            }
            Self::Remember(set) => {
                Key::Source.load(list);
                // The attributes are the set, the operation (update) and the key's register.
                expression(list, "dynset", |data| {
                    data.text(1, set).big(3, 1).big(4, WORDS);
                });
            }
            Self::Mark(bits) => set_mark(list, *bits, *bits),
            Self::Unmark(bits) => set_mark(list, *bits, 0),
            // `NF_NAT_RANGE_PROTO_RANDOM_FULLY`
            Self::Masquerade => numbers(list, "masq", &[(1, 0x10)]),
            Self::Reset => numbers(list, "reject", &[(1, 1)]),
            Self::Reject => expression(list, "reject", |data| {
                data.big(1, 0).attribute(2, &[3]);
            }),
            Self::Goto(chain) => verdict(list, GOTO, Some(chain)),
            Self::Jump(chain) => plain(Expression::Jump(chain.clone())),
            Self::SourceBetween(range) => address_between(list, End::Source, range),
            Self::DestinationBetween(range) => address_between(list, End::Destination, range),
            Self::PortBetween(protocol, ports) => {
                meta(list, META_PROTOCOL, FIRST);
                compare(list, &[*protocol], true);
                load(list, FIRST, TRANSPORT_HEADER, 2, 2);
                between(list, &ports.start().to_be_bytes(), &ports.end().to_be_bytes());
            }
        }
    }
}

impl Key {
    /// Loads the key into the registers, one word for each field.
    fn load(self, list: &mut Message) {
        let mut word = WORDS;
        if matches!(self, Self::Source | Self::SourceAndDestination) {
            word += load_end(list, Family::Ip, End::Source, word);
        }
        if matches!(self, Self::Destination | Self::SourceAndDestination | Self::DestinationAndPort) {
            word += load_end(list, Family::Ip, End::Destination, word);
        }
        if matches!(self, Self::Port | Self::DestinationAndPort) {
            meta(list, META_PROTOCOL, word);
            load(list, word + 1, TRANSPORT_HEADER, 2, 2);
        }
    }
}

fn address_between(list: &mut Message, end: End, range: &RangeInclusive<Ipv4Addr>) {
    load_end(list, Family::Ip, end, FIRST);
    between(list, &range.start().octets(), &range.end().octets());
}

/// Appends a test that register 1 is within these bounds, which are in network byte order.
fn between(list: &mut Message, low: &[u8], high: &[u8]) {
    const AT_MOST: u32 = 3;
    if low == high {
        return compare(list, low, true);
    }
    compare_by(list, AT_LEAST, low);
    compare_by(list, AT_MOST, high);
}

/// An expression whose attributes are all numbers.
fn numbers(list: &mut Message, name: &str, attributes: &[(u16, u32)]) {
    expression(list, name, |data| {
        for &(kind, number) in attributes {
            data.big(kind, number);
        }
    });
}

/// Sets the bits of `mask` in the connection's mark to `value`.
fn set_mark(list: &mut Message, mask: u32, value: u32) {
    numbers(list, "ct", &[(1, FIRST), (2, CONNTRACK_MARK)]);
    expression(list, "bitwise", |data| {
        data.big(1, FIRST).big(2, FIRST).big(3, 4);
        for (kind, number) in [(4, !mask), (5, value)] {
            data.nest(kind, |inner| {
                inner.attribute(VALUE, &number.to_ne_bytes());
            });
        }
    });
    numbers(list, "ct", &[(2, CONNTRACK_MARK), (4, FIRST)]);
}
