//! Builds DHCP replies (RFC 2131) as complete Ethernet frames. A DISCOVER gets an OFFER. A REQUEST gets an ACK, or a
//! NAK if the client requests an address other than its own.

use std::net::Ipv4Addr;

use dhcp_packet::{MessageType, Packet, option};

use crate::frame::Mac;
use crate::lease::{Leases, Network};

const ETHERNET: usize = 14;
const IP: usize = 20;
const UDP: usize = 8;
/// The lease time. Machines keep their addresses however short the lease is, so the only effect of a long lease is
/// fewer renewal requests.
const LEASE_SECONDS: u32 = 24 * 3600;

/// The switch's own hardware address.
pub(crate) const OWN: Mac = Mac([0x02, 0x72, 0x6d, 0x61, 0x63, 0x01]);

/// Answers a DHCP request that is meant for the switch. Returns the reply frame and whether the lease is new, or `None`
/// if `frame` gets no reply.
pub(crate) fn answer(frame: &[u8], network: Network, leases: &mut Leases) -> Option<(Vec<u8>, bool)> {
    let request = request(frame)?;
    if request.address(option::SERVER).is_some_and(|server| server != network.switch()) {
        return None;
    }
    let (address, is_new) = leases.address(network, Mac(request.mac))?;
    let wanted = request.address(option::REQUESTED_ADDRESS).unwrap_or(request.client_address);
    let kind = match request.kind {
        MessageType::Discover => MessageType::Offer,
        MessageType::Request if wanted.is_unspecified() || wanted == address => MessageType::Ack,
        MessageType::Request => MessageType::Nak,
        _ => return None,
    };
    let mut reply = request.reply(kind, network.switch());
    if kind != MessageType::Nak {
        reply.your_address = address;
        reply.add(option::SUBNET_MASK, &network.mask().octets());
        reply.add(option::LEASE_TIME, &LEASE_SECONDS.to_be_bytes());
    }
    Some((wrap(Mac(request.mac), network.switch(), &reply.encode()), is_new))
}

/// Whether a frame asks for an address.
pub(crate) fn is_request(frame: &[u8]) -> bool {
    request(frame).is_some()
}

/// Whether the frame is a DHCP request from firmware that boots from the network.
pub(crate) fn is_firmware(frame: &[u8]) -> bool {
    let boots = |class: &[u8]| class.starts_with(b"PXEClient") || class.starts_with(b"HTTPClient");
    request(frame).is_some_and(|request| request.option(option::VENDOR_CLASS).is_some_and(boots))
}

fn request(frame: &[u8]) -> Option<Packet> {
    let packet = frame.get(ETHERNET..)?;
    if frame[12..14] != [0x08, 0x00] || *packet.first()? >> 4 != 4 || *packet.get(9)? != 17 {
        return None;
    }
    let datagram = packet.get(usize::from(packet[0] & 15) * 4..)?;
    if datagram.get(..4)? != [0, 68, 0, 67] {
        return None;
    }
    Packet::decode(datagram.get(UDP..)?).filter(|packet| !packet.kind.is_reply())
}

/// Wraps an answer in Ethernet, IP and UDP headers. It goes to the client's MAC address, and to the IP broadcast
/// address, which every client accepts.
fn wrap(to: Mac, from: Ipv4Addr, payload: &[u8]) -> Vec<u8> {
    let length = |bytes: usize| u16::try_from(bytes).expect("an answer is short").to_be_bytes();
    let mut frame = Vec::with_capacity(ETHERNET + IP + UDP + payload.len());
    frame.extend(to.0);
    frame.extend(OWN.0);
    frame.extend([0x08, 0x00]);
    let mut ip = [0; IP];
    ip[0] = 0x45;
    ip[2..4].copy_from_slice(&length(IP + UDP + payload.len()));
    ip[8] = 64;
    ip[9] = 17;
    ip[12..16].copy_from_slice(&from.octets());
    ip[16..20].copy_from_slice(&[255; 4]);
    let sum = checksum(&ip);
    ip[10..12].copy_from_slice(&sum.to_be_bytes());
    frame.extend(ip);
    frame.extend([0, 67, 0, 68]);
    frame.extend(length(UDP + payload.len()));
    // No UDP checksum: it is optional, and these frames only cross a local socket.
    frame.extend([0, 0]);
    frame.extend(payload);
    frame
}

