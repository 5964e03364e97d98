//! Reads and writes DHCPv4 packets for Ethernet (RFC 2131). The client and the servers decide which packets to send,
//! and when.
//!
//! A packet is 236 fixed bytes, a cookie, and options of code, length and value. Options keep their order and their
//! bytes, because boot firmware depends on both.

pub mod option;

use std::net::Ipv4Addr;
use std::ops::Range;

const SERVER_NAME: Range<usize> = 44..108;
const FILE: Range<usize> = 108..236;
const COOKIE: [u8; 4] = [99, 130, 83, 99];
/// The length of a BOOTP packet. Relays and servers may drop shorter packets.
const MIN_LENGTH: usize = 300;

/// The flag by which a client without an address requests broadcast replies.
pub const BROADCAST: u16 = 0x8000;

/// The type of a DHCP message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageType {
    /// A client looks for servers.
    Discover = 1,
    /// A server offers an address.
    Offer,
    /// A client requests or renews an address.
    Request,
    /// A client found its address in use.
    Decline,
    /// A server grants a request.
    Ack,
    /// A server denies a request.
    Nak,
    /// A client gives its address up.
    Release,
    /// A client requests settings only.
    Inform,
}

impl MessageType {
    const ALL: [Self; 8] = [
        Self::Discover,
        Self::Offer,
        Self::Request,
        Self::Decline,
        Self::Ack,
        Self::Nak,
        Self::Release,
        Self::Inform,
    ];

    /// Returns whether servers send this type of message.
    #[must_use]
    pub fn is_reply(self) -> bool {
        matches!(self, Self::Offer | Self::Ack | Self::Nak)
    }

    /// Returns the first bytes of a packet: the direction, the hardware type (Ethernet) and the hardware address
    /// length.
    fn prefix(self) -> [u8; 3] {
        [if self.is_reply() { 2 } else { 1 }, 1, 6]
    }
}

/// The payload of a UDP datagram between ports 67 and 68.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packet {
    /// The message type, from option 53.
    pub kind: MessageType,
    /// `xid`: the transaction id, which the client chooses and replies repeat.
    pub transaction: u32,
    /// `secs`: the seconds since the client's first attempt.
    pub seconds: u16,
    /// `flags`: [`BROADCAST`] or zero.
    pub flags: u16,
    /// `ciaddr`: the address that the client already uses.
    pub client_address: Ipv4Addr,
    /// `yiaddr`: the address offered or granted.
    pub your_address: Ipv4Addr,
    /// `siaddr`: where to load `file` from.
    pub next_server: Ipv4Addr,
    /// `giaddr`: the relay between client and server.
    pub relay: Ipv4Addr,
    /// `chaddr`: the client's hardware address.
    pub mac: [u8; 6],
    /// The boot file. A name of more than 127 bytes is not written.
    pub file: Vec<u8>,
    options: Vec<(u8, Vec<u8>)>,
}

impl Packet {
    /// A packet without addresses and options.
    #[must_use]
    pub fn new(kind: MessageType, transaction: u32, mac: [u8; 6]) -> Self {
        let none = Ipv4Addr::UNSPECIFIED;
        Self {
            kind,
            transaction,
            seconds: 0,
            flags: 0,
            client_address: none,
            your_address: none,
            next_server: none,
            relay: none,
            mac,
            file: Vec::new(),
            options: Vec::new(),
        }
    }

    /// Creates `server`'s reply to this packet, for the caller to complete.
    #[must_use]
    pub fn reply(&self, kind: MessageType, server: Ipv4Addr) -> Self {
        let mut reply =
            Self { flags: self.flags, relay: self.relay, ..Self::new(kind, self.transaction, self.mac) };
        reply.add(option::SERVER, &server.octets());
        reply
    }

    /// Adds an option. Values of the same code are joined (RFC 3396).
    pub fn add(&mut self, code: u8, value: &[u8]) {
        match self.options.iter_mut().find(|(other, _)| *other == code) {
            Some((_, whole)) => whole.extend(value),
            None => self.options.push((code, value.to_vec())),
        }
    }

    /// The value of an option.
    #[must_use]
    pub fn option(&self, code: u8) -> Option<&[u8]> {
        self.options.iter().find(|(other, _)| *other == code).map(|(_, value)| value.as_slice())
    }

    /// The first address in an option.
    #[must_use]
    pub fn address(&self, code: u8) -> Option<Ipv4Addr> {
        self.option(code)?.first_chunk::<4>().copied().map(Ipv4Addr::from)
    }

