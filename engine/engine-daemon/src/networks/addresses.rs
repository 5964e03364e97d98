//! Allocates endpoint addresses from a network's pool. In an overlay, the cluster assigns them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use engine_api::network::EndpointSettings;
use engine_core::network::endpoint;
use engine_core::record::Record;
use engine_core::{Error, Result};
use engine_host::random;
use engine_net::dual_stack::model::Endpoint;
use engine_net::dual_stack::{address_by_mac, mac_of};

use super::NetRecord;
use crate::Daemon;

impl Daemon {
    /// Allocates addresses for an endpoint, which has no interface yet.
    pub(crate) fn take_addresses(
        &self,
        name: &str,
        record: &Record,
        settings: &EndpointSettings,
    ) -> Result<(NetRecord, Endpoint)> {
        let ipam = settings.ipam_config.clone().unwrap_or_default();
        let wanted = |family: &str, text: &str| match text {
            "" => Ok(None),
            text => text
                .parse::<IpAddr>()
                .map(Some)
                .map_err(|_| Error::bad(format!("invalid {family} address: {text}"))),
        };
        let want4 = wanted("IPv4", &ipam.ipv4_address)?;
        let want6 = wanted("IPv6", &ipam.ipv6_address)?;
        let id = random::id();
        let found = self.networks.find(name)?.id;
        let want4 = self.networks.overlays.address(&found, record).map(IpAddr::V4).or(want4);
        let mut all = self.networks.table();
        let network =
            all.get_mut(&found).ok_or_else(|| Error::missing(format!("network {name} not found")))?;
        if network.driver == "host" {
            return Err(Error::bad(
                "the host network cannot be joined like others: use --network host alone",
            ));
        }
        if network.is_overlay() && want4.is_none() {
            return Err(Error::internal(format!("the container has no address in network {name}")));
        }
        let mut endpoint = Endpoint {
            host_interface: format!("veth{}", &id[..7]),
            network: network.id.clone(),
            container: record.id.clone(),
            sysctls: endpoint::sysctls(settings),
            link_local: ipam.link_local_ips.iter().flatten().filter_map(|text| text.parse().ok()).collect(),
            id,
            ..Endpoint::default()
        };
        if let Some(pool) = &mut network.net.pool {
            let address = pool.allocate(&endpoint.id, want4)?;
            endpoint.address = v4(address);
            endpoint.prefix = pool.subnet.prefix();
            endpoint.gateway = pool.router().and_then(v4);
        }
        endpoint.mac.clone_from(&settings.mac_address);
        // An overlay always uses the MAC address derived from the IP address, because other machines derive it in the
        // same way.
        if let (true, Some(address)) = (endpoint.mac.is_empty() || network.is_overlay(), endpoint.address) {
            endpoint.mac = mac_of(address);
        }
        let is_default = !network.net.embedded_dns;
        if let Some(pool) = network.net.pool6.as_mut()
            && endpoint::uses_ipv6(record, settings)
        {
            let by_mac = || if is_default { address_by_mac(pool.subnet, &endpoint.mac) } else { None };
            let wanted = want6.or_else(by_mac);
            let address = pool.allocate(&endpoint.id, wanted).inspect_err(|_| {
                if let (Some(pool), Some(address)) = (&mut network.net.pool, endpoint.address) {
                    pool.release(address.into(), &endpoint.id);
                }
            })?;
            endpoint.address6 = v6(address);
            endpoint.prefix6 = pool.subnet.prefix();
            endpoint.gateway6 = pool.router().and_then(v6);
        }
        if let (true, Some(address)) = (endpoint.mac.is_empty(), endpoint.address6) {
            endpoint.mac = mac_of(address);
        }
        Ok((network.clone(), endpoint))
    }

    pub(crate) fn release_addresses(&self, endpoint: &Endpoint) {
        self.networks.predecessors.add(endpoint);
        if let Some(network) = self.networks.table().get_mut(&endpoint.network) {
            for (address, _) in endpoint.addresses() {
                if let Some(pool) = network.net.pool_of(address) {
                    pool.release(address, &endpoint.id);
                }
            }
        }
    }

    /// Reserves the addresses of an endpoint that outlived the previous engine process. Returns the name of the
    /// endpoint's network.
    pub(crate) fn reclaim_addresses(&self, endpoint: &Endpoint) -> Option<String> {
        let mut all = self.networks.table();
        let network = all.get_mut(&endpoint.network)?;
        for (address, _) in endpoint.addresses() {
            // A duplicate address would mean a corrupt state file. Ignore the error, because the container is using the
            // address anyway.
            let _ = network.net.pool_of(address).map(|pool| pool.allocate(&endpoint.id, Some(address)));
        }
        Some(network.name.clone())
    }
}

fn v4(address: IpAddr) -> Option<Ipv4Addr> {
    if let IpAddr::V4(v4) = address { Some(v4) } else { None }
}

fn v6(address: IpAddr) -> Option<Ipv6Addr> {
    if let IpAddr::V6(v6) = address { Some(v6) } else { None }
}