fn checksum(header: &[u8]) -> u16 {
    let mut sum: u32 = header.chunks(2).map(|pair| u32::from(pair[0]) << 8 | u32::from(pair[1])).sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).expect("it was folded")
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    const BOOTP: usize = 236;
    const COOKIE: [u8; 4] = [99, 130, 83, 99];
    const DISCOVER: u8 = 1;
    const OFFER: u8 = 2;
    const REQUEST: u8 = 3;
    const ACK: u8 = 5;
    const NAK: u8 = 6;

    /// Builds the Ethernet frame of a DHCP client's request.
    pub(crate) fn request_frame(mac: Mac, kind: u8, options: &[u8]) -> Vec<u8> {
        let mut bootp = vec![0; BOOTP];
        bootp[..3].copy_from_slice(&[1, 1, 6]);
        bootp[4..8].copy_from_slice(b"xid!");
        bootp[28..34].copy_from_slice(&mac.0);
        bootp.extend(COOKIE);
        bootp.extend([53, 1, kind]);
        bootp.extend(options);
        bootp.push(255);
        let mut frame = wrap(Mac([0xff; 6]), Ipv4Addr::UNSPECIFIED, &bootp);
        frame[6..12].copy_from_slice(&mac.0);
        frame[ETHERNET + IP..ETHERNET + IP + 4].copy_from_slice(&[0, 68, 0, 67]);
        frame
    }

    fn kind_and_address(frame: &[u8]) -> (u8, Ipv4Addr) {
        let bootp = &frame[ETHERNET + IP + UDP..];
        assert_eq!(&bootp[4..8], b"xid!");
        let address = <[u8; 4]>::try_from(&bootp[16..20]).expect("four bytes");
        (bootp[BOOTP + 6], address.into())
    }

    #[test]
    fn a_client_gets_an_offer_then_the_same_address() {
        let network = Network { base: Ipv4Addr::new(10, 88, 0, 0) };
        let mut leases = Leases::default();
        let mac = Mac([2, 1, 2, 3, 4, 5]);
        let (offer, is_new) =
            answer(&request_frame(mac, DISCOVER, &[]), network, &mut leases).expect("an offer");
        let mine = Ipv4Addr::new(10, 88, 0, 10);
        assert_eq!((kind_and_address(&offer), is_new), ((OFFER, mine), true));
        assert_eq!(checksum(&offer[ETHERNET..ETHERNET + IP]), 0, "the header sums up");
        let wanted = [50, 4, 10, 88, 0, 10, 54, 4, 10, 88, 0, 1];
        let (ack, is_new) =
            answer(&request_frame(mac, REQUEST, &wanted), network, &mut leases).expect("an ack");
        assert_eq!((kind_and_address(&ack), is_new), ((ACK, mine), false));
        let (nak, _) = answer(&request_frame(mac, REQUEST, &[50, 4, 192, 168, 0, 9]), network, &mut leases)
            .expect("a nak");
        assert_eq!(kind_and_address(&nak), (NAK, Ipv4Addr::UNSPECIFIED));
        let other_server = [54, 4, 10, 0, 0, 1];
        assert!(answer(&request_frame(mac, REQUEST, &other_server), network, &mut leases).is_none());
    }

    #[test]
    fn whatever_else_is_on_the_wire_is_passed_over() {
        let network = Network { base: Ipv4Addr::new(10, 88, 0, 0) };
        let mut leases = Leases::default();
        let whole = request_frame(Mac([2, 0, 0, 0, 0, 1]), DISCOVER, &[50, 4, 10, 88, 0, 10]);
        for end in 0..whole.len() {
            // A truncated frame must never cause a panic.
            let _ = answer(&whole[..end], network, &mut leases);
        }
        let mut arp = whole.clone();
        arp[12..14].copy_from_slice(&[0x08, 0x06]);
        assert!(answer(&arp, network, &mut leases).is_none());
    }
}
