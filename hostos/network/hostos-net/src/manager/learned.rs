//! Merges the DNS and time settings that the links have learnt, and writes the resolver file.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Mutex, PoisonError};

use tracing::warn;

use super::NetworkPaths;
use crate::resolver;

/// The maximum number of name servers that glibc's resolver reads.
const MAX_SERVERS: usize = 3;

/// QEMU's IPv6 name server, which a local machine omits from `resolv.conf`. Only QEMU's IPv4 name server knows the
/// workstation's names, and musl uses whichever server answers first.
const QEMU_SERVER6: Ipv6Addr = Ipv6Addr::new(0xfec0, 0, 0, 0, 0, 0, 0, 3);

/// The DNS and time settings from one source on one link.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Facts {
    pub(super) dns: Vec<IpAddr>,
    pub(super) domains: Vec<String>,
    pub(super) ntp: Vec<String>,
    pub(super) hostname: Option<String>,
    /// Whether the servers may be unreachable. If so, the servers of other sources come first.
    pub(super) is_doubted: bool,
}

/// The origin of a set of facts. Static configuration takes precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    File,
    CommandLine,
    Workstation,
    Dhcp,
    Dhcp6,
    Router,
}

#[derive(Debug)]
pub(super) struct Learned {
    places: NetworkPaths,
    facts: Mutex<BTreeMap<(Source, String), Facts>>,
}

impl Learned {
    pub(super) fn new(places: NetworkPaths) -> Self {
        Self { places, facts: Mutex::default() }
    }

    /// Replaces the facts of one source, and rewrites the resolver file.
    pub(super) fn note(&self, source: Source, link: &str, facts: Facts) {
        let text = {
            let mut all = self.facts.lock().unwrap_or_else(PoisonError::into_inner);
            let old = all.insert((source, link.to_owned()), facts.clone());
            if old.as_ref() == Some(&facts) {
                return;
            }
            text(&all)
        };
        if let Err(error) = resolver::write(&self.places.resolv_conf, &text) {
            warn!(path = %self.places.resolv_conf.display(), %error, "name servers not written");
        }
    }

    /// Drops all that was learnt on a link.
    pub(super) fn forget(&self, link: &str) {
        for source in [Source::File, Source::Dhcp, Source::Dhcp6, Source::Router] {
            self.note(source, link, Facts::default());
        }
    }

    pub(super) fn time_servers(&self) -> Vec<String> {
        let all = self.facts.lock().unwrap_or_else(PoisonError::into_inner);
        unique(all.values().flat_map(|facts| facts.ntp.iter().cloned()))
    }

    pub(super) fn hostname(&self) -> Option<String> {
        let all = self.facts.lock().unwrap_or_else(PoisonError::into_inner);
        all.values().find_map(|facts| facts.hostname.clone())
    }
}

fn text(all: &BTreeMap<(Source, String), Facts>) -> String {
    let mut ranked = Vec::from_iter(all);
    ranked.sort_by_key(|(_, facts)| facts.is_doubted);
    let servers =
        ranked.into_iter().flat_map(|((_, link), facts)| facts.dns.iter().map(|it| with_zone(*it, link)));
    let mut servers = unique(servers);
    if all.keys().any(|(source, _)| *source == Source::Workstation) {
        servers.retain(|server| server.parse() != Ok(QEMU_SERVER6));
    }
    servers.truncate(MAX_SERVERS);
    let domains = unique(all.values().flat_map(|facts| facts.domains.iter().cloned()));
    resolver::render(&servers, &domains)
}

/// Formats a server's address. A link-local address gets its link as the zone.
fn with_zone(server: IpAddr, link: &str) -> String {
    match server {
        IpAddr::V6(server) if server.is_unicast_link_local() && !link.is_empty() => {
            format!("{server}%{link}")
        }
        _ => server.to_string(),
    }
}

fn unique<T: PartialEq>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut found = Vec::new();
    for item in items {
        if !found.contains(&item) {
            found.push(item);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_come_before_servers_and_nothing_twice() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let places = NetworkPaths { leases: dir.path().into(), resolv_conf: dir.path().join("resolv.conf") };
        let learned = Learned::new(places.clone());
        let facts = |dns: &[&str], domain: &str| Facts {
            dns: dns.iter().map(|text| text.parse().expect("an address")).collect(),
            domains: vec![domain.to_owned()],
            ..Facts::default()
        };
        learned.note(Source::Dhcp, "eth0", facts(&["10.0.0.1", "1.1.1.1"], "lan"));
        learned.note(Source::Router, "eth0", facts(&["fd00::1"], "lan"));
        learned.note(Source::File, "eth1", facts(&["1.1.1.1"], "own"));
        let text = std::fs::read_to_string(&places.resolv_conf).expect("it was written");
        assert_eq!(text, "nameserver 1.1.1.1\nnameserver 10.0.0.1\nnameserver fd00::1\nsearch own lan\n");
        learned.note(Source::Router, "eth0", facts(&["fec0::3"], "lan"));
        learned.note(Source::Workstation, "", facts(&[], "corp.test"));
        let text = std::fs::read_to_string(&places.resolv_conf).expect("it was written");
        assert_eq!(text, "nameserver 1.1.1.1\nnameserver 10.0.0.1\nsearch own corp.test lan\n");
    }
}
