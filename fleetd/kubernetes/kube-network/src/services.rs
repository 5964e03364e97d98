//! Works out what this node must proxy, given the Services and their endpoints. This module does no I/O.

#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use engine_net::dual_stack::model::Protocol;
use kube_client::objects::{Endpoint, EndpointSlice, Reference, Service, ServicePort};
use kube_core::annotations::port_id;

use crate::health::{Check, Checks};
use crate::{Objects, Settings, Subnet, nodes};

/// Services with this label belong to another proxy.
const OTHER_PROXY: &str = "service.kubernetes.io/service-proxy-name";
const ZONE: &str = "topology.kubernetes.io/zone";
const DEFAULT_AFFINITY: u32 = 10_800;

/// Everything that this node proxies.
#[derive(Debug, Default)]
pub(crate) struct Proxy {
    pub(crate) ports: Vec<Port>,
    /// The range of the node's bridge, if it has one.
    pub(crate) own_range: Option<Subnet>,
    pub(crate) checks: Checks,
    /// The ids of the LoadBalancer ports that another program occupies on this node, whether or not the Service was
    /// granted the port.
    pub(crate) blocked: Vec<String>,
}

/// One port of a Service.
#[derive(Debug)]
pub(crate) struct Port {
    /// The port's id: `namespace/name/protocol/port`.
    pub(crate) id: String,
    pub(crate) protocol: Protocol,
    /// The port's frontends. No frontend belongs to two ports.
    pub(crate) frontends: Vec<(Frontend, Kind)>,
    /// The targets of new connections under the traffic policy `Cluster`. The field `local` holds the targets under the
    /// policy `Local`.
    pub(crate) cluster: Vec<Target>,
    pub(crate) local: Vec<Target>,
    /// The endpoints that existing flows may keep using.
    pub(crate) serving: Vec<SocketAddrV4>,
    pub(crate) internal_is_local: bool,
    pub(crate) external_is_local: bool,
    pub(crate) affinity: Option<Duration>,
    /// The subnets that may connect to the load balancer, or `None` for all clients.
    pub(crate) sources: Option<Vec<Subnet>>,
}

/// An address and port that clients connect to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Frontend {
    /// The frontend's address, or `None` for all of the node's addresses except loopback.
    pub(crate) address: Option<Ipv4Addr>,
    pub(crate) port: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    ClusterIp,
    NodePort,
    ExternalIp,
    LoadBalancer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) address: SocketAddrV4,
    /// Whether the endpoint is on this node, so that its replies to any client pass through this node.
    pub(crate) is_local: bool,
}

/// A function that looks up a port of this node. If a program or pod has taken the port, the function returns that
/// listener's address.
type Listener<'a> = &'a dyn Fn(Protocol, u16) -> Option<SocketAddrV4>;

/// Computes what this node proxies. Anything that cannot be served is reported in `problems`.
pub(crate) fn proxy(
    settings: &Settings,
    objects: &Objects,
    listener: Listener<'_>,
    problems: &mut BTreeSet<String>,
) -> Proxy {
    let mut slices: BTreeMap<String, Vec<&EndpointSlice>> = BTreeMap::new();
    for slice in objects.slices.iter() {
        slices.entry(slice.service_key()).or_default().push(slice);
    }
    let zone = objects.nodes.get(&settings.node_name).map_or("", |node| node.metadata.label(ZONE));
    let nodes = nodes::addresses(&objects.nodes);
    let mut proxy = Proxy { own_range: nodes::own_range(settings, &objects.nodes), ..Proxy::default() };
    for service in objects.services.iter().filter(|it| !it.metadata.labels.contains_key(OTHER_PROXY)) {
        let key = service.metadata.key();
        if service.cluster_ip().is_none() {
            continue;
        }
        let slices = slices.get(&key).map_or(&[][..], Vec::as_slice);
        for port in &service.spec.ports {
            let protocol = match port.protocol.as_str() {
                "TCP" => Protocol::Tcp,
                "UDP" => Protocol::Udp,
                other => {
                    problems.insert(format!("Service {key}, port {}: {other} is not supported", port.port));
                    continue;
                }
            };
            let endpoints = endpoints(slices, port);
            let described = describe(settings, zone, service, (protocol, port.port), &endpoints);
            let is_foreign = |taker| !endpoints.contains_key(&taker);
            if service.is_our_load_balancer() && listener(protocol, port.port).is_some_and(is_foreign) {
                proxy.blocked.push(port_id(&key, &port.protocol, port.port));
            }
            proxy.ports.push(Port { frontends: frontends(service, port, &nodes), ..described });
        }
        if service.spec.health_check_node_port != 0 {
            let all = slices.iter().flat_map(|slice| &slice.endpoints);
            let ready = all.filter(|it| it.is_ready() && it.node_name == settings.node_name);
            let local_endpoints = ready.filter_map(Endpoint::ip).collect::<BTreeSet<_>>().len();
            let namespace = service.metadata.namespace.clone();
            let name = service.metadata.name.clone();
            proxy
                .checks
                .insert(service.spec.health_check_node_port, Check { namespace, name, local_endpoints });
        }
    }
    settle_conflicts(&mut proxy.ports, &nodes, listener, problems);
    proxy
}

