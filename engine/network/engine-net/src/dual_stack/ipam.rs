//! Allocates subnets and addresses. Pure.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use crate::dual_stack::Subnet;
use crate::dual_stack::error::NetError;
use crate::dual_stack::model::Pool;

/// A range of addresses that is cut into subnets of one size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Source {
    pub base: Subnet,
    /// The prefix length of each subnet.
    pub size: u8,
}

impl Source {
    /// Returns the range's subnets in order, at most 65,536. There are none if `size` does not fit the range.
    pub fn subnets(self) -> impl Iterator<Item = Subnet> {
        const MAX_SUBNETS: u128 = 1 << 16;
        let piece = Subnet::new(self.base.address(), self.size);
        let fits = self.size >= self.base.prefix() && piece.prefix() == self.size;
        let count = if fits { (self.base.size() / piece.size()).min(MAX_SUBNETS) } else { 0 };
        let addresses = (0..count).filter_map(move |n| self.base.nth(n * piece.size()));
        addresses.map(move |address| Subnet::new(address, self.size))
    }
}

/// Docker's defaults: 172.17 to 172.31 as /16, then 192.168.0.0/16 in /20s.
#[must_use]
pub fn default_sources() -> Vec<Source> {
    let source = |a, b, prefix, size| Source { base: Subnet::new(Ipv4Addr::new(a, b, 0, 0), prefix), size };
    (17..=31).map(|second| source(172, second, 16, 16)).chain([source(192, 168, 16, 20)]).collect()
}

/// Returns the first subnet of the wanted family that overlaps nothing in `used`, which holds the existing networks and
/// the host's own routes. If the machine runs on a workstation, the subnet also avoids the workstation's routes.
pub fn pick_subnet(sources: &[Source], used: &[Subnet], ipv6: bool) -> Result<Subnet, NetError> {
    let routes = super::workstation::network().routes.into_iter();
    let routes: Vec<_> = routes.map(|(address, prefix)| Subnet::new(address, prefix)).collect();
    pick_around(sources, used, routes, ipv6)
}

/// Picks a subnet that avoids the workstation's routes. If the routes cover every candidate, as when a VPN routes all
/// private ranges, the widest routes are ignored first, because they are the most likely to contain unused addresses.
fn pick_around(
    sources: &[Source],
    used: &[Subnet],
    mut routes: Vec<Subnet>,
    ipv6: bool,
) -> Result<Subnet, NetError> {
    loop {
        let picked = first_unused(sources, &[used, &routes].concat(), ipv6);
        match routes.iter().map(|route| route.prefix()).min() {
            Some(widest) if picked.is_err() => routes.retain(|route| route.prefix() > widest),
            _ => return picked,
        }
    }
}

fn first_unused(sources: &[Source], used: &[Subnet], ipv6: bool) -> Result<Subnet, NetError> {
    let family = sources.iter().filter(|source| source.base.is_ipv6() == ipv6);
    let mut free = family
        .flat_map(|source| source.subnets())
        .filter(|subnet| !used.iter().any(|other| subnet.overlaps(*other)));
    free.next().ok_or(NetError::NoFreePool { family: if ipv6 { "IPv6" } else { "IPv4" } })
}

impl Pool {
    /// Creates a pool. If `gateway` is `None`, the pool's first free address becomes the gateway.
    #[must_use]
    pub fn new(subnet: Subnet, gateway: Option<IpAddr>, range: Option<Subnet>) -> Self {
        let mut pool = Self { subnet, gateway, range, ..Self::default() };
        if pool.gateway.is_none() {
            pool.gateway = pool.first_free();
        }
        pool
    }

    /// Allocates the address `wanted` to `owner`, and fails if that address is unavailable. If `wanted` is `None`,
    /// allocates the lowest free address. A restarted container therefore gets its old address back, unless that
    /// address has been taken or a lower address has become free.
    pub fn allocate(&mut self, owner: &str, wanted: Option<IpAddr>) -> Result<IpAddr, NetError> {
        let address = match wanted {
            Some(address) if !self.subnet.contains(address) => {
                return Err(NetError::AddressOutside { address });
            }
            Some(address) if !self.is_free(address) => return Err(NetError::AddressTaken(address)),
            Some(address) => address,
            None => {
                let found = self.first_free().ok_or(NetError::PoolExhausted { subnet: self.subnet })?;
                self.free_from = self.dynamic().offset_of(found).unwrap_or_default() + 1;
                found
            }
        };
        Arc::make_mut(&mut self.taken).insert(address, owner.to_owned());
        Ok(address)
    }

    /// Releases an address if it belongs to `owner`.
    pub fn release(&mut self, address: IpAddr, owner: &str) {
        if self.taken.get(&address).is_some_and(|taken_by| taken_by == owner) {
            Arc::make_mut(&mut self.taken).remove(&address);
            if let Some(offset) = self.dynamic().offset_of(address) {
                self.free_from = self.free_from.min(offset);
            }
        }
    }

    /// Releases all addresses of `owner`.
    pub fn release_owner(&mut self, owner: &str) {
        Arc::make_mut(&mut self.taken).retain(|_, taken_by| taken_by != owner);
        self.free_from = 0;
    }

    /// Whether this address of the subnet is assignable and not in use.
    #[must_use]
    pub fn is_free(&self, address: IpAddr) -> bool {
        !self.taken.contains_key(&address)
            && self.gateway != Some(address)
            && !self.auxiliary.values().any(|auxiliary| *auxiliary == address)
            && !self.is_reserved(address)
    }

    /// Whether this is the network address or, in IPv4, the broadcast address.
    #[must_use]
    pub fn is_reserved(&self, address: IpAddr) -> bool {
        let all_are_hosts = self.subnet.size() <= 2;
        !all_are_hosts
            && (address == self.subnet.address() || (address.is_ipv4() && address == self.subnet.last()))
    }

