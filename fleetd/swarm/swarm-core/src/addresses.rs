//! Hands out the addresses of overlay networks. Virtual IPs, like ports, are allocated during the user's request, so
//! the user gets an error if none are left.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use swarm_api::mesh::Network;

use crate::State;

/// The addresses in use, by network id.
pub(crate) struct Addresses<'a> {
    used: BTreeMap<&'a str, BTreeSet<Ipv4Addr>>,
}

impl<'a> Addresses<'a> {
    /// Collects the addresses of endpoints and virtual IPs. Tasks and grants need not be read, because an endpoint is
    /// always stored before the task or grant that uses it.
    pub(crate) fn in_use(state: &'a State) -> Self {
        let endpoints = state.endpoints.keys().map(|(network, address)| (network, *address));
        let vips = state.services.values().flat_map(|service| &service.endpoint.virtual_ips);
        let vips = vips.filter_map(|vip| Some((&vip.network_id, without_prefix(&vip.addr)?)));
        let mut used = BTreeMap::<_, BTreeSet<_>>::new();
        for (network, address) in endpoints.chain(vips) {
            used.entry(network.as_str()).or_default().insert(address);
        }
        Self { used }
    }

    /// Allocates the address that follows the highest address in use. This gives caches time to forget a released
    /// address before it is reused.
    pub(crate) fn allocate(&mut self, network: &'a Network) -> Result<Ipv4Addr, String> {
        let used = self.used.entry(&network.id).or_default();
        let address = network.spec.ipam.config.first().and_then(|config| {
            let range: Ipv4Net = config.ip_range.parse().or_else(|_| config.subnet.parse()).ok()?;
            let first = range.network();
            let last = range.broadcast();
            let highest = used.range(first..=last).next_back().copied().unwrap_or(first);
            (highest..=last)
                .chain(first..highest)
                .find(|address| !used.contains(address) && is_assignable(network, *address))
        });
        used.extend(address);
        address.ok_or_else(|| format!("could not find an available IP in network {}", network.spec.name))
    }

    /// Takes an address that a user chose.
    pub(crate) fn claim(&mut self, network: &'a Network, address: Ipv4Addr) -> Result<Ipv4Addr, String> {
        let name = &network.spec.name;
        if !is_assignable(network, address) {
            return Err(format!(
                "invalid address {address}: it is reserved or outside the subnet of network {name}"
            ));
        }
        let was_free = self.used.entry(&network.id).or_default().insert(address);
        was_free
            .then_some(address)
            .ok_or_else(|| format!("Address already in use: {address} in network {name}"))
    }
}

fn is_assignable(network: &Network, address: Ipv4Addr) -> bool {
    let mut reserved = network
        .spec
        .ipam
        .config
        .iter()
        .flat_map(|config| config.auxiliary_addresses.values().chain([&config.gateway]));
    // Machines route only the first subnet.
    subnets(network).next().is_some_and(|subnet| subnet.network() < address && address < subnet.broadcast())
        && !reserved.any(|text| text.parse() == Ok(address))
}

/// Whether the cluster, rather than each engine, manages the network's addresses.
pub(crate) fn is_overlay(network: &Network) -> bool {
    network.spec.driver == "overlay"
}

pub(crate) fn subnets(network: &Network) -> impl Iterator<Item = Ipv4Net> {
    network.spec.ipam.config.iter().filter_map(|config| config.subnet.parse().ok())
}

/// Formats an address with its subnet's prefix length, as in `10.0.1.2/24`.
pub(crate) fn with_prefix(network: &Network, address: Ipv4Addr) -> String {
    let length =
        subnets(network).find(|subnet| subnet.contains(&address)).map_or(32, |subnet| subnet.prefix_len());
    format!("{address}/{length}")
}

pub(crate) fn without_prefix(text: &str) -> Option<Ipv4Addr> {
    Some(text.parse::<Ipv4Net>().ok()?.addr())
}
