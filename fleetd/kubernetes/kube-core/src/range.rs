//! A range of IPv4 addresses in CIDR notation.

use std::net::Ipv4Addr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// An IPv4 range, such as `10.244.0.0/16`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Range {
    /// The first address of the range.
    pub address: Ipv4Addr,
    /// The prefix length, at most 32.
    pub prefix: u8,
}

impl Range {
    /// Whether the range contains `address`.
    #[must_use]
    pub fn contains(self, address: Ipv4Addr) -> bool {
        address.to_bits() & self.mask() == self.address.to_bits()
    }

    /// Whether the two ranges have an address in common.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.contains(other.address) || other.contains(self.address)
    }

    pub(crate) fn nth(self, index: u32) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.address.to_bits() | index)
    }

    fn mask(self) -> u32 {
        !u32::MAX.checked_shr(self.prefix.into()).unwrap_or(0)
    }
}

impl FromStr for Range {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = |(address, prefix): (&str, &str)| {
            Some(Self { address: address.parse().ok()?, prefix: prefix.parse().ok()? })
        };
        let Some(range) = text.split_once('/').and_then(parse).filter(|it| it.prefix <= 32) else {
            return Err(format!("`{text}` is not a valid IPv4 range such as 10.244.0.0/16"));
        };
        if !range.contains(range.address) {
            let address = Ipv4Addr::from_bits(range.address.to_bits() & range.mask());
            let whole = Self { address, ..range };
            return Err(format!(
                "`{text}` is not a valid IPv4 range: with that length, it begins at {whole}"
            ));
        }
        Ok(range)
    }
}

impl std::fmt::Display for Range {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix)
    }
}

impl TryFrom<String> for Range {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Range> for String {
    fn from(range: Range) -> Self {
        range.to_string()
    }
}

#[test]
fn an_address_within_a_range_is_answered_with_the_range() {
    let error = "10.7.1.0/16".parse::<Range>().unwrap_err();
    assert!(error.ends_with("it begins at 10.7.0.0/16"), "{error}");
}
