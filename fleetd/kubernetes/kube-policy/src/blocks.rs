//! The addresses of an `ipBlock`.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use crate::objects::IpBlock;

impl IpBlock {
    /// Returns the block's ranges without its exceptions. The result is empty if any part is not IPv4.
    pub(crate) fn ranges(&self) -> Vec<RangeInclusive<Ipv4Addr>> {
        let holes: Option<Vec<_>> = self.except.iter().map(|cidr| bounds(cidr)).collect();
        let (Some((mut next, end)), Some(mut holes)) = (bounds(&self.cidr), holes) else { return Vec::new() };
        holes.sort_unstable();
        let mut ranges = Vec::new();
        for (hole_start, hole_end) in holes.into_iter().chain([(end, end)]) {
            let stop = hole_start.min(end);
            if next < stop {
                ranges.push(Ipv4Addr::from_bits(next as u32)..=Ipv4Addr::from_bits((stop - 1) as u32));
            }
            next = next.max(hole_end);
        }
        ranges
    }
}

/// Returns the first address of a CIDR block and the address just past its end. Like the API server, it accepts host
/// bits and leading zeros.
fn bounds(cidr: &str) -> Option<(u64, u64)> {
    let (address, prefix) = cidr.split_once('/')?;
    let octets: Vec<u8> = address.split('.').map(|octet| octet.parse().ok()).collect::<Option<_>>()?;
    let address = u64::from(u32::from_be_bytes(octets.try_into().ok()?));
    let size = 1 << 32_u32.checked_sub(prefix.parse().ok()?)?;
    let first = address / size * size;
    Some((first, first + size))
}
