//! The value of `--metal-controller`. It is stored and shown, so it never holds a password.

use std::fmt;

use serde::{Deserialize, Serialize};
use url::Url;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scheme {
    Redfish,
    Ipmi,
}

/// The address of a management controller, and the user to log in as.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Address {
    text: String,
    pub(super) scheme: Scheme,
    pub(super) user: String,
    /// The controller's host name or address. An IPv6 address is in brackets.
    pub(super) host: String,
    pub(super) port: u16,
    /// The Redfish path of the computer. It may be empty if the controller manages only one computer.
    pub(super) system: String,
    /// Whether to boot by BIOS instead of UEFI. An IPMI request that sets the boot device must name one of the two
    /// modes.
    pub(super) boots_by_bios: bool,
    /// The IPMI cipher suite to use if ipmitool's default does not work.
    pub(super) cipher: Option<u8>,
}

impl Address {
    pub(crate) fn uses_tls(&self) -> bool {
        self.scheme == Scheme::Redfish
    }
}

impl TryFrom<String> for Address {
    /// A fixed message. It never quotes the input, which may hold a password.
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        const FORM: &str = "write it as redfish://USER@HOST[/PATH] or ipmi://USER@HOST[?boot=bios&cipher=N]";
        let url = Url::parse(&text).map_err(|_| FORM)?;
        if url.password().is_some() {
            return Err("it must not hold a password; use `--metal-controller-password-file`");
        }
        let system = url.path().trim_end_matches('/').to_owned();
        let (scheme, port) = match url.scheme() {
            "redfish" => (Scheme::Redfish, 443),
            "ipmi" if system.is_empty() => (Scheme::Ipmi, 623),
            _ => return Err(FORM),
        };
        if url.username().is_empty() || url.fragment().is_some() {
            return Err(FORM);
        }
        let mut address = Self {
            text,
            scheme,
            user: percent_encoding::percent_decode_str(url.username()).decode_utf8_lossy().into_owned(),
            host: url.host_str().ok_or(FORM)?.to_owned(),
            port: url.port().unwrap_or(port),
            system,
            boots_by_bios: false,
            cipher: None,
        };
        for (key, value) in url.query_pairs() {
            match (scheme, &*key, &*value) {
                (Scheme::Ipmi, "boot", "bios" | "uefi") => address.boots_by_bios = value == "bios",
                (Scheme::Ipmi, "cipher", suite) => address.cipher = Some(suite.parse().map_err(|_| FORM)?),
                _ => return Err(FORM),
            }
        }
        Ok(address)
    }
}

impl From<Address> for String {
    fn from(address: Address) -> Self {
        address.text
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_is_used_or_refused() {
        let parse = |text: &str| Address::try_from(text.to_owned());
        let redfish = parse("redfish://ops%40lab@[fd00::1]/redfish/v1/Systems/2/").unwrap();
        assert_eq!((&*redfish.user, &*redfish.host, redfish.port), ("ops@lab", "[fd00::1]", 443));
        assert_eq!(redfish.system, "/redfish/v1/Systems/2");
        let ipmi = parse("ipmi://ADMIN@bmc:6230?boot=bios&cipher=3").unwrap();
        assert_eq!((ipmi.port, ipmi.boots_by_bios, ipmi.cipher), (6230, true, Some(3)));
        for text in [
            "bmc",
            "https://a@bmc",
            "ipmi://bmc",
            "ipmi://a:b@bmc",
            "ipmi://a@bmc/1",
            "redfish://a@bmc?cipher=3",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
