//! An IPv4 subnet, `172.17.0.0/16`.

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{known_v4, v4};
use crate::dual_stack;
pub use crate::dual_stack::subnet::SubnetError;

/// A network address and its prefix length. Host bits are always clear.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Subnet {
    pub(super) inner: dual_stack::Subnet,
}

impl Subnet {
    /// Creates a subnet, clearing the host bits. `prefix` is capped at 32.
    #[must_use]
    pub fn new(address: Ipv4Addr, prefix: u8) -> Self {
        Self { inner: dual_stack::Subnet::new(address, prefix) }
    }

    /// Parses a subnet, and also returns the address as written: `10.1.0.5/16` → (10.1.0.0/16, 10.1.0.5).
    pub fn parse_with_address(text: &str) -> Result<(Self, Ipv4Addr), SubnetError> {
        let (subnet, address) = dual_stack::Subnet::parse_with_address(text)?;
        Ok((Self { inner: subnet }, v4(address).ok_or_else(|| SubnetError(text.to_owned()))?))
    }

    #[must_use]
    pub fn address(self) -> Ipv4Addr {
        known_v4(self.inner.address())
    }

    #[must_use]
    pub fn prefix(self) -> u8 {
        self.inner.prefix()
    }

    #[must_use]
    pub fn netmask(self) -> Ipv4Addr {
        known_v4(self.inner.netmask())
    }

    #[must_use]
    pub fn broadcast(self) -> Ipv4Addr {
        known_v4(self.inner.last())
    }

    /// Number of addresses, network and broadcast included.
    #[must_use]
    pub fn size(self) -> u64 {
        1 << (32 - self.prefix())
    }

    #[must_use]
    pub fn contains(self, address: Ipv4Addr) -> bool {
        self.inner.contains(address.into())
    }

    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.inner.overlaps(other.inner)
    }

    /// Returns the network address plus `offset`, or `None` if the result is outside the subnet.
    #[must_use]
    pub fn nth(self, offset: u64) -> Option<Ipv4Addr> {
        self.inner.nth(offset.into()).map(known_v4)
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
        self.inner.fmt(f)
    }
}