    /// Decodes a packet, skipping a truncated option. Returns `None` if the bytes are not a DHCP packet.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let options = bytes.get(FILE.end..)?.strip_prefix(&COOKIE)?;
        let short = |at: usize| u16::from_be_bytes([bytes[at], bytes[at + 1]]);
        let long = |at: usize| u32::from(short(at)) << 16 | u32::from(short(at + 2));
        let mut packet = Self {
            seconds: short(8),
            flags: short(10),
            client_address: long(12).into(),
            your_address: long(16).into(),
            next_server: long(20).into(),
            relay: long(24).into(),
            ..Self::new(MessageType::Discover, long(4), *bytes[28..].first_chunk()?)
        };
        packet.read_options(options);
        let overload = packet.take_byte(option::OVERLOAD).unwrap_or(0);
        if overload & 1 == 0 {
            packet.file = bytes[FILE].iter().copied().take_while(|byte| *byte != 0).collect();
        } else {
            packet.read_options(&bytes[FILE]);
        }
        if overload & 2 != 0 {
            packet.read_options(&bytes[SERVER_NAME]);
        }
        let code = packet.take_byte(option::MESSAGE_TYPE)?;
        packet.kind = MessageType::ALL.into_iter().find(|kind| *kind as u8 == code)?;
        bytes.starts_with(&packet.kind.prefix()).then_some(packet)
    }

    /// Encodes the packet, with the message type as the first option.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.kind.prefix().to_vec();
        bytes.push(0);
        bytes.extend(self.transaction.to_be_bytes());
        bytes.extend(self.seconds.to_be_bytes());
        bytes.extend(self.flags.to_be_bytes());
        for address in [self.client_address, self.your_address, self.next_server, self.relay] {
            bytes.extend(address.octets());
        }
        bytes.extend(self.mac);
        bytes.resize(FILE.start, 0);
        if self.file.len() < FILE.len() {
            bytes.extend(&self.file);
        }
        bytes.resize(FILE.end, 0);
        bytes.extend(COOKIE);
        bytes.extend([option::MESSAGE_TYPE, 1, self.kind as u8]);
        for (code, value) in &self.options {
            if value.is_empty() {
                bytes.extend([*code, 0]);
            }
            for part in value.chunks(255) {
                bytes.extend([*code, part.len() as u8]);
                bytes.extend(part);
            }
        }
        bytes.push(option::END);
        bytes.resize(bytes.len().max(MIN_LENGTH), 0);
        bytes
    }

    fn read_options(&mut self, mut bytes: &[u8]) {
        loop {
            bytes = match bytes {
                [0, rest @ ..] => rest,
                [] | [_] | [option::END, ..] => return,
                [code, length, rest @ ..] => {
                    let Some((value, rest)) = rest.split_at_checked(usize::from(*length)) else { return };
                    self.add(*code, value);
                    rest
                }
            };
        }
    }

    fn take_byte(&mut self, code: u8) -> Option<u8> {
        let at = self.options.iter().position(|(other, _)| *other == code)?;
        self.options.remove(at).1.first().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer() -> Packet {
        let discover = Packet { flags: BROADCAST, ..Packet::new(MessageType::Discover, 0x0102_0304, [7; 6]) };
        let reply = discover.reply(MessageType::Offer, [10, 0, 0, 1].into());
        Packet { your_address: [10, 0, 0, 9].into(), file: b"boot".to_vec(), ..reply }
    }

    #[test]
    fn fields_are_where_the_rfc_has_them() {
        let bytes = offer().encode();
        assert_eq!(bytes[..20], [2, 1, 6, 0, 1, 2, 3, 4, 0, 0, 0x80, 0, 0, 0, 0, 0, 10, 0, 0, 9]);
        assert_eq!((&bytes[28..34], &bytes[108..113], bytes.len()), (&[7; 6][..], &b"boot\0"[..], 300));
        assert_eq!(bytes[236..250], [99, 130, 83, 99, 53, 1, 2, 54, 4, 10, 0, 0, 1, 255]);
    }

    #[test]
    fn long_and_empty_options_come_back() {
        let mut packet = offer();
        packet.add(option::BOOT_FILE, &[b'x'; 600]);
        packet.add(option::IPXE, &[]);
        assert_eq!(Packet::decode(&packet.encode()), Some(packet));
    }

    #[test]
    fn a_packet_needs_a_type_that_fits_its_direction() {
        let mut bytes = offer().encode();
        for end in 0..bytes.len() {
            assert_eq!(Packet::decode(&bytes[..end]).is_some(), end >= 243, "{end} bytes");
        }
        bytes[0] = 1;
        assert_eq!(Packet::decode(&bytes), None);
    }
}
