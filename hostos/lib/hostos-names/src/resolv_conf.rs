//! Reads the name servers and search rules in `/etc/resolv.conf`. It follows Go's resolver, because Docker's users have
//! written their files for that resolver.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};
use std::time::Duration;

const DNS: u16 = 53;
/// The maximum of `ndots`, as in Go and the C library.
const MAX_NDOTS: usize = 15;
const MAX_TIMEOUT_SECONDS: u64 = 30;
const MAX_ATTEMPTS: u32 = 5;
/// The maximum length of a DNS name, without its final dot.
const MAX_NAME_LENGTH: usize = 253;

/// The settings of `/etc/resolv.conf`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ResolvConf {
    pub servers: Vec<SocketAddr>,
    pub search: Vec<String>,
    /// A name with at least this many dots is first tried without a search domain.
    ndots: usize,
    pub timeout: Duration,
    pub attempts: u32,
}

impl ResolvConf {
    /// Reads this host's settings.
    pub(crate) fn load() -> Self {
        let interface = |name: &str| read(&format!("/sys/class/net/{name}/ifindex")).trim().parse().ok();
        Self::parse(&read("/etc/resolv.conf"), interface)
    }

    /// Parses a `resolv.conf`. `interface` returns a network interface's index, for the zone of a link-local server.
    pub(crate) fn parse(text: &str, interface: impl Fn(&str) -> Option<u32>) -> Self {
        let mut config = Self {
            servers: Vec::new(),
            search: Vec::new(),
            ndots: 1,
            timeout: Duration::from_secs(5),
            attempts: 2,
        };
        for line in text.lines().filter(|line| !line.starts_with(['#', ';'])) {
            let mut fields = line.split_whitespace();
            match fields.next() {
                Some("nameserver") => {
                    config.servers.extend(fields.next().and_then(|field| server(field, &interface)));
                }
                Some("search") => config.search = fields.filter_map(suffix).collect(),
                Some("domain") => config.search = fields.take(1).filter_map(suffix).collect(),
                Some("options") => fields.for_each(|option| config.set(option)),
                _ => {}
            }
        }
        if config.servers.is_empty() {
            config.servers.push(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), DNS));
        }
        config
    }

    fn set(&mut self, option: &str) {
        let Some((name, value)) = option.split_once(':') else { return };
        let Ok(value) = value.parse::<u32>() else { return };
        match name {
            "ndots" => self.ndots = (value as usize).min(MAX_NDOTS),
            "timeout" => self.timeout = Duration::from_secs(u64::from(value).clamp(1, MAX_TIMEOUT_SECONDS)),
            "attempts" => self.attempts = value.clamp(1, MAX_ATTEMPTS),
            _ => {}
        }
    }

    /// Returns the names to look up, in order: `name` with each search domain appended, and `name` itself. The plain
    /// name comes first if it has at least `ndots` dots, and last otherwise. A name that ends in a dot gets no search
    /// domain.
    pub(crate) fn candidates(&self, name: &str) -> Vec<String> {
        if let Some(absolute) = name.strip_suffix('.') {
            return vec![absolute.to_owned()];
        }
        let below = self.search.iter().map(|domain| format!("{name}.{domain}"));
        let mut names: Vec<String> = below.filter(|name| name.len() <= MAX_NAME_LENGTH).collect();
        let as_it_is = if name.matches('.').count() >= self.ndots { 0 } else { names.len() };
        names.insert(as_it_is, name.to_owned());
        names
    }
}

/// Reads a file, tolerating comments that are not UTF-8. An unreadable file counts as empty.
pub(crate) fn read(path: &str) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

fn suffix(domain: &str) -> Option<String> {
    let domain = domain.trim_matches('.');
    (!domain.is_empty()).then(|| domain.to_owned())
}

fn server(field: &str, interface: impl Fn(&str) -> Option<u32>) -> Option<SocketAddr> {
    let (address, zone) = field.split_once('%').unwrap_or((field, ""));
    match address.parse().ok()? {
        IpAddr::V6(address) => {
            let scope = zone.parse().ok().or_else(|| interface(zone)).unwrap_or(0);
            Some(SocketAddrV6::new(address, DNS, 0, scope).into())
        }
        address => Some(SocketAddr::new(address, DNS)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> ResolvConf {
        ResolvConf::parse(text, |name| (name == "eth0").then_some(7))
    }

    #[test]
    fn servers_and_their_zones() {
        let config =
            parse("# x\nnameserver 1.2.3.4\n;nameserver 9.9.9.9\nnameserver fe80::1%eth0\nnameserver x\n");
        let link_local = SocketAddrV6::new("fe80::1".parse().expect("an address"), 53, 0, 7);
        assert_eq!(config.servers, ["1.2.3.4:53".parse().expect("an address"), link_local.into()]);
        assert_eq!(parse("").servers, ["127.0.0.1:53".parse().expect("an address")]);
        let config = parse("options ndots:99 timeout:1 attempts:3 rotate edns0");
        assert_eq!((config.ndots, config.timeout, config.attempts), (15, Duration::from_secs(1), 3));
    }

    #[test]
    fn names_are_tried_in_gos_order() {
        let plain = "search corp.example lab.\n";
        let many = "search corp.example lab.\noptions ndots:2\n";
        for (config, name, expected) in [
            (plain, "registry", &["registry.corp.example", "registry.lab", "registry"][..]),
            (plain, "registry.dev", &["registry.dev", "registry.dev.corp.example", "registry.dev.lab"]),
            (many, "registry.dev", &["registry.dev.corp.example", "registry.dev.lab", "registry.dev"]),
            (plain, "registry.dev.", &["registry.dev"]),
            ("domain a b\n", "x", &["x.a", "x"]),
            ("", "x", &["x"]),
        ] {
            assert_eq!(parse(config).candidates(name), expected, "{name} with {config:?}");
        }
    }
}