/// Returns the endpoints of a port by their address. If a pod is briefly listed in two slices, the entry that is ready
/// is used.
fn endpoints<'a>(slices: &[&'a EndpointSlice], port: &ServicePort) -> BTreeMap<SocketAddrV4, &'a Endpoint> {
    let mut all = BTreeMap::new();
    for slice in slices.iter().filter(|slice| slice.address_type == "IPv4") {
        let target = slice.ports.iter().find(|it| it.name == port.name && it.protocol == port.protocol);
        let Some(number) = target.and_then(|it| u16::try_from(it.port).ok()).filter(|it| *it != 0) else {
            continue;
        };
        for endpoint in &slice.endpoints {
            let Some(ip) = endpoint.ip() else { continue };
            let known = all.entry(SocketAddrV4::new(ip, number)).or_insert(endpoint);
            if endpoint.is_ready() {
                *known = endpoint;
            }
        }
    }
    all
}

/// Builds the [`Port`] for a port of a Service, leaving its frontends empty.
fn describe(
    settings: &Settings,
    zone: &str,
    service: &Service,
    (protocol, port): (Protocol, u16),
    endpoints: &BTreeMap<SocketAddrV4, &Endpoint>,
) -> Port {
    let spec = &service.spec;
    let is_here = |endpoint: &Endpoint| endpoint.node_name == settings.node_name;
    let targets = |wanted: &dyn Fn(&Endpoint) -> bool| -> Vec<Target> {
        let found = endpoints.iter().filter(|(_, endpoint)| wanted(endpoint));
        let target = |(address, endpoint): (&SocketAddrV4, &&Endpoint)| Target {
            address: *address,
            is_local: is_here(endpoint) || *address.ip() == settings.node_address,
        };
        found.map(target).collect()
    };
    // Terminating endpoints are the last resort.
    let or_draining = |ready: Vec<Target>, anywhere: bool| match ready.is_empty() {
        true => targets(&|it| it.conditions.terminating && it.is_serving() && (anywhere || is_here(it))),
        false => ready,
    };
    // Hints count only if all ready endpoints have them, and some name this node or its zone.
    let hinted = |hints: fn(&Endpoint) -> &[Reference], own: &str| {
        let are_complete = endpoints.values().all(|it| !it.is_ready() || !hints(it).is_empty());
        let near = targets(&|it| it.is_ready() && hints(it).iter().any(|hint| hint.name == own));
        Some(near).filter(|near| are_complete && !near.is_empty())
    };
    let near = hinted(|it| &it.hints.for_nodes, &settings.node_name)
        .or_else(|| hinted(|it| &it.hints.for_zones, zone));
    let seconds = Some(spec.session_affinity_config.client_ip.timeout_seconds).filter(|it| *it != 0);
    Port {
        id: format!("{}/{protocol}/{port}", service.metadata.key()),
        protocol,
        frontends: Vec::new(),
        cluster: or_draining(near.unwrap_or_else(|| targets(&Endpoint::is_ready)), true),
        local: or_draining(targets(&|it| it.is_ready() && is_here(it)), false),
        serving: targets(&|it| it.is_ready() || it.is_serving()).iter().map(|it| it.address).collect(),
        internal_is_local: spec.internal_traffic_policy == "Local",
        external_is_local: spec.external_traffic_policy == "Local",
        affinity: (spec.session_affinity == "ClientIP")
            .then(|| Duration::from_secs(seconds.unwrap_or(DEFAULT_AFFINITY).into())),
        sources: sources(service),
    }
}

