//! A subnet of either family: `172.17.0.0/16`, `fd00::/64`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A network address and its prefix length. Host bits are always clear.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Subnet {
    base: IpAddr,
    prefix: u8,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid CIDR address: {0}")]
pub struct SubnetError(pub(crate) String);

impl Subnet {
    /// Creates a subnet, clearing the host bits. `prefix` is capped at the length of the address.
    #[must_use]
    pub fn new(address: impl Into<IpAddr>, prefix: u8) -> Self {
        let address = address.into();
        let prefix = prefix.min(width(address));
        Self { base: from_number(number(address) & mask(address, prefix), address), prefix }
    }

    /// Parses a subnet, and also returns the address as written: `10.1.0.5/16` → (10.1.0.0/16, 10.1.0.5).
    pub fn parse_with_address(text: &str) -> Result<(Self, IpAddr), SubnetError> {
        let wrong = || SubnetError(text.to_owned());
        let (address, prefix) = text.split_once('/').ok_or_else(wrong)?;
        let address: IpAddr = address.parse().map_err(|_| wrong())?;
        let prefix: u8 = prefix.parse().map_err(|_| wrong())?;
        if prefix > width(address) {
            return Err(wrong());
        }
        Ok((Self::new(address, prefix), address))
    }

    #[must_use]
    pub fn address(self) -> IpAddr {
        self.base
    }

    #[must_use]
    pub fn prefix(self) -> u8 {
        self.prefix
    }

    #[must_use]
    pub fn is_ipv6(self) -> bool {
        self.base.is_ipv6()
    }

    /// Whether the subnet consists of a single address.
    #[must_use]
    pub fn is_host(self) -> bool {
        self.prefix == width(self.base)
    }

    #[must_use]
    pub fn netmask(self) -> IpAddr {
        from_number(mask(self.base, self.prefix), self.base)
    }

    /// Returns the last address, which in IPv4 is the broadcast address.
    #[must_use]
    pub fn last(self) -> IpAddr {
        from_number(number(self.base) | (self.size() - 1), self.base)
    }

    /// Returns the number of addresses, including the network and broadcast addresses. For `::/0` the result is one too
    /// small.
    #[must_use]
    pub fn size(self) -> u128 {
        1u128.checked_shl(u32::from(width(self.base) - self.prefix)).unwrap_or(u128::MAX)
    }

    /// Whether the subnet contains `address`. False for an address of the other family.
    #[must_use]
    pub fn contains(self, address: IpAddr) -> bool {
        self.overlaps(Self::new(address, u8::MAX))
    }

    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        let shorter = self.prefix.min(other.prefix);
        self.is_ipv6() == other.is_ipv6()
            && Self::new(self.base, shorter).base == Self::new(other.base, shorter).base
    }

    /// Returns the network address plus `offset`, or `None` if the result is outside the subnet.
    #[must_use]
    pub fn nth(self, offset: u128) -> Option<IpAddr> {
        (offset < self.size()).then(|| from_number(number(self.base) + offset, self.base))
    }

    /// Returns the offset of `address` from the network address.
    #[must_use]
    pub fn offset_of(self, address: IpAddr) -> Option<u128> {
        self.contains(address).then(|| number(address) - number(self.base))
    }
}

/// Returns the length of an address in bits.
fn width(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => u128::from(u32::from(v4)),
        IpAddr::V6(v6) => u128::from(v6),
    }
}

/// Converts a number to an address of the same family as `like`.
fn from_number(number: u128, like: IpAddr) -> IpAddr {
    match like {
        IpAddr::V4(_) => Ipv4Addr::from(number as u32).into(),
        IpAddr::V6(_) => Ipv6Addr::from(number).into(),
    }
}

fn mask(like: IpAddr, prefix: u8) -> u128 {
    let ones = if like.is_ipv4() { u128::from(u32::MAX) } else { u128::MAX };
    let host = ones.checked_shr(u32::from(prefix)).unwrap_or(0);
    ones ^ host
}

impl Default for Subnet {
    fn default() -> Self {
        Self::new(Ipv4Addr::UNSPECIFIED, 0)
    }
}

impl FromStr for Subnet {
    type Err = SubnetError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse_with_address(text).map(|(subnet, _)| subnet)
    }
}

impl TryFrom<String> for Subnet {
    type Error = SubnetError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Subnet> for String {
    fn from(subnet: Subnet) -> Self {
        subnet.to_string()
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.base, self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subnet(text: &str) -> Subnet {
        text.parse().unwrap()
    }

    #[test]
    fn host_bits_are_cleared_and_the_address_is_kept_beside() {
        let (subnet, address) = Subnet::parse_with_address("10.1.2.3/16").unwrap();
        assert_eq!(subnet.to_string(), "10.1.0.0/16");
        assert_eq!(address.to_string(), "10.1.2.3");
        assert_eq!(subnet.last().to_string(), "10.1.255.255");
        assert_eq!(subnet.netmask().to_string(), "255.255.0.0");
        let (subnet, address) = Subnet::parse_with_address("fd00::5:0:0:1/64").unwrap();
        assert_eq!((subnet.to_string(), address.to_string()), ("fd00::/64".into(), "fd00::5:0:0:1".into()));
        assert_eq!(subnet.last().to_string(), "fd00::ffff:ffff:ffff:ffff");
    }

    #[test]
    fn overlap_is_symmetric_and_whole() {
        let all = ["0.0.0.0/0", "10.0.0.0/8", "10.1.0.0/16", "11.0.0.0/8", "::/0", "fd00::/8"].map(subnet);
        assert!(all[0].overlaps(all[2]) && all[2].overlaps(all[0]));
        assert!(all[1].overlaps(all[2]));
        assert!(!all[1].overlaps(all[3]));
        assert!(all[4].overlaps(all[5]) && !all[4].overlaps(all[0]), "families are apart");
    }

    #[test]
    fn addresses_have_places() {
        for text in ["10.0.0.0/30", "10.0.0.9/32", "0.0.0.0/0", "fd00::/64", "::/0", "::1/128"] {
            let subnet = subnet(text);
            for offset in [0, 1, 3, subnet.size() - 1, subnet.size()] {
                let address = subnet.nth(offset);
                assert_eq!(address.is_some(), offset < subnet.size(), "{text} {offset}");
                assert_eq!(address.and_then(|a| subnet.offset_of(a)), address.map(|_| offset), "{text}");
            }
        }
        assert_eq!(subnet("10.0.0.0/8").offset_of(Ipv4Addr::LOCALHOST.into()), None);
    }

    #[test]
    fn nonsense_is_refused() {
        for text in ["", "10.0.0.0", "10.0.0.0/33", "10.0.0/8", "x/8", "10.0.0.0/-1", "fd00::/129", "fd00::"]
        {
            assert!(text.parse::<Subnet>().is_err(), "{text}");
        }
    }
}
