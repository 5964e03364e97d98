//! Allocates the published ports and virtual IPs of a service. Existing allocations are kept across updates.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use swarm_api::{
    AllocatedSpec, ApiError, EndpointMode, PortConfig, Protocol, PublishMode, ServiceEndpoint, VirtualIp,
};

use super::{Result, require};
use crate::addresses::{Addresses, is_overlay, with_prefix};
use crate::{ServiceRecord, State, networks_of, ports_of};

const DYNAMIC_PORTS: RangeInclusive<u32> = 30000..=32767;

/// Allocates a service's endpoint. `service` must have the new spec and still the old endpoint.
pub(super) fn allocate(state: &State, service: &ServiceRecord) -> Result<ServiceEndpoint> {
    let spec = service.spec.endpoint_spec.clone().unwrap_or_default();
    let needs_ingress = spec.ports.iter().any(is_ingress);
    require(
        !needs_ingress || spec.mode == EndpointMode::Vip,
        "EndpointSpec: port published with ingress mode can't be used with dnsrr mode",
    )?;
    check_ports(state, service)?;
    if needs_ingress && state.ingress().is_none() {
        return Err(ApiError::precondition(
            "service needs ingress network, but no ingress network is present",
        ));
    }
    let virtual_ips = match spec.mode {
        EndpointMode::Vip => virtual_ips(state, service, needs_ingress)?,
        EndpointMode::Dnsrr => Vec::new(),
    };
    let mode = (!spec.ports.is_empty() || !virtual_ips.is_empty()).then_some(spec.mode);
    Ok(ServiceEndpoint {
        spec: AllocatedSpec { mode, ports: spec.ports },
        ports: ports(state, service)?,
        virtual_ips,
    })
}

fn is_ingress(port: &PortConfig) -> bool {
    port.publish_mode == PublishMode::Ingress
}

fn check_ports(state: &State, service: &ServiceRecord) -> Result<()> {
    let mut seen = BTreeSet::new();
    for port in ports_of(&service.spec) {
        let highest = port.published_port.max(port.target_port);
        require(highest <= 65535, format_args!("EndpointSpec: {highest} is not a valid port"))?;
        require(
            port.protocol != Protocol::Sctp,
            "EndpointSpec: sctp ports are not supported: use tcp or udp",
        )?;
        let key = (port.protocol, port.published_port);
        if port.published_port == 0 {
            continue;
        }
        require(seen.insert(key), "EndpointSpec: duplicate published ports provided")?;
        for other in state.services.values().filter(|other| other.id != service.id) {
            // Two services may share a host-mode port: placement keeps their tasks apart.
            let collides = |used: &&PortConfig| {
                (used.protocol, used.published_port) == key && (is_ingress(used) || is_ingress(port))
            };
            if let Some(used) = other.endpoint.ports.iter().find(collides) {
                let kind = if is_ingress(used) { "an ingress" } else { "a host-published" };
                let number = port.published_port;
                let name = &other.spec.name;
                let id = &other.id;
                return Err(ApiError::invalid(format!(
                    "port '{number}' is already in use by service '{name}' ({id}) as {kind} port"
                )));
            }
        }
    }
    Ok(())
}

fn ports(state: &State, service: &ServiceRecord) -> Result<Vec<PortConfig>> {
    let key = |port: &PortConfig| (port.protocol, port.published_port);
    let mut ports = ports_of(&service.spec).to_vec();
    let mut own: BTreeSet<_> = ports.iter().map(key).collect();
    let used: BTreeSet<_> =
        state.services.values().flat_map(|service| &service.endpoint.ports).map(key).collect();
    for port in ports.iter_mut().filter(|port| is_ingress(port) && port.published_port == 0) {
        let before = service.endpoint.spec.ports.iter().zip(&service.endpoint.ports);
        let kept =
            before.filter(|(requested, _)| *requested == port).map(|(_, allocated)| allocated.published_port);
        let free = DYNAMIC_PORTS.filter(|number| !used.contains(&(port.protocol, *number)));
        let number = kept.chain(free).find(|number| own.insert((port.protocol, *number)));
        port.published_port = number.ok_or_else(|| {
            ApiError::precondition("all ports from 30000 to 32767 are in use: name a published port")
        })?;
    }
    Ok(ports)
}

fn virtual_ips(state: &State, service: &ServiceRecord, needs_ingress: bool) -> Result<Vec<VirtualIp>> {
    let mut addresses = Addresses::in_use(state);
    let attached =
        networks_of(&service.spec).iter().filter_map(|attachment| state.networks.get(&attachment.target));
    let mut vips = Vec::new();
    let ingress = if needs_ingress { state.ingress() } else { None };
    for network in ingress.into_iter().chain(attached).filter(|network| is_overlay(network)) {
        let addr = match service.endpoint.virtual_ips.iter().find(|vip| vip.network_id == network.id) {
            Some(vip) => vip.addr.clone(),
            None => with_prefix(network, addresses.allocate(network).map_err(ApiError::precondition)?),
        };
        vips.push(VirtualIp { network_id: network.id.clone(), addr });
    }
    Ok(vips)
}
