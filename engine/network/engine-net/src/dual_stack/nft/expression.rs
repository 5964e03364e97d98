//! Encodes nftables expressions, which load a value, compare it or perform an action.

pub(super) mod statement;
pub(super) mod steps;

use std::net::Ipv4Addr;

use super::published::Set;
use super::rules::Family;
use crate::dual_stack::Subnet;
use crate::dual_stack::model::Protocol;
use crate::dual_stack::netlink::Message;
use crate::dual_stack::route::bytes;

/// A condition or an action; a rule is a list of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Expression {
    /// Matches if the input interface has this name. With `false`, matches every other interface.
    InputIs(String, bool),
    OutputIs(String, bool),
    /// The packet arrived through a bridge, as the packets of containers do.
    InputIsBridge,
    InputIsVeth,
    /// The input interface is in this interface group.
    InputGroupIs(u32),
    OutputGroupIs(u32),
    /// Matches ARP frames whose sender has this address. It is used in bridge tables.
    ArpFrom(Ipv4Addr),
    /// Matches if the packet arrived on an interface that has no route back to the packet's source address. It is valid
    /// only before routing.
    SourceIsForged,
    /// Matches frames that carry packets of this IP family. It is used in bridge tables, which see all frames.
    Carries(Family),
    SourceIn(Subnet, bool),
    DestinationIn(Subnet, bool),
    /// The destination is one of this host's addresses.
    DestinationIsLocal,
    Protocol(Protocol),
    DestinationPort(u16),
    SourcePort(u16),
    /// The connection is established or related.
    Established,
    /// The connection's destination was rewritten, by a published port or by another program's rule.
    Redirected,
    /// Redirects the packet according to a map of published ports. If the map has no entry for the packet, evaluation
    /// continues with the next rule.
    RedirectBy(Set),
    /// A container is connecting to one of its own published ports.
    CallsItself,
    /// The packet's source address is a member of the named set.
    SourceInSet(&'static str),
    DestinationInSet(&'static str),
    /// Adds the source address to the named set, or renews it there.
    AddSourceTo(&'static str),
    /// The UDP datagram is VXLAN with this network identifier.
    VniIs(u32),
    /// The datagram is long enough to contain a VNI.
    HasVni,
    /// Redirects connections round-robin to the addresses in a map whose keys are `0..count`. Also changes the port if
    /// one is given.
    RoundRobin {
        map: String,
        count: u32,
        port: Option<u16>,
    },
    RedirectTo(Ipv4Addr, Option<u16>),
    Masquerade,
    /// Source NAT to this address.
    SourceNat(Ipv4Addr),
    Accept,
    Drop,
    Jump(String),
}

use Expression::*;

const EXPRESSION_NAME: u16 = 1;
const EXPRESSION_DATA: u16 = 2;
const LIST_ELEMENT: u16 = 1;
const VALUE: u16 = 1;
const VERDICT: u16 = 2;

/// The first of the 16-byte registers.
const FIRST: u32 = 1;
const VERDICT_REGISTER: u32 = 0;
/// The first of the 4-byte registers, which overlap the 16-byte registers.
const WORDS: u32 = 8;

const META_INPUT_NAME: u32 = 6;
const META_OUTPUT_NAME: u32 = 7;
const META_INPUT_KIND: u32 = 26;
const META_INPUT_GROUP: u32 = 21;
const META_OUTPUT_GROUP: u32 = 22;
const META_PROTOCOL: u32 = 16;
const META_ETHERTYPE: u32 = 1;
const NETWORK_HEADER: u32 = 1;
const TRANSPORT_HEADER: u32 = 2;
const CONNTRACK_STATE: u32 = 0;
const CONNTRACK_STATUS: u32 = 2;
const STATE_ESTABLISHED_OR_RELATED: u32 = 2 | 4;
const STATUS_DESTINATION_NAT: u32 = 1 << 5;
const LOCAL_ADDRESS: u32 = 2;
const EQUAL: u32 = 0;
const NOT_EQUAL: u32 = 1;
const AT_LEAST: u32 = 5;

impl Expression {
    /// Appends the kernel's encoding of this expression.
    pub(super) fn encode(&self, family: Family, list: &mut Message) {
        match self {
            InputIs(name, yes) => interface(list, META_INPUT_NAME, name, *yes),
            OutputIs(name, yes) => interface(list, META_OUTPUT_NAME, name, *yes),
            InputIsBridge => interface(list, META_INPUT_KIND, "bridge", true),
            InputIsVeth => interface(list, META_INPUT_KIND, "veth", true),
            InputGroupIs(group) => meta_equals(list, META_INPUT_GROUP, &group.to_ne_bytes()),
            OutputGroupIs(group) => meta_equals(list, META_OUTPUT_GROUP, &group.to_ne_bytes()),
            ArpFrom(address) => arp_sender(list, *address),
            SourceIsForged => {
                // Look up the route to the source address via the incoming interface, and load that route's output
                // interface.
                expression(list, "fib", |data| {
                    data.big(1, FIRST).big(2, 1).big(3, 1 | 8);
                });
                compare(list, &[0; 4], true);
            }
            Carries(family) => {
                let kind = if *family == Family::Ip6 { libc::ETH_P_IPV6 } else { libc::ETH_P_IP };
                meta(list, META_ETHERTYPE, FIRST);
                compare(list, &(kind as u16).to_be_bytes(), true);
            }
            SourceIn(subnet, yes) => address(list, End::Source, *subnet, *yes),
            DestinationIn(subnet, yes) => address(list, End::Destination, *subnet, *yes),
            DestinationIsLocal => {
                // Load the type of the destination address.
                expression(list, "fib", |data| {
                    data.big(1, FIRST).big(2, 3).big(3, 2);
                });
                compare(list, &LOCAL_ADDRESS.to_ne_bytes(), true);
            }
            Protocol(protocol) => {
                meta(list, META_PROTOCOL, FIRST);
                compare(list, &[protocol.number()], true);
            }
            SourcePort(port) => transport(list, 0, *port),
            DestinationPort(port) => transport(list, 2, *port),
            Established => conntrack(list, CONNTRACK_STATE, STATE_ESTABLISHED_OR_RELATED),
            Redirected => conntrack(list, CONNTRACK_STATUS, STATUS_DESTINATION_NAT),
            RedirectBy(map) => redirect(list, family, *map),
            CallsItself => {
                let words = load_end(list, family, End::Source, WORDS);
                load_end(list, family, End::Destination, WORDS + words);
                look_up(list, Set::Callers.name(), None);
            }
            SourceInSet(set) => address_in_set(list, family, End::Source, set),
            DestinationInSet(set) => address_in_set(list, family, End::Destination, set),
            AddSourceTo(set) => {
                load_end(list, family, End::Source, WORDS);
                // The attributes are the set, the operation (update) and the key's register.
                expression(list, "dynset", |data| {
                    data.text(1, set).big(3, 1).big(4, WORDS);
                });
            }
            VniIs(number) => vni(list, EQUAL, *number),
            HasVni => vni(list, AT_LEAST, 0),
            RoundRobin { map, count, port } => {
                // The attributes are the register, the modulus and the type (incremental).
                expression(list, "numgen", |data| {
                    data.big(1, WORDS).big(2, *count).big(3, 0);
                });
                look_up(list, map, Some(WORDS));
                redirect_to_loaded(list, *port);
            }
            RedirectTo(address, port) => {
                constant(list, FIRST, &address.octets());
                redirect_to_loaded(list, *port);
            }
            Masquerade => expression(list, "masq", |_| {}),
            SourceNat(address) => {
                constant(list, FIRST, &address.octets());
                // The attributes are the type (source NAT), the family and the address register.
                expression(list, "nat", |data| {
                    data.big(1, 0).big(2, u32::from(family.number())).big(3, FIRST);
                });
            }
            Accept => verdict(list, 1, None),
            Drop => verdict(list, 0, None),
            Jump(chain) => verdict(list, -3, Some(chain)),
        }
    }
}

fn interface(list: &mut Message, key: u32, name: &str, yes: bool) {
    let mut padded = [0u8; 16];
    let length = name.len().min(15);
    padded[..length].copy_from_slice(&name.as_bytes()[..length]);
    meta(list, key, FIRST);
    compare(list, &padded, yes);
}

fn meta_equals(list: &mut Message, key: u32, value: &[u8]) {
    meta(list, key, FIRST);
    compare(list, value, true);
}

fn arp_sender(list: &mut Message, address: Ipv4Addr) {
    meta_equals(list, META_ETHERTYPE, &(libc::ETH_P_ARP as u16).to_be_bytes());
    load(list, FIRST, NETWORK_HEADER, 14, 4);
    compare(list, &address.octets(), true);
}

fn expression(list: &mut Message, name: &str, fill: impl FnOnce(&mut Message)) {
    list.nest(LIST_ELEMENT, |element| {
        element.text(EXPRESSION_NAME, name).nest(EXPRESSION_DATA, fill);
    });
}

fn meta(list: &mut Message, key: u32, register: u32) {
    expression(list, "meta", |data| {
        data.big(1, register).big(2, key);
    });
}

/// Appends a test that register 1 equals, or does not equal, `value`.
fn compare(list: &mut Message, value: &[u8], equal: bool) {
    compare_by(list, if equal { EQUAL } else { NOT_EQUAL }, value);
}

fn compare_by(list: &mut Message, operator: u32, value: &[u8]) {
    expression(list, "cmp", |data| {
        data.big(1, FIRST).big(2, operator).nest(3, |inner| {
            inner.attribute(VALUE, value);
        });
    });
}

fn load(list: &mut Message, register: u32, header: u32, offset: u32, length: u32) {
    expression(list, "payload", |data| {
        data.big(1, register).big(2, header).big(3, offset).big(4, length);
    });
}

/// Appends a bitwise AND of register 1 with `mask`.
fn keep_bits(list: &mut Message, mask: &[u8]) {
    expression(list, "bitwise", |data| {
        data.big(1, FIRST).big(2, FIRST).big(3, mask.len() as u32);
        data.nest(4, |inner| {
            inner.attribute(VALUE, mask);
        });
        data.nest(5, |inner| {
            inner.attribute(VALUE, &vec![0; mask.len()]);
        });
    });
}

/// The source or the destination of a packet.
#[derive(Clone, Copy)]
enum End {
    Source,
    Destination,
}

/// Returns the offset and length of an address in the family's IP header.
fn address_field(family: Family, end: End) -> (u32, u32) {
    match (family, end) {
        (Family::Ip6, End::Source) => (8, 16),
        (Family::Ip6, End::Destination) => (24, 16),
        (_, End::Source) => (12, 4),
        (_, End::Destination) => (16, 4),
    }
}

/// Loads an address into `register`, and returns its length in words.
fn load_end(list: &mut Message, family: Family, end: End, register: u32) -> u32 {
    let (offset, length) = address_field(family, end);
    load(list, register, NETWORK_HEADER, offset, length);
    length / 4
}

fn address(list: &mut Message, end: End, subnet: Subnet, yes: bool) {
    load_end(list, Family::of(subnet.address()), end, FIRST);
    if !subnet.is_host() {
        keep_bits(list, &bytes(subnet.netmask()));
    }
    compare(list, &bytes(subnet.address()), yes);
}

fn transport(list: &mut Message, offset: u32, port: u16) {
    load(list, FIRST, TRANSPORT_HEADER, offset, 2);
    compare(list, &port.to_be_bytes(), true);
}

/// Appends a comparison of the VNI: the 3 bytes after the UDP header (8 bytes) and VXLAN's flags (4 bytes).
fn vni(list: &mut Message, operator: u32, number: u32) {
    load(list, FIRST, TRANSPORT_HEADER, 12, 3);
    compare_by(list, operator, &number.to_be_bytes()[1..]);
}

/// Appends a test that any of `bits` is set in the connection's state or status.
fn conntrack(list: &mut Message, key: u32, bits: u32) {
    expression(list, "ct", |data| {
        data.big(1, FIRST).big(2, key);
    });
    keep_bits(list, &bits.to_ne_bytes());
    compare(list, &[0; 4], false);
}

/// Appends a set lookup whose key is in the 4-byte registers. For a map, `value` is the register that receives the
/// result. Evaluation of the rule stops if the key is not found.
fn look_up(list: &mut Message, set: &str, value: Option<u32>) {
    expression(list, "lookup", |data| {
        data.text(1, set).big(2, WORDS);
        if let Some(register) = value {
            data.big(3, register);
        }
    });
}

/// Appends destination NAT through a map. The key is laid out as in [`super::published`].
fn redirect(list: &mut Message, family: Family, map: Set) {
    let mut word = WORDS;
    if map == Set::OnAddress {
        word += load_end(list, family, End::Destination, word);
    }
    meta(list, META_PROTOCOL, word);
    load(list, word + 1, TRANSPORT_HEADER, 2, 2);
    look_up(list, map.name(), Some(WORDS));
    let (_, length) = address_field(family, End::Destination);
    expression(list, "nat", |data| {
        // The attributes are the type (destination NAT), the family, and the address and port registers.
        data.big(1, 1).big(2, u32::from(family.number())).big(3, WORDS).big(5, WORDS + length / 4);
    });
}

fn address_in_set(list: &mut Message, family: Family, end: End, set: &str) {
    load_end(list, family, end, WORDS);
    look_up(list, set, None);
}

fn constant(list: &mut Message, register: u32, value: &[u8]) {
    expression(list, "immediate", |data| {
        data.big(1, register).nest(2, |inner| {
            inner.attribute(VALUE, value);
        });
    });
}

/// Destination NAT to the IPv4 address in the first register.
fn redirect_to_loaded(list: &mut Message, port: Option<u16>) {
    const SECOND: u32 = 2;
    if let Some(port) = port {
        constant(list, SECOND, &port.to_be_bytes());
    }
    expression(list, "nat", |data| {
        data.big(1, 1).big(2, u32::from(Family::Ip.number())).big(3, FIRST);
        if port.is_some() {
            data.big(5, SECOND);
        }
    });
}

fn verdict(list: &mut Message, code: i32, chain: Option<&str>) {
    expression(list, "immediate", |data| {
        data.big(1, VERDICT_REGISTER).nest(2, |inner| {
            inner.nest(VERDICT, |verdict| {
                verdict.big(1, code as u32);
                if let Some(chain) = chain {
                    verdict.text(2, chain);
                }
            });
        });
    });
}
