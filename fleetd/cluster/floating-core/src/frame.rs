//! Encodes the election's messages as Ethernet broadcasts, which are either ARP packets (RFC 5227) or beacons.
//!
//! A beacon consists of the text `rmfloat1`, the address, one byte for the fitness, one byte for whether the sender
//! holds the address, and a 64-bit term in network byte order. Readers ignore any further bytes.

use std::fmt;
use std::net::Ipv4Addr;

use crate::election::{Beacon, Fitness, Heard, Message};

/// The EtherType of ARP.
pub const ARP: u16 = 0x0806;
/// The EtherType of beacons, which IEEE 802 leaves to local use.
pub const BEACON: u16 = 0x88B5;
/// The length of every sent frame, and the number of bytes read from a received frame. It is Ethernet's minimum.
pub const LENGTH: usize = 60;

const MAGIC: &[u8] = b"rmfloat1";
/// The start of an ARP packet: the codes for Ethernet and IPv4, and their address lengths.
const ARP_HEAD: &[u8] = &[0, 1, 8, 0, 6, 4];
const REQUEST: u8 = 1;
const REPLY: u8 = 2;

/// A hardware address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mac {
    octets: [u8; 6],
}

impl From<[u8; 6]> for Mac {
    fn from(bytes: [u8; 6]) -> Self {
        Self { octets: bytes }
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.octets.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

/// A manager on the link of a floating address.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Station {
    /// The MAC address of the manager's card on the link.
    pub mac: Mac,
    /// The MAC addresses of all the manager's network cards. If a second card is on the same link, it answers the
    /// manager's own probes, and must not be mistaken for another host.
    pub cards: Vec<Mac>,
    /// The router and the other managers.
    pub witnesses: Vec<Ipv4Addr>,
    own: Ipv4Addr,
    floating: Ipv4Addr,
}

impl Station {
    /// Creates a station with one card and no witnesses.
    #[must_use]
    pub fn new(mac: Mac, own: Ipv4Addr, floating: Ipv4Addr) -> Self {
        Self { mac, cards: vec![mac], witnesses: Vec::new(), own, floating }
    }

    /// The frames of a message.
    #[must_use]
    pub fn encode(&self, message: Message) -> Vec<Vec<u8>> {
        let address = self.floating;
        match message {
            Message::Beacon(Beacon { fitness, holds, term }) => {
                let state = [fitness as u8, holds.into()];
                vec![self.frame(BEACON, &[MAGIC, &address.octets(), &state, &term.to_be_bytes()])]
            }
            Message::Probe => vec![self.arp(REQUEST, Ipv4Addr::UNSPECIFIED, address)],
            Message::CallWitnesses => {
                self.witnesses.iter().map(|it| self.arp(REQUEST, self.own, *it)).collect()
            }
            // Some routers heed only one of the two forms.
            Message::Announce => {
                [REQUEST, REPLY].map(|operation| self.arp(operation, address, address)).into()
            }
        }
    }

    /// Decodes a frame. Returns `None` if it does not concern this election.
    #[must_use]
    pub fn decode(&self, frame: &[u8]) -> Option<Heard> {
        let source = Mac { octets: field(frame, 6)? };
        if self.cards.contains(&source) {
            return None;
        }
        let body = frame.get(14..)?;
        match u16::from_be_bytes(field(frame, 12)?) {
            ARP if body.starts_with(ARP_HEAD) => {
                let sender = Ipv4Addr::from(field::<4>(body, 14)?);
                if sender == self.floating {
                    return Some(Heard::InUse(source));
                }
                self.witnesses.contains(&sender).then_some(Heard::Witness)
            }
            BEACON => {
                let state = body.strip_prefix(MAGIC)?.strip_prefix(&self.floating.octets())?;
                let [fitness, holds] = field(state, 0)?;
                let levels = [Fitness::Unable, Fitness::Unhealthy, Fitness::Drained, Fitness::Ready];
                let fitness = *levels.get(usize::from(fitness))?;
                let term = u64::from_be_bytes(field(state, 2)?);
                Some(Heard::Beacon(source, Beacon { fitness, holds: holds != 0, term }))
            }
            _ => None,
        }
    }

    fn arp(&self, operation: u8, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
        let target_mac = if operation == REPLY { self.mac.octets } else { [0; 6] };
        self.frame(
            ARP,
            &[ARP_HEAD, &[0, operation], &self.mac.octets, &sender.octets(), &target_mac, &target.octets()],
        )
    }

    fn frame(&self, kind: u16, body: &[&[u8]]) -> Vec<u8> {
        let mut frame = [&[0xFF; 6][..], &self.mac.octets, &kind.to_be_bytes(), &body.concat()].concat();
        frame.resize(LENGTH, 0);
        frame
    }
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn station(number: u8, floating: u8) -> Station {
        Station::new(Mac { octets: [number; 6] }, [192, 0, 2, number].into(), [192, 0, 2, floating].into())
    }

    #[test]
    fn a_beacon_counts_only_whole_from_another_machine_and_for_its_address() {
        let beacon = Beacon { fitness: Fitness::Drained, holds: true, term: 258 };
        let frame = station(1, 50).encode(Message::Beacon(beacon)).concat();
        assert_eq!(&frame[12..36], b"\x88\xB5rmfloat1\xC0\0\x02\x32\x02\x01\0\0\0\0\0\0\x01\x02");
        assert_eq!(station(2, 50).decode(&frame), Some(Heard::Beacon(Mac { octets: [1; 6] }, beacon)));
        assert_eq!(station(1, 50).decode(&frame), None);
        assert_eq!(station(2, 51).decode(&frame), None);
        assert!((0..36).all(|length| station(2, 50).decode(&frame[..length]).is_none()));
    }

    #[test]
    fn an_announcement_is_a_use_of_the_address_and_a_probe_is_not() {
        let heard = |message| station(2, 50).decode(&station(1, 50).encode(message)[0]);
        assert_eq!(heard(Message::Announce), Some(Heard::InUse(Mac { octets: [1; 6] })));
        assert_eq!(heard(Message::Probe), None);
    }
}
