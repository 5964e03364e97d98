//! `.network` files, as systemd-networkd reads them: which links they match, and how those links are configured.
//!
//! Pure. It supports `[Match]`, `[Link]`, `[Network]`, `[Address]`, `[Route]`, `[DHCPv4]` (or `[DHCP]`), `[DHCPv6]` and
//! `[IPv6AcceptRA]`, with the options that machines need. Any other option is a [`Warning`], never an error, because a
//! partly configured network is better than none.

mod address;
mod client_id;
mod matching;
mod netdev;
mod sections;
mod stacking;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

pub use address::{Prefix, StaticAddress, StaticRoute};
pub(crate) use matching::{Identity, mac};
pub use matching::{LinkFacts, Match};
pub(crate) use netdev::NetDev;
pub(crate) use stacking::Stacking;

use self::sections::{Setting, settings};

/// A warning about a part of a file that is not applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The line number, counted from 1.
    pub line: usize,
    /// The problem, in one sentence.
    pub message: String,
}

impl std::fmt::Display for Warning {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "line {}: {}", self.line, self.message)
    }
}

/// A parsed `.network` file: the configuration of the links that it matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkFile {
    /// The file's name, such as `10-static.network`.
    pub name: String,
    /// The conditions that select the links.
    pub matching: Match,
    /// `Unmanaged=`: whether to leave the links unconfigured.
    pub unmanaged: bool,
    /// `RequiredForOnline=`: whether the boot waits for the link.
    pub required: bool,
    /// `MTUBytes=`: the link's MTU.
    pub mtu: Option<u32>,
    /// `MACAddress=` of `[Link]`: the hardware address to set.
    pub mac: Option<Vec<u8>>,
    /// Whether to request an IPv4 address.
    pub dhcp4: bool,
    /// The static addresses.
    pub addresses: Vec<StaticAddress>,
    /// The static routes, including default gateways.
    pub routes: Vec<StaticRoute>,
    /// The static name servers, which precede those learnt from the network.
    pub dns: Vec<IpAddr>,
    /// Search domains.
    pub domains: Vec<String>,
    /// Time servers.
    pub ntp: Vec<String>,
    /// Whether the link gets an IPv6 link-local address.
    pub link_local: bool,
    /// Whether to accept router advertisements. `None` keeps the kernel's setting.
    pub accept_ra: Option<bool>,
    /// The settings of the DHCPv4 client.
    pub dhcp: DhcpSettings,
    /// Whether to use the name servers in router advertisements.
    pub ra_dns: bool,
    /// The settings of the DHCPv6 client.
    pub dhcp6: Dhcp6Settings,
}

/// When the DHCPv6 client starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dhcp6Start {
    /// The client never starts.
    Never,
    /// The client starts when a router advertises a DHCPv6 server.
    Advertised,
    /// The client starts with the first advertisement, whatever its flags.
    Always,
    /// The client starts at once, since there may be no router.
    Alone,
}

/// `[DHCPv6]`, and `DHCPv6Client=` of `[IPv6AcceptRA]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dhcp6Settings {
    /// When the DHCPv6 client starts.
    pub start: Dhcp6Start,
    /// Whether to use the name servers from DHCPv6.
    pub use_dns: bool,
    /// Whether to use the time servers from DHCPv6.
    pub use_ntp: bool,
}

impl Default for Dhcp6Settings {
    fn default() -> Self {
        Self { start: Dhcp6Start::Advertised, use_dns: true, use_ntp: true }
    }
}

/// The settings of the section `[DHCPv4]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DhcpSettings {
    /// Whether to use the lease's name servers.
    pub use_dns: bool,
    /// Whether to use the lease's routes.
    pub use_routes: bool,
    /// Whether to use the lease's time servers.
    pub use_ntp: bool,
    /// Whether to use the lease's host name.
    pub use_hostname: bool,
    /// Whether to use the lease's domain as a search domain.
    pub use_domains: bool,
    /// Whether to use the lease's MTU.
    pub use_mtu: bool,
    /// The metric of the lease's routes.
    pub route_metric: Option<u32>,
    /// Whether to send the machine's host name to the server.
    pub send_hostname: bool,
    /// The host name to send instead of the machine's.
    pub hostname: Option<String>,
}

impl Default for DhcpSettings {
    fn default() -> Self {
        Self {
            use_dns: true,
            use_routes: true,
            use_ntp: true,
            use_hostname: true,
            // This is off by default in networkd. It is on here, because a machine without `.network` files also uses
            // the search domains from DHCP.
            use_domains: true,
            use_mtu: false,
            route_metric: None,
            send_hostname: true,
            hostname: None,
        }
    }
}

