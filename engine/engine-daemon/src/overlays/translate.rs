//! Translates the agent's description of an overlay for the API, the kernel and the resolver. Pure.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use engine_core::{Error, Result};
use engine_dns::{Entry, Record};
use engine_net::dual_stack::Subnet;
use engine_net::dual_stack::model::{self, Pool, Protocol};
use engine_net::dual_stack::overlay::{self, ServicePort, Settings, Topology};
use engine_node_api::encryption::{MARK, is_encrypted};
use engine_node_api::{Network, Owner, Port, Service};

use crate::networks::{NetRecord, Role};

/// The option that gives the MTU of the network between the machines.
const MTU_OPTION: &str = "com.docker.network.driver.mtu";
const VXLAN_OVERHEAD: u32 = 50;
const WIREGUARD_OVERHEAD: u32 = 60;
/// The block size to which WireGuard pads its payload.
const WIREGUARD_BLOCK: u32 = 16;
/// The number of bytes by which an IPv6 header exceeds an IPv4 header.
const IPV6_OVERHEAD: u32 = 20;

pub(super) fn subnet(network: &Network) -> Result<Subnet> {
    let pools = network.spec.ipam.iter().flat_map(|ipam| &ipam.config);
    let mut subnets = pools.filter_map(|pool| pool.subnet.parse::<Subnet>().ok());
    subnets
        .find(|subnet| !subnet.is_ipv6())
        .ok_or_else(|| Error::bad("an overlay network needs an IPv4 subnet"))
}

pub(super) fn settings(network: &Network) -> Result<Settings> {
    let text = network.spec.options.get(MTU_OPTION).map_or("1500", String::as_str);
    let mtu = text.parse::<u32>().ok().filter(|mtu| (576..=65535).contains(mtu));
    let mtu = mtu.ok_or_else(|| Error::bad(format!("invalid {MTU_OPTION} {text:?}: use 576 to 65535")))?;
    Ok(Settings {
        vni: network.vni & !MARK,
        port: network.port,
        mtu: inner_mtu(network, mtu),
        prefix: subnet(network)?.prefix(),
    })
}

fn inner_mtu(network: &Network, outer: u32) -> u32 {
    if !is_encrypted(network.vni) {
        return outer - VXLAN_OVERHEAD;
    }
    let ipv6 = if network.endpoints.iter().any(|it| it.host.is_ipv6()) { IPV6_OVERHEAD } else { 0 };
    (outer - WIREGUARD_OVERHEAD - ipv6) / WIREGUARD_BLOCK * WIREGUARD_BLOCK - VXLAN_OVERHEAD - ipv6
}

pub(super) fn record(id: &str, network: &Network) -> Result<NetRecord> {
    let spec = network.spec.clone();
    let mut pool = Pool::new(subnet(network)?, None, None);
    // No route leads out of an overlay.
    pool.gateway = None;
    Ok(NetRecord {
        id: id.to_owned(),
        name: spec.name,
        created: network.created,
        driver: spec.driver,
        role: if spec.ingress { Role::Ingress } else { Role::Swarm },
        ipam: spec.ipam.unwrap_or_default(),
        internal: spec.internal,
        own_subnet: true,
        attachable: spec.attachable,
        options: spec.options,
        labels: spec.labels,
        net: model::Network { pool: Some(pool), embedded_dns: true, ..model::Network::default() },
        ..NetRecord::default()
    })
}

pub(super) fn protocol(port: &Port) -> Protocol {
    if port.udp { Protocol::Udp } else { Protocol::Tcp }
}

/// Builds an overlay's topology. In the ingress network, which unrelated services share, tasks are reachable only
/// through published ports.
pub(super) fn topology(network: &Network) -> Topology {
    let ingress = network.spec.ingress;
    let port = |port: &Port| ServicePort {
        protocol: protocol(port),
        published: port.published,
        target: port.target,
    };
    let service = |service: &Service| overlay::Service {
        id: service.id.clone(),
        address: if ingress { None } else { service.virtual_ip },
        ports: service.ports.iter().map(port).collect(),
        backends: service.backends.clone(),
    };
    let remote = network.endpoints.iter().filter(|endpoint| !endpoint.local);
    let balancers = remote.clone().filter(|endpoint| endpoint.owner == Owner::Balancer);
    Topology {
        balancer: network.local_address(&Owner::Balancer),
        peers: remote.map(|endpoint| (endpoint.address, endpoint.host)).collect(),
        services: network.services.iter().map(service).collect(),
        only_balancers: ingress.then(|| balancers.map(|endpoint| endpoint.address).collect()),
    }
}

/// Returns the names and aliases of a network's services, in lower case. A task with such a host name is not listed under
/// it, because a client that resolves the name once would keep an address that the next update takes away.
pub(crate) fn service_names(network: &Network) -> BTreeSet<String> {
    let names = network.services.iter().flat_map(|service| service.aliases.iter().chain([&service.name]));
    names.map(|name| name.to_ascii_lowercase()).collect()
}

/// Returns the resolver entry with the names of services and of other machines' containers. Local containers have their
/// own entries.
pub(super) fn names(id: &str, network: &Network) -> Entry {
    let record = |address: Ipv4Addr, names: &[String], reverse: Option<&String>| Record {
        network: id.to_owned(),
        address: address.into(),
        names: names.to_vec(),
        reverse: reverse.cloned(),
    };
    let remote =
        network.endpoints.iter().filter(|endpoint| !endpoint.local && endpoint.owner != Owner::Balancer);
    let of_services = service_names(network);
    let mut records = Vec::new();
    for endpoint in remote {
        let mut names = endpoint.names.clone();
        if matches!(endpoint.owner, Owner::Task(_)) {
            names.retain(|name| !of_services.contains(&name.to_ascii_lowercase()));
        }
        records.push(record(endpoint.address, &names, endpoint.names.first()));
    }
    for service in &network.services {
        let names: Vec<_> = [&service.name].into_iter().chain(&service.aliases).cloned().collect();
        let mut of_tasks: Vec<_> = names.iter().map(|name| format!("tasks.{name}")).collect();
        match service.virtual_ip {
            Some(address) => records.push(record(address, &names, None)),
            None => of_tasks.extend(names),
        }
        records.extend(service.backends.iter().map(|&address| record(address, &of_tasks, None)));
    }
    Entry { records, client: None }
}
