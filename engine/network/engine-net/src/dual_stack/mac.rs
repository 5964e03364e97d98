//! Hardware addresses.

use std::net::IpAddr;

pub use engine_types::network::mac_of;

use crate::dual_stack::Subnet;

/// Returns the IPv6 address that Docker gives a container on the default bridge: the subnet followed by the MAC
/// address. Returns `None` if the subnet is too small for that.
#[must_use]
pub fn address_by_mac(subnet: Subnet, mac: &str) -> Option<IpAddr> {
    let number = parse_mac(mac)?.into_iter().fold(0, |number, byte| number << 8 | u128::from(byte));
    if subnet.is_ipv6() && subnet.prefix() <= 80 { subnet.nth(number) } else { None }
}

/// Returns the result of [`mac_of`] as bytes, for the kernel.
pub(crate) fn mac_bytes(address: impl Into<IpAddr>) -> [u8; 6] {
    parse_mac(&mac_of(address)).unwrap_or_default()
}

pub(crate) fn parse_mac(text: &str) -> Option<[u8; 6]> {
    let mut mac = [0; 6];
    let mut parts = text.split([':', '-']);
    for byte in &mut mac {
        *byte = u8::from_str_radix(parts.next().filter(|part| part.len() == 2)?, 16).ok()?;
    }
    // Reject a multicast address here. It would be refused later anyway, with a less helpful error.
    (parts.next().is_none() && mac[0] & 1 == 0).then_some(mac)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn the_default_bridge_knows_containers_by_their_mac() {
        let at = |subnet: &str| address_by_mac(subnet.parse().unwrap(), "02:42:ac:1e:00:02");
        assert_eq!(at("fd00:1::/64"), "fd00:1::242:ac1e:2".parse().ok());
        assert_eq!((at("fd00:1::/96"), at("10.0.0.0/8")), (None, None));
    }

    #[test]
    fn addresses_and_back() {
        assert_eq!(mac_of(Ipv4Addr::new(172, 17, 0, 2)), "02:42:ac:11:00:02");
        assert_eq!(parse_mac("02:42:ac:11:00:02"), Some([2, 0x42, 0xac, 0x11, 0, 2]));
        for wrong in ["", "02:42", "02:42:ac:11:00:zz", "02:42:ac:11:00:02:03", "01:00:00:00:00:00"] {
            assert_eq!(parse_mac(wrong), None, "{wrong}");
        }
    }
}