impl NetworkFile {
    /// Returns the configuration for a link that no file matches, which is to use DHCP.
    #[must_use]
    pub fn automatic() -> Self {
        Self {
            name: "automatic".to_owned(),
            matching: Match::default(),
            unmanaged: false,
            required: true,
            mtu: None,
            mac: None,
            dhcp4: true,
            addresses: Vec::new(),
            routes: Vec::new(),
            dns: Vec::new(),
            domains: Vec::new(),
            ntp: Vec::new(),
            link_local: true,
            accept_ra: Some(true),
            // `UseMTU` is off by default in networkd, but CoreOS's default file turns it on, and clouds with overlay
            // networks need it.
            dhcp: DhcpSettings { use_mtu: true, ..DhcpSettings::default() },
            ra_dns: true,
            dhcp6: Dhcp6Settings::default(),
        }
    }

    /// Parses a file. `texts` holds the file itself, followed by its drop-ins.
    #[must_use]
    pub fn parse(name: &str, texts: &[&str]) -> (Self, Vec<Warning>) {
        let (file, _, warnings) = Self::parse_with_stacking(name, texts);
        (file, warnings)
    }

    pub(crate) fn parse_with_stacking(name: &str, texts: &[&str]) -> (Self, Stacking, Vec<Warning>) {
        let mut stacking = Stacking::default();
        let mut warnings = Vec::new();
        let mut file = Self {
            name: name.to_owned(),
            dhcp4: false,
            accept_ra: None,
            dhcp: DhcpSettings { use_domains: false, ..DhcpSettings::default() },
            ..Self::automatic()
        };
        for text in texts {
            for section in settings(text, &mut warnings) {
                match section.name.as_str() {
                    "Address" => file.addresses.extend(address::address(&section.settings, &mut warnings)),
                    "Route" => file.routes.extend(address::route(&section.settings, &mut warnings)),
                    name => {
                        for setting in &section.settings {
                            let is_stacking = match name {
                                "Network" => stacking.set(setting),
                                "DHCPv4" | "DHCP" => stacking.client_id.set(setting),
                                _ => Ok(false),
                            };
                            let result = is_stacking
                                .and_then(|is_set| if is_set { Ok(()) } else { file.set(name, setting) });
                            if let Err(message) = result {
                                warnings.push(Warning { line: setting.line, message });
                            }
                        }
                    }
                }
            }
        }
        if file.matching.is_empty() {
            let message = "[Match] names no link, so the file is for none; `Name=*` means all".to_owned();
            warnings.push(Warning { line: 1, message });
        }
        if stacking.client_id.is_incomplete() {
            let message =
                "a DUID needs ClientIdentifier=duid, IAID= and DUIDRawData=; the hardware address is used";
            warnings.push(Warning { line: 1, message: message.to_owned() });
        }
        let has_addresses = file.dhcp4 || !file.addresses.is_empty() || !file.routes.is_empty();
        if let Some((_, controller)) = stacking.controller.as_ref()
            && has_addresses
        {
            let message = format!("a port gets no addresses or routes; give them to {controller}");
            warnings.push(Warning { line: 1, message });
            file.dhcp4 = false;
            file.addresses = Vec::new();
            file.routes = Vec::new();
        }
        (file, stacking, warnings)
    }

    fn set(&mut self, section: &str, setting: &Setting) -> Result<(), String> {
        match section {
            "Match" => self.matching.set(setting),
            "Link" => self.set_link(setting),
            "Network" => self.set_network(setting),
            "DHCPv4" | "DHCP" => self.set_dhcp(setting),
            "IPv6AcceptRA" => match setting.key.as_str() {
                "UseDNS" => setting.boolean().map(|yes| self.ra_dns = yes),
                "DHCPv6Client" => {
                    let start = match setting.value.as_str() {
                        "always" => Ok(Dhcp6Start::Always),
                        _ => setting
                            .boolean()
                            .map(|yes| if yes { Dhcp6Start::Advertised } else { Dhcp6Start::Never }),
                    };
                    start.map(|start| self.dhcp6.start = start)
                }
                _ => Err(setting.unknown(section)),
            },
            "DHCPv6" => match setting.key.as_str() {
                "UseDNS" => setting.boolean().map(|yes| self.dhcp6.use_dns = yes),
                "UseNTP" => setting.boolean().map(|yes| self.dhcp6.use_ntp = yes),
                "WithoutRA" if setting.value == "solicit" => {
                    self.dhcp6.start = Dhcp6Start::Alone;
                    Ok(())
                }
                "WithoutRA" if setting.value == "no" => Ok(()),
                _ => Err(setting.unknown(section)),
            },
            other => Err(format!("[{other}] is not understood; `{}` is not done", setting.key)),
        }
    }

