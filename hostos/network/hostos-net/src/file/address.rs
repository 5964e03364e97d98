//! The sections `[Address]` and `[Route]`.

use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use super::Warning;
use super::sections::Setting;

/// An address and the length of its network's prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prefix {
    /// The address.
    pub address: IpAddr,
    /// The prefix length, in bits.
    pub bits: u8,
}

impl FromStr for Prefix {
    type Err = ();

    /// Parses a prefix such as `10.0.0.2/24`. Without a length, the prefix covers only that address.
    fn from_str(text: &str) -> Result<Self, ()> {
        let (address, bits) = text.split_once('/').map_or((text, None), |(a, b)| (a, Some(b)));
        let address: IpAddr = address.trim().parse().map_err(drop)?;
        let whole = if address.is_ipv4() { 32 } else { 128 };
        let bits = bits.map_or(Ok(whole), |bits| bits.trim().parse().map_err(drop))?;
        if bits <= whole { Ok(Self { address, bits }) } else { Err(()) }
    }
}

/// A static address to assign to a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaticAddress {
    /// The address with its prefix length.
    pub prefix: Prefix,
    /// `Peer=`: the address at the other end of the link.
    pub peer: Option<IpAddr>,
    /// `Broadcast=`: the broadcast address, which is computed if it is not set.
    pub broadcast: Option<Ipv4Addr>,
}

impl StaticAddress {
    /// Creates an address without peer or broadcast settings.
    #[must_use]
    pub fn plain(prefix: Prefix) -> Self {
        Self { prefix, peer: None, broadcast: None }
    }
}

/// A static route to add for a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaticRoute {
    /// The destination network, or `None` for a default route.
    pub destination: Option<Prefix>,
    /// The next hop.
    pub gateway: Option<IpAddr>,
    /// The route's metric. The lowest metric wins.
    pub metric: Option<u32>,
    /// The preferred source address.
    pub source: Option<IpAddr>,
    /// Whether the gateway is directly reachable even if it is outside the link's subnets.
    pub on_link: bool,
    /// The route's MTU.
    pub mtu: Option<u32>,
}

impl StaticRoute {
    /// Creates a default route through `gateway`.
    #[must_use]
    pub fn default_through(gateway: IpAddr) -> Self {
        Self {
            destination: None,
            gateway: Some(gateway),
            metric: None,
            source: None,
            on_link: false,
            mtu: None,
        }
    }

    /// Whether this is an IPv4 route. Returns `None` if it has neither a destination nor a gateway.
    #[must_use]
    pub fn is_ipv4(&self) -> Option<bool> {
        let destination = self.destination.map(|prefix| prefix.address);
        destination.or(self.gateway).or(self.source).map(|address| address.is_ipv4())
    }
}

/// The address of an `[Address]` section, if it has one.
pub(super) fn address(settings: &[Setting], warnings: &mut Vec<Warning>) -> Option<StaticAddress> {
    let mut found: Option<Prefix> = None;
    let mut peer = None;
    let mut broadcast = None;
    for setting in settings {
        let done = match setting.key.as_str() {
            "Address" => setting
                .value
                .parse()
                .map(|prefix| found = Some(prefix))
                .map_err(|()| setting.bad("an address with its prefix, such as 10.0.0.2/24")),
            "Peer" => setting
                .value
                .parse::<Prefix>()
                .map(|prefix| peer = Some(prefix.address))
                .map_err(|()| setting.bad("an address")),
            "Broadcast" => setting
                .value
                .parse()
                .map(|address| broadcast = Some(address))
                .map_err(|_| setting.bad("an IPv4 address")),
            "Label" => Ok(()),
            _ => Err(setting.unknown("Address")),
        };
        warn(warnings, setting, done);
    }
    found.map(|prefix| StaticAddress { prefix, peer, broadcast })
}

/// Parses a `[Route]` section. Returns `None` if it is incomplete.
pub(super) fn route(settings: &[Setting], warnings: &mut Vec<Warning>) -> Option<StaticRoute> {
    let mut route = StaticRoute {
        destination: None,
        gateway: None,
        metric: None,
        source: None,
        on_link: false,
        mtu: None,
    };
    let mut bad = false;
    for setting in settings {
        let number = || setting.value.parse::<u32>().map_err(|_| setting.bad("a number"));
        let ip = || setting.value.parse::<IpAddr>().map_err(|_| setting.bad("an address"));
        let done = match setting.key.as_str() {
            "Gateway" if setting.value.starts_with("_dhcp4") || setting.value.starts_with("_ipv6ra") => {
                bad = true;
                Err(format!("Gateway={} is not understood", setting.value))
            }
            "Gateway" => ip().map(|address| route.gateway = Some(address)),
            "Destination" => {
                let parsed = setting.value.parse().map_err(|()| setting.bad("a network, such as 10.0.0.0/8"));
                parsed.map(|prefix| route.destination = Some(prefix))
            }
            "Metric" => number().map(|metric| route.metric = Some(metric)),
            "PreferredSource" => ip().map(|address| route.source = Some(address)),
            "GatewayOnLink" | "GatewayOnlink" => setting.boolean().map(|yes| route.on_link = yes),
            "MTUBytes" => {
                let bytes = unit_file::parse_size(&setting.value).and_then(|size| u32::try_from(size).ok());
                bytes.map(|bytes| route.mtu = Some(bytes)).ok_or_else(|| setting.bad("a number of bytes"))
            }
            "Table" if matches!(setting.value.as_str(), "main" | "254") => Ok(()),
            "Type" if setting.value == "unicast" => Ok(()),
            // IPv4 has no routes by source, so the route is the same without the key.
            "Source" if !setting.value.contains(':') => Err(setting.unknown("Route")),
            "Table" | "Type" | "Source" | "NextHop" | "MultiPathRoute" => {
                bad = true;
                Err(format!("{}={} is not supported, so the route is skipped", setting.key, setting.value))
            }
            // The scope is ignored, because it follows from the route's other settings.
            "Scope" => Ok(()),
            _ => Err(setting.unknown("Route")),
        };
        bad |= done.is_err() && ["Gateway", "Destination"].contains(&setting.key.as_str());
        warn(warnings, setting, done);
    }
    // A route that was only partly understood is skipped, because it would misdirect traffic.
    (!bad && route.is_ipv4().is_some()).then_some(route)
}

fn warn(warnings: &mut Vec<Warning>, setting: &Setting, done: Result<(), String>) {
    if let Err(message) = done {
        warnings.push(Warning { line: setting.line, message });
    }
}
