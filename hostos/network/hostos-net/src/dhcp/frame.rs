//! Builds and parses the IP and UDP headers around a DHCP packet, since a packet socket does not handle them. It does
//! no I/O.

pub(super) const CLIENT_PORT: u16 = 68;
pub(super) const SERVER_PORT: u16 = 67;
pub(super) const UDP: u8 = 17;

const IP_HEADER: u16 = 20;
const UDP_HEADER: u16 = 8;

/// Wraps a payload in a broadcast datagram from 0.0.0.0 to all servers.
pub(super) fn broadcast(payload: &[u8]) -> Vec<u8> {
    let length = UDP_HEADER + u16::try_from(payload.len()).expect("a request is short");
    let addresses = [0, 0, 0, 0, 255, 255, 255, 255];
    let total = (IP_HEADER + length).to_be_bytes();
    let mut ip = [&[0x45, 0][..], &total, &[0, 0, 0, 0, 64, UDP, 0, 0], &addresses].concat();
    let sum = checksum(&ip);
    ip[10..12].copy_from_slice(&sum.to_be_bytes());
    let mut udp = [CLIENT_PORT, SERVER_PORT, length, 0].map(u16::to_be_bytes).concat();
    udp.extend(payload);
    // A checksum that happens to be zero means "no checksum", which UDP over IPv4 allows.
    let sum = checksum(&[&addresses[..], &[0, UDP], &length.to_be_bytes(), &udp].concat());
    udp[6..8].copy_from_slice(&sum.to_be_bytes());
    [ip, udp].concat()
}

/// Returns the payload of a UDP datagram. The UDP checksum is not verified, because virtual network cards may deliver
/// packets before it has been computed.
pub(super) fn payload(datagram: &[u8]) -> Option<&[u8]> {
    let first @ 0x45..=0x4F = *datagram.first()? else { return None };
    let (ip, udp) = datagram.split_at_checked(usize::from(first & 0xF) * 4)?;
    if checksum(ip) != 0 {
        return None;
    }
    let length = u16::from_be_bytes(*udp.get(4..)?.first_chunk()?);
    udp.get(usize::from(UDP_HEADER)..usize::from(length))
}

/// Computes the Internet checksum of RFC 1071.
fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes.chunks(2).map(|pair| u16::from_be_bytes([pair[0], *pair.get(1).unwrap_or(&0)]));
    !words.fold(0, |sum: u16, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn padding_is_cut_off_and_a_damaged_datagram_is_dropped() {
        let mut datagram = broadcast(b"odd");
        assert!((0..datagram.len()).all(|end| payload(&datagram[..end]).is_none()));
        datagram.extend([0; 9]);
        assert_eq!(payload(&datagram), Some(&b"odd"[..]));
        datagram[8] ^= 1;
        assert_eq!(payload(&datagram), None);
    }
}
