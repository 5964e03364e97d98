//! MAC addresses, in the notations that firmware and people use.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// An Ethernet address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Mac(pub [u8; 6]);

/// The error for a text that is not a valid MAC address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not the hardware address of a network card: write it as 52:54:00:12:34:56")]
pub struct MacError(String);

impl FromStr for Mac {
    type Err = MacError;

    /// Parses six groups separated by colons or dashes (leading zeros are optional), three groups separated by dots, or
    /// twelve hex digits.
    fn from_str(text: &str) -> Result<Self, MacError> {
        let bad = || MacError(text.to_owned());
        let mac = Self::read(text.trim()).ok_or_else(bad)?;
        // The lowest bit of the first byte marks a multicast address.
        if mac.0 == [0; 6] || mac.0[0] & 1 == 1 { Err(bad()) } else { Ok(mac) }
    }
}

impl Mac {
    fn read(text: &str) -> Option<Self> {
        let groups = |separator: char, count: usize, width: usize| {
            let groups: Vec<&str> = text.split(separator).collect();
            let fits = groups.len() == count && groups.iter().all(|group| (1..=width).contains(&group.len()));
            fits.then(|| groups.iter().map(|group| format!("{group:0>width$}")).collect::<String>())
        };
        let digits = groups(':', 6, 2).or_else(|| groups('-', 6, 2)).or_else(|| groups('.', 3, 4));
        let digits = digits.unwrap_or_else(|| text.to_owned());
        hex::decode(digits).ok()?.try_into().ok().map(Self)
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        f.pad(&format!("{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}"))
    }
}

impl TryFrom<String> for Mac {
    type Error = MacError;

    /// Parses an address that was stored in a file. Unlike `from_str`, this also accepts the zero address and multicast
    /// addresses.
    fn try_from(text: String) -> Result<Self, MacError> {
        Self::read(&text).ok_or(MacError(text))
    }
}

impl From<Mac> for String {
    fn from(mac: Mac) -> Self {
        mac.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_is_the_same_address() {
        let mac = Mac([0x52, 0x54, 0, 0x12, 0x34, 0xab]);
        for text in
            ["52:54:00:12:34:ab", "52-54-00-12-34-AB", "5254001234ab", "5254.0012.34ab", "52:54:0:12:34:ab"]
        {
            assert_eq!(text.parse(), Ok(mac), "{text}");
        }
        assert_eq!(mac.to_string(), "52:54:00:12:34:ab");
        for text in [
            "",
            "52:54",
            "zz:54:00:12:34:ab",
            "52:54:00:12:34:ab:01",
            "5:25:40:01:23:4a:b",
            "52:54:00:12:34-ab",
            "52:54:001:2:34:ab",
            "ff:ff:ff:ff:ff:ff",
            "01:00:5e:00:00:01",
            "00:00:00:00:00:00",
        ] {
            assert!(text.parse::<Mac>().is_err(), "{text}");
        }
    }
}