    fn set_link(&mut self, setting: &Setting) -> Result<(), String> {
        match setting.key.as_str() {
            "MACAddress" => {
                self.mac =
                    Some(matching::mac(&setting.value).ok_or_else(|| setting.bad("a hardware address"))?);
            }
            "MTUBytes" => self.mtu = Some(setting.mtu()?),
            "Unmanaged" => self.unmanaged = setting.boolean()?,
            "RequiredForOnline" => {
                // An operational state such as `degraded` counts as `yes`.
                self.required = unit_file::parse_bool(&setting.value).unwrap_or(true);
            }
            _ => return Err(setting.unknown("Link")),
        }
        Ok(())
    }

    fn set_network(&mut self, setting: &Setting) -> Result<(), String> {
        match setting.key.as_str() {
            "Description" => {}
            // LLDP is never received or sent, so turning it off needs no action.
            "LLDP" | "EmitLLDP" if setting.boolean() == Ok(false) => {}
            "DHCP" => {
                self.dhcp4 = match setting.value.as_str() {
                    "ipv4" | "v4" => true,
                    // Router advertisements decide whether DHCPv6 is used.
                    "ipv6" | "v6" => false,
                    "both" => true,
                    _ => setting.boolean()?,
                };
            }
            "Address" => {
                let address: Prefix = setting
                    .value
                    .parse()
                    .map_err(|()| setting.bad("an address with its prefix, such as 10.0.0.2/24"))?;
                self.addresses.push(StaticAddress::plain(address));
            }
            "Gateway" => {
                let gateway = setting.value.parse().map_err(|_| setting.bad("an address"))?;
                self.routes.push(StaticRoute::default_through(gateway));
            }
            "DNS" => setting.list(&mut self.dns, |word| {
                // The address may be followed by `%INTERFACE` or by `#NAME` for TLS. Both are ignored.
                let bare = word.split(['#', '%']).next().unwrap_or_default().trim_matches(['[', ']']);
                bare.parse().ok()
            })?,
            "Domains" => setting.list(&mut self.domains, |word| {
                let word = word.trim_start_matches('~').trim_matches('.');
                crate::is_name(word).then(|| word.to_owned())
            })?,
            "NTP" => setting.list(&mut self.ntp, |word| Some(word.to_owned()))?,
            "LinkLocalAddressing" => {
                self.link_local = match setting.value.as_str() {
                    "ipv6" => true,
                    "ipv4" => {
                        self.link_local = false;
                        return Err("link-local addresses of IPv4 are not made".to_owned());
                    }
                    "fallback" | "ipv4-fallback" => true,
                    _ => setting.boolean()?,
                };
            }
            "IPv6AcceptRA" | "IPv6AcceptRouterAdvertisements" => self.accept_ra = Some(setting.boolean()?),
            _ => return Err(setting.unknown("Network")),
        }
        Ok(())
    }

    fn set_dhcp(&mut self, setting: &Setting) -> Result<(), String> {
        let dhcp = &mut self.dhcp;
        match setting.key.as_str() {
            "UseDNS" => dhcp.use_dns = setting.boolean()?,
            "UseRoutes" => dhcp.use_routes = setting.boolean()?,
            "UseNTP" => dhcp.use_ntp = setting.boolean()?,
            "UseHostname" => dhcp.use_hostname = setting.boolean()?,
            "UseDomains" => dhcp.use_domains = setting.value == "route" || setting.boolean()?,
            "UseMTU" => dhcp.use_mtu = setting.boolean()?,
            "SendHostname" => dhcp.send_hostname = setting.boolean()?,
            "RouteMetric" => {
                dhcp.route_metric = Some(setting.value.parse().map_err(|_| setting.bad("a number"))?);
            }
            "Hostname" => {
                let name = setting.value.as_str();
                let good = crate::is_name(name) && name.len() <= 64;
                dhcp.hostname = Some(good.then(|| name.to_owned()).ok_or_else(|| setting.bad("a hostname"))?);
            }
            _ => return Err(setting.unknown("DHCPv4")),
        }
        Ok(())
    }
}
