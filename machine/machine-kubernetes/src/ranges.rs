//! Chooses the address ranges of pods and Services, so that they hide no network that the machines use.
//!
//! A default gives way to every route of a machine. A range that the user names may lie within a route through a
//! gateway, such as a company's 10.0.0.0/8, because only the user knows which parts of that network are free.

use std::net::Ipv4Addr;

use kube_core::{Range, Settings};
use machine_core::driver::{Cancel, DriverError};

use crate::{Manager, Result, block_on};

/// The default ranges, in the order of preference. The last ones are reserved for benchmarks, and are not routed.
const PODS: [Range; 4] = [slash_16(10, 244), slash_16(10, 42), slash_16(172, 28), slash_16(198, 18)];
const SERVICES: [Range; 4] = [slash_16(10, 96), slash_16(10, 43), slash_16(172, 29), slash_16(198, 19)];
/// The addresses that the kernel does not forward: "this network", loopback, link-local, and multicast with all above.
const UNUSABLE: [Range; 4] = [
    Range { address: Ipv4Addr::UNSPECIFIED, prefix: 8 },
    Range { address: Ipv4Addr::new(127, 0, 0, 0), prefix: 8 },
    slash_16(169, 254),
    Range { address: Ipv4Addr::new(224, 0, 0, 0), prefix: 3 },
];

const fn slash_16(first: u8, second: u8) -> Range {
    Range { address: Ipv4Addr::new(first, second, 0, 0), prefix: 16 }
}

/// The ranges that the user has named.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Ranges {
    /// The range of `--pod-range`.
    pub pods: Option<Range>,
    /// The range of `--service-range`.
    pub services: Option<Range>,
}

/// Addresses that a machine has or reaches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Used {
    machine: String,
    range: Range,
    is_behind_gateway: bool,
}

impl Used {
    /// Describes a machine's own address.
    #[must_use]
    pub fn address(machine: &str, address: Ipv4Addr) -> Self {
        Self { machine: machine.to_owned(), range: Range { address, prefix: 32 }, is_behind_gateway: false }
    }

    /// Reads the networks in a machine's routing table.
    pub fn routes(manager: &Manager, cancel: &Cancel) -> Result<Vec<Self>> {
        // A host may lack `ip`.
        let read = async { manager.connect().await?.run("list the routes", "cat /proc/net/route").await };
        Ok(block_on(cancel, read)?.lines().filter_map(|line| Self::route(&manager.name, line)).collect())
    }

    /// Parses a line of `/proc/net/route`. Default routes are left out, also the halves into which a VPN splits them.
    fn route(machine: &str, line: &str) -> Option<Self> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |index: usize| u32::from_str_radix(words.get(index)?, 16).ok();
        // Both of our architectures are little-endian.
        let address = Ipv4Addr::from(number(1)?.to_le_bytes());
        let range = Range { address, prefix: number(7)?.count_ones() as u8 };
        let is_behind_gateway = number(2)? != 0;
        (range.prefix >= 8).then(|| Self { machine: machine.to_owned(), range, is_behind_gateway })
    }
}

impl Ranges {
    /// Puts the named ranges into `settings`. `current` has the settings of a cluster that already runs Kubernetes.
    pub fn apply(self, settings: &mut Settings, current: Option<&Settings>) -> Result<()> {
        for range in self.pods.into_iter().chain(self.services) {
            if let Some(unusable) = UNUSABLE.iter().find(|it| it.overlaps(range)) {
                return Err(DriverError::check(format!(
                    "the range {range} overlaps {unusable}, which cannot be routed"
                ))
                .hint("choose private addresses, such as 10.200.0.0/16"));
            }
        }
        match current {
            Some(current) => {
                settings.pod_range = self.pods.unwrap_or(current.pod_range);
                settings.service_range = self.services.unwrap_or(current.service_range);
                current.check_change_to(settings).map_err(DriverError::check)
            }
            None => self.choose(settings, &[], 1),
        }
    }

    /// Chooses the ranges for a new Kubernetes on this number of `nodes`.
    pub fn choose(self, settings: &mut Settings, used: &[Used], nodes: usize) -> Result<()> {
        let pods = choose_one("--pod-range", self.pods, &PODS, self.services, used)?;
        settings.pod_range = pods;
        settings.service_range = choose_one("--service-range", self.services, &SERVICES, Some(pods), used)?;
        settings.check().map_err(DriverError::check)?;
        check_room(pods, nodes)
    }
}