fn frontends(service: &Service, port: &ServicePort, nodes: &BTreeSet<Ipv4Addr>) -> Vec<(Frontend, Kind)> {
    let at = |address, kind| (Frontend { address, port: port.port }, kind);
    let parsed = |text: &str, kind| Some(at(Some(text.parse().ok()?), kind));
    let mut all = vec![at(service.cluster_ip(), Kind::ClusterIp)];
    if port.node_port != 0 {
        all.push((Frontend { address: None, port: port.node_port }, Kind::NodePort));
    }
    let ingress = &service.status.load_balancer.ingress;
    // A node's address in the status means that the port was granted.
    let is_granted = ingress.iter().any(|it| it.ip.parse().is_ok_and(|ip: Ipv4Addr| nodes.contains(&ip)));
    if service.is_our_load_balancer() && is_granted {
        all.push(at(None, Kind::LoadBalancer));
    }
    let virtual_ips = ingress.iter().filter(|it| it.ip_mode != "Proxy");
    all.extend(virtual_ips.filter_map(|it| parsed(&it.ip, Kind::LoadBalancer)));
    all.extend(service.spec.external_ips.iter().filter_map(|ip| parsed(ip, Kind::ExternalIp)));
    all
}

/// Returns the source ranges that may connect to a load balancer, or `None` if the Service lists none and so admits all
/// clients. If no listed range is a valid IPv4 range, the result is an empty list, which admits no client.
fn sources(service: &Service) -> Option<Vec<Subnet>> {
    let annotation = service.metadata.annotation("service.beta.kubernetes.io/load-balancer-source-ranges");
    let mut texts: Vec<&str> = service.spec.load_balancer_source_ranges.iter().map(String::as_str).collect();
    if texts.is_empty() && !annotation.trim().is_empty() {
        texts.extend(annotation.split(','));
    }
    let ranges = texts.iter().filter_map(|text| text.trim().parse::<Subnet>().ok());
    (!texts.is_empty()).then(|| ranges.filter(|range| !range.is_ipv6()).collect())
}

/// Removes conflicting frontends, so that each frontend belongs to only one Service port. Frontends that the API server
/// allocated take precedence over frontends that users chose. A program that listens on the node keeps its port, so
/// that a Service cannot cut off ssh or the store.
fn settle_conflicts(
    ports: &mut [Port],
    nodes: &BTreeSet<Ipv4Addr>,
    listener: Listener<'_>,
    problems: &mut BTreeSet<String>,
) {
    let is_allocated = |kind| matches!(kind, Kind::ClusterIp | Kind::NodePort);
    let mut owners: BTreeMap<(Protocol, Frontend), String> = BTreeMap::new();
    for allocated in [true, false] {
        for Port { id, protocol, frontends, serving, .. } in &mut *ports {
            frontends.retain(|&(frontend, kind)| {
                if is_allocated(kind) != allocated {
                    return true;
                }
                let Frontend { address, port } = frontend;
                // The listener may be the Service's own pod, in the host's network or behind a host port.
                if !allocated
                    && address.is_none_or(|address| nodes.contains(&address))
                    && listener(*protocol, port).is_some_and(|taker| !serving.contains(&taker))
                {
                    problems
                        .insert(format!("Service {id}: another program of this node listens on the port"));
                    return false;
                }
                let Some(owner) = owners.get(&(*protocol, frontend)) else {
                    owners.insert((*protocol, frontend), id.clone());
                    return true;
                };
                if *owner != *id {
                    problems.insert(format!("Service {id}: {owner} already uses its address and port"));
                }
                false
            });
        }
    }
}
