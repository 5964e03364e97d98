//! Resolves the host's own name to its addresses, as nss-myhostname(8) does.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use nix::net::if_::InterfaceFlags;

/// Returns the addresses of the interfaces that are up, in interface order and IPv4 first. Omits loopback and IPv6
/// link-local addresses.
#[must_use]
pub fn addresses() -> Vec<IpAddr> {
    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let external = interfaces.filter(|it| {
        it.flags.contains(InterfaceFlags::IFF_UP) && !it.flags.contains(InterfaceFlags::IFF_LOOPBACK)
    });
    let addresses = external.filter_map(|interface| {
        let address = interface.address?;
        let v6 = address.as_sockaddr_in6().map(|it| it.ip()).filter(|it| !it.is_unicast_link_local());
        address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip())).or(v6.map(IpAddr::V6))
    });
    let mut addresses: Vec<_> = addresses.collect();
    addresses.sort_by_key(IpAddr::is_ipv6);
    addresses
}

pub(crate) fn resolve(name: &str) -> Option<Vec<IpAddr>> {
    let is_own = nix::unistd::gethostname().ok()?.eq_ignore_ascii_case(name.trim_end_matches('.'));
    let addresses = is_own.then(addresses)?;
    Some(if addresses.is_empty() {
        vec![Ipv4Addr::new(127, 0, 0, 2).into(), Ipv6Addr::LOCALHOST.into()]
    } else {
        addresses
    })
}