    /// Returns the range from which addresses are allocated when the user does not choose one.
    fn dynamic(&self) -> Subnet {
        self.range.unwrap_or(self.subnet)
    }

    fn first_free(&self) -> Option<IpAddr> {
        let range = self.dynamic();
        let mut addresses = (self.free_from..range.size()).filter_map(|offset| range.nth(offset));
        addresses.find(|address| self.is_free(*address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(subnet: &str) -> Pool {
        Pool::new(subnet.parse().unwrap(), None, None)
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn the_workstations_routes_are_avoided_as_far_as_possible() {
        let pick = |routes: &str| {
            let routes = routes.split(' ').map(|route| route.parse().unwrap()).collect();
            pick_around(&default_sources(), &["172.17.0.0/16".parse().unwrap()], routes, false)
                .unwrap()
                .to_string()
        };
        assert_eq!(pick("172.18.5.5/32"), "172.19.0.0/16");
        assert_eq!(pick("172.16.0.0/12 192.168.1.0/24"), "192.168.16.0/20");
        assert_eq!(pick("172.16.0.0/12 192.168.0.0/16 172.18.1.0/24"), "172.19.0.0/16");
    }

    #[test]
    fn networks_get_dockers_subnets_in_dockers_order() {
        let sources = default_sources();
        let mut used = vec!["172.17.0.0/16".parse().unwrap(), "172.18.128.0/20".parse().unwrap()];
        let pick = |used: &[Subnet]| pick_subnet(&sources, used, false).map(|subnet| subnet.to_string());
        assert_eq!(pick(&used).unwrap(), "172.19.0.0/16");
        used.push("172.16.0.0/12".parse().unwrap());
        assert_eq!(pick(&used).unwrap(), "192.168.0.0/20");
        used.push("192.168.0.0/16".parse().unwrap());
        assert!(matches!(pick(&used), Err(NetError::NoFreePool { family: "IPv4" })));
        assert!(pick_subnet(&sources, &[], true).is_err(), "none of IPv6 among them");
    }

    #[test]
    fn a_range_is_cut_into_subnets() {
        let cut = |base: &str, size| Source { base: base.parse().unwrap(), size }.subnets();
        assert_eq!(cut("10.0.0.0/8", 10).count(), 4);
        assert_eq!(cut("fd00::/56", 64).nth(255).unwrap().to_string(), "fd00:0:0:ff::/64");
        assert_eq!(cut("fd00::/8", 64).count(), 1 << 16);
        assert_eq!(cut("10.0.0.0/8", 7).count() + cut("10.0.0.0/8", 33).count(), 0);
    }

    #[test]
    fn the_lowest_free_address_comes_first() {
        for (subnet, gateway, given) in [
            ("172.17.0.0/16", "172.17.0.1", ["172.17.0.2", "172.17.0.3", "172.17.0.4"]),
            ("fd00::/64", "fd00::1", ["fd00::2", "fd00::3", "fd00::4"]),
        ] {
            let mut pool = pool(subnet);
            assert_eq!(pool.gateway, Some(ip(gateway)));
            assert_eq!(pool.allocate("a", None).unwrap(), ip(given[0]));
            assert_eq!(pool.allocate("b", None).unwrap(), ip(given[1]));
            pool.release(ip(given[0]), "b");
            assert_eq!(pool.allocate("c", None).unwrap(), ip(given[2]), "it was a's, not b's");
            pool.release(ip(given[0]), "a");
            assert_eq!(pool.allocate("a", None).unwrap(), ip(given[0]), "a restart keeps the address");
        }
    }

    #[test]
    fn a_small_pool_runs_out_and_recovers() {
        let mut pool = pool("10.0.0.0/29");
        for _ in 0..5 {
            pool.allocate("x", None).unwrap();
        }
        assert!(matches!(pool.allocate("x", None), Err(NetError::PoolExhausted { .. })));
        pool.release(ip("10.0.0.3"), "x");
        assert_eq!(pool.allocate("x", None).unwrap(), ip("10.0.0.3"));
        pool.release_owner("x");
        assert_eq!(pool.allocate("y", None).unwrap(), ip("10.0.0.2"));
    }

    #[test]
    fn wanted_addresses_must_be_inside_and_free() {
        let mut pool = pool("10.0.0.0/24");
        pool.auxiliary.insert("router".into(), ip("10.0.0.9"));
        assert_eq!(pool.allocate("a", Some(ip("10.0.0.77"))).unwrap(), ip("10.0.0.77"));
        for taken in ["10.0.0.77", "10.0.0.1", "10.0.0.9", "10.0.0.0", "10.0.0.255"] {
            assert!(matches!(pool.allocate("b", Some(ip(taken))), Err(NetError::AddressTaken(_))), "{taken}");
        }
        for outside in ["10.0.1.1", "fd00::1"] {
            assert!(matches!(pool.allocate("b", Some(ip(outside))), Err(NetError::AddressOutside { .. })));
        }
    }

    #[test]
    fn a_range_bounds_the_dynamic_addresses_only() {
        let subnet = "10.0.0.0/16".parse().unwrap();
        let mut pool = Pool::new(subnet, Some(ip("10.0.0.1")), Some("10.0.5.0/30".parse().unwrap()));
        let given: Vec<_> = (0..4).map(|_| pool.allocate("x", None).unwrap().to_string()).collect();
        assert_eq!(given, ["10.0.5.0", "10.0.5.1", "10.0.5.2", "10.0.5.3"]);
        assert!(pool.allocate("x", None).is_err());
        assert!(pool.allocate("x", Some(ip("10.0.9.9"))).is_ok());
    }
}