/// Checks that each of this number of nodes gets a /24 of the pod range.
pub fn check_room(pods: Range, nodes: usize) -> Result<()> {
    let room = 24_u8.checked_sub(pods.prefix).map_or(0, |bits| 1_usize << bits);
    if nodes > room {
        let message = format!("the pod range {pods} is too small for {nodes} nodes, since each needs a /24");
        return Err(DriverError::check(message).hint(
            "a larger `--pod-range`, such as a /16, can be named only before Kubernetes is installed",
        ));
    }
    Ok(())
}

fn choose_one(
    flag: &str,
    named: Option<Range>,
    defaults: &[Range],
    other: Option<Range>,
    used: &[Used],
) -> Result<Range> {
    let Some(named) = named else {
        let is_free =
            |range: &Range| used.iter().map(|it| it.range).chain(other).all(|it| !it.overlaps(*range));
        return defaults.iter().copied().find(is_free).ok_or_else(|| {
            DriverError::check(format!("the machines use all ranges that are defaults for `{flag}`"))
                .hint(format!("name a free range with `{flag}`"))
        });
    };
    match used.iter().find(|it| !it.is_behind_gateway && it.range.overlaps(named)) {
        Some(Used { machine, range, .. }) => {
            Err(DriverError::check(format!("`{flag} {named}` overlaps {range}, which `{machine}` uses"))
                .hint("name another range, or leave the flag out to get a free one"))
        }
        None => Ok(named),
    }
}

#[cfg(test)]
mod tests {
    use kube_core::Version;

    use super::*;

    const HEADER: &str = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT";
    const DEFAULT_ROUTE: &str = "eth0 00000000 014D600A 0003 0 0 0 00000000 0 0 0";
    const LINK_10_96_77: &str = "eth0 004D600A 00000000 0001 0 0 0 00FFFFFF 0 0 0";
    const COMPANY_10: &str = "eth0 0000000A 014D600A 0003 0 0 0 000000FF 0 0 0";

    fn named(pods: &str, services: &str) -> Ranges {
        Ranges { pods: pods.parse().ok(), services: services.parse().ok() }
    }

    fn chosen(ranges: Ranges, routes: &[&str], nodes: usize) -> String {
        let used: Vec<Used> = routes.iter().filter_map(|line| Used::route("a", line)).collect();
        let mut settings = Settings::new("k", Version::DEFAULT);
        match ranges.choose(&mut settings, &used, nodes) {
            Ok(()) => format!("{} {}", settings.pod_range, settings.service_range),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn defaults_give_way_to_the_machines_networks_and_to_a_named_range() {
        let none = Ranges::default();
        let usual = Settings::new("k", Version::DEFAULT);
        assert_eq!(
            chosen(none, &[HEADER, DEFAULT_ROUTE], 3),
            format!("{} {}", usual.pod_range, usual.service_range)
        );
        assert_eq!(chosen(none, &[LINK_10_96_77], 3), "10.244.0.0/16 10.43.0.0/16");
        assert_eq!(chosen(none, &[COMPANY_10], 3), "172.28.0.0/16 172.29.0.0/16");
        assert_eq!(chosen(named("10.96.0.0/12", ""), &[], 3), "10.96.0.0/12 10.43.0.0/16");
        assert_eq!(chosen(named("", "10.244.8.0/24"), &[], 3), "10.42.0.0/16 10.244.8.0/24");
    }

    #[test]
    fn a_named_range_is_refused_if_it_cannot_work() {
        assert_eq!(chosen(named("10.7.0.0/16", "10.8.0.0/20"), &[COMPANY_10], 3), "10.7.0.0/16 10.8.0.0/20");
        assert_eq!(
            chosen(named("", "10.96.0.0/16"), &[LINK_10_96_77], 3),
            "`--service-range 10.96.0.0/16` overlaps 10.96.77.0/24, which `a` uses"
        );
        assert!(chosen(named("10.7.0.0/16", "10.7.1.0/24"), &[], 3).contains("overlaps the Service range"));
        assert!(chosen(named("10.7.0.0/23", ""), &[], 3).contains("too small for 3 nodes"));
        assert!(chosen(named("10.7.0.0/28", ""), &[], 1).contains("between /8 and /24"));
        let mut settings = Settings::new("k", Version::DEFAULT);
        assert!(
            named("127.8.0.0/16", "").apply(&mut settings, None).unwrap_err().to_string().contains("routed")
        );
    }

    #[test]
    fn a_running_cluster_keeps_its_ranges() {
        let mut current = Settings::new("k", Version::DEFAULT);
        named("10.7.0.0/16", "").apply(&mut current, None).unwrap();
        for (ranges, is_allowed) in
            [(named("", ""), true), (named("10.7.0.0/16", ""), true), (named("10.8.0.0/16", ""), false)]
        {
            let mut next = current.clone();
            assert_eq!(ranges.apply(&mut next, Some(&current)).is_ok() && next == current, is_allowed);
        }
    }
}
