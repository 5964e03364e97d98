//! Sets the status of each LoadBalancer Service to the addresses of the ready nodes, which open the Service's ports.
//!
//! All Services share those addresses, so only one Service can have a given port. Other Services that request the port
//! stay pending, and an event says why. A node where another program uses the port is left out, also with an event.
//!
//! The cluster's floating addresses are listed first. A floating address can move between managers, so it is listed
//! only if the Service is reachable on every ready manager that may hold it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use kube_client::Snapshot;
use kube_client::objects::{EndpointSlice, Node, Service};
use kube_core::annotations::{BLOCKED_PORTS, FLOATING_ADDRESSES, port_id};
use kube_core::layout::{API_PORT, FORWARDER_PORT, PEER_PORT};
use serde_json::{Value, json};

use crate::writes::Write;

/// The ports that no Service may take, because the machines' own services need them.
const RESERVED: &[(&str, u16, &str)] = &[
    ("TCP", 22, "ssh"),
    ("TCP", 2376, "the Docker API"),
    ("TCP", 2377, "swarm"),
    ("TCP", 2379, "kv"),
    ("TCP", 2380, "kv"),
    ("TCP", API_PORT, "the API server"),
    ("TCP", FORWARDER_PORT, "kubed"),
    ("TCP", PEER_PORT, "kubed"),
    ("TCP", crate::metrics::PORT, "kubed"),
    ("TCP", kube_dns::PORT, "cluster DNS"),
    ("UDP", kube_dns::PORT, "cluster DNS"),
    ("TCP", 10250, "kubelet"),
    ("TCP", 49153, "fleet"),
    ("UDP", 68, "DHCP"),
    ("UDP", 4789, "overlay networks"),
    ("UDP", 4790, "overlay networks"),
    ("UDP", 4792, "the pod network"),
    ("UDP", 4793, "replicated volumes"),
    ("UDP", 23761, "the search for members"),
];
const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

pub(crate) fn plan(
    nodes: &Snapshot<Node>,
    services: &Snapshot<Service>,
    slices: &Snapshot<EndpointSlice>,
) -> Vec<Write> {
    let mut ours: Vec<&Service> = services.iter().filter(|service| service.is_our_load_balancer()).collect();
    ours.sort_by_key(|it| (it.status.load_balancer.ingress.is_empty(), &it.metadata.creation_timestamp));
    let mut taken: BTreeMap<(&str, u16), String> = BTreeMap::new();
    for &(protocol, port, user) in RESERVED {
        taken.insert((protocol, port), user.to_owned());
    }
    for service in services.iter() {
        for port in service.spec.ports.iter().filter(|port| port.node_port != 0) {
            taken.insert((port.protocol.as_str(), port.node_port), owner(service));
        }
    }
    let mut plan = Vec::new();
    for service in ours {
        let desired = match conflict(service, &taken).map_or_else(|| addresses(service, nodes, slices), Err) {
            Ok(mut addresses) => {
                for port in &service.spec.ports {
                    taken.insert((port.protocol.as_str(), port.port), owner(service));
                }
                // If no node is usable, leave the status alone. After a restart of the whole cluster, the same
                // addresses will return.
                if addresses.is_empty() {
                    continue;
                }
                for node in nodes.iter() {
                    let Some(message) = blocked(service, node) else { continue };
                    if let Some(index) = addresses.iter().position(|ip| node.internal_ip() == Some(*ip)) {
                        addresses.remove(index);
                        plan.push(warning(service, message));
                    }
                }
                addresses
            }
            Err(message) => {
                plan.push(warning(service, message));
                Vec::new()
            }
        };
        let floating = floating_addresses(nodes, &desired);
        if let Ok(requested) = service.spec.load_balancer_ip.parse::<Ipv4Addr>()
            && !desired.is_empty()
            && !floating.iter().chain(&desired).any(|ip| *ip == requested)
        {
            let message = format!("the floating address {requested} needs the Service on every manager");
            plan.push(warning(service, message));
        }
        let current = service.status.load_balancer.ingress.iter().map(|ingress| ingress.ip.parse().ok());
        if !current.eq(floating.iter().chain(&desired).copied().map(Some)) {
            // With `Proxy`, nodes add no rule for the floating address. The node that holds it serves the port on all
            // its addresses.
            let floating = floating.iter().map(|ip| json!({"ip": ip.to_string(), "ipMode": "Proxy"}));
            let ingress: Vec<Value> =
                floating.chain(desired.iter().map(|ip| json!({"ip": ip.to_string()}))).collect();
            let namespace = &service.metadata.namespace;
            let name = &service.metadata.name;
            let path = format!("/api/v1/namespaces/{namespace}/services/{name}/status");
            plan.push(Write::Patch(path, json!({"status": {"loadBalancer": {"ingress": ingress}}})));
        }
    }
    plan
}

/// Returns the floating addresses that can be listed for a Service. An address qualifies if every ready node that may
/// hold it is among the `serving` nodes.
fn floating_addresses(nodes: &Snapshot<Node>, serving: &[Ipv4Addr]) -> Vec<Ipv4Addr> {
    let mut is_served = BTreeMap::new();
    for node in nodes.iter().filter(|node| node.is_ready()) {
        for address in may_hold(node) {
            *is_served.entry(address).or_insert(true) &=
                node.internal_ip().is_some_and(|ip| serving.contains(&ip));
        }
    }
    is_served.into_iter().filter_map(|(address, is_served)| is_served.then_some(address)).collect()
}

/// Returns the floating addresses that a node may hold, according to its annotation. The annotation is trusted only if
/// the node also has the manager label, because a worker can annotate its own Node but cannot set that label.
fn may_hold(node: &Node) -> Vec<Ipv4Addr> {
    if !node.metadata.labels.contains_key(CONTROL_PLANE) {
        return Vec::new();
    }
    node.metadata.annotation(FLOATING_ADDRESSES).split(',').filter_map(|it| it.parse().ok()).collect()
}

fn warning(service: &Service, message: String) -> Write {
    Write::warn("Service", &service.metadata, "SyncLoadBalancerFailed", message)
}

/// Why a node cannot open the Service's ports, if it has reported that.
fn blocked(service: &Service, node: &Node) -> Option<String> {
    let reported = node.metadata.annotations.get(BLOCKED_PORTS)?;
    let name = &node.metadata.name;
    service.spec.ports.iter().find_map(|port| {
        let protocol = port.protocol.as_str();
        let port = port.port;
        let id = port_id(&service.metadata.key(), protocol, port);
        reported.split(',').any(|it| it == id).then(|| {
            format!("port {port}/{protocol} of the node {name} is in use by another program or container; stop that, or choose another port")
        })
    })
}

fn owner(service: &Service) -> String {
    format!("the Service {}", service.metadata.key())
}

fn conflict(service: &Service, taken: &BTreeMap<(&str, u16), String>) -> Option<String> {
    service.spec.ports.iter().find_map(|port| {
        let protocol = port.protocol.as_str();
        let port = port.port;
        let user = taken.get(&(protocol, port)).filter(|user| **user != owner(service))?;
        Some(format!("port {port}/{protocol} of the nodes is in use by {user}; choose another port"))
    })
}

fn addresses(
    service: &Service,
    nodes: &Snapshot<Node>,
    slices: &Snapshot<EndpointSlice>,
) -> Result<Vec<Ipv4Addr>, String> {
    let requested = &service.spec.load_balancer_ip;
    let is_floating = nodes.iter().flat_map(may_hold).any(|ip| ip.to_string() == *requested);
    if !requested.is_empty() && !is_floating {
        let found = nodes.iter().filter_map(Node::internal_ip).find(|ip| ip.to_string() == *requested);
        let message =
            || format!("loadBalancerIP {requested} is not the address of a node; remove it or use one");
        return found.map(|ip| vec![ip]).ok_or_else(message);
    }
    let is_usable = |node: &&Node| node.is_ready() && !node.metadata.labels.contains_key(EXCLUDED);
    let mut usable: Vec<&Node> = nodes.iter().filter(is_usable).collect();
    if service.spec.external_traffic_policy == "Local" {
        let key = service.metadata.key();
        let endpoints = slices.iter().filter(|slice| slice.service_key() == key).flat_map(|it| &it.endpoints);
        let hosts: Vec<&String> = endpoints.filter(|it| it.is_serving()).map(|it| &it.node_name).collect();
        let is_host = |node: &&Node| hosts.contains(&&node.metadata.name);
        // A Service without endpoints uses all usable nodes, because it needs addresses to keep its claim on its ports.
        if usable.iter().any(is_host) {
            usable.retain(is_host);
        }
    }
    Ok(usable.into_iter().filter_map(Node::internal_ip).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot;

    fn service(name: &str, port: u16) -> Value {
        json!({
            "metadata": {"name": name, "namespace": "n", "creationTimestamp": name},
            "spec": {"type": "LoadBalancer", "ports": [{"protocol": "TCP", "port": port}]},
        })
    }

    fn planned(services: &[Value]) -> Vec<String> {
        planned_with(services, "")
    }

    fn planned_with(services: &[Value], floating: &str) -> Vec<String> {
        let nodes = [(1, "True"), (2, "True"), (3, "Unknown")].map(|(number, ready)| {
            let addresses = json!([{"type": "InternalIP", "address": format!("192.0.2.{number}")}]);
            let status = json!({"addresses": addresses, "conditions": [{"type": "Ready", "status": ready}]});
            let blocked = format!("n/a/tcp/900{number},n/a/tcp/9000");
let annotations = json!({BLOCKED_PORTS: blocked, FLOATING_ADDRESSES: floating});
let metadata = json!({"name": format!("m{number}"), "annotations": annotations, "labels": {CONTROL_PLANE: ""}});
json!({"metadata": metadata, "status": status})
        });
        let metadata = json!({"namespace": "n", "labels": {"kubernetes.io/service-name": "a"}});
        let slice = json!({"metadata": metadata, "endpoints": [{"nodeName": "m2"}]});
        let describe = |write| match write {
            Write::Patch(path, patch) => {
                let ingress = patch["status"]["loadBalancer"]["ingress"].as_array().unwrap();
                let ips: Vec<&str> = ingress.iter().map(|it| it["ip"].as_str().unwrap()).collect();
                format!("{}={}", path.rsplit('/').nth(1).unwrap(), ips.join(","))
            }
            Write::Warn { message, .. } => message,
            other => panic!("{other:?}"),
        };
        plan(&snapshot(&nodes), &snapshot(services), &snapshot(&[slice])).into_iter().map(describe).collect()
    }

    #[test]
    fn a_port_stays_with_its_holder_or_else_goes_to_the_oldest() {
        let a = service("a", 80);
        let mut b = service("b", 80);
        let in_use =
            |by| format!("port 80/TCP of the nodes is in use by the Service n/{by}; choose another port");
        assert_eq!(planned(&[a.clone(), b.clone()]), ["a=192.0.2.1,192.0.2.2".to_owned(), in_use("a")]);
        b["status"] = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}, {"ip": "192.0.2.2"}]}});
        assert_eq!(planned(&[a, b]), [in_use("b")]);
        assert!(planned(&[service("git", 22)])[0].contains("in use by ssh"));
    }

    #[test]
    fn a_node_whose_port_is_taken_is_left_out() {
        let on_one = planned(&[service("a", 9001)]);
        assert!(on_one[0].starts_with("port 9001/TCP of the node m1 is in use"), "{on_one:?}");
        assert_eq!(on_one[1..], ["a=192.0.2.2"]);
        let mut on_all = service("a", 9000);
        on_all["status"] = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}});
        assert_eq!(planned(&[on_all])[2..], ["a="]);
    }

    #[test]
    fn a_floating_address_is_listed_if_every_ready_manager_serves() {
        let status =
            |service: &Value| planned_with(std::slice::from_ref(service), "192.0.2.50").pop().unwrap();
        let mut web = service("a", 80);
        assert_eq!(status(&web), "a=192.0.2.50,192.0.2.1,192.0.2.2");
        web["spec"]["loadBalancerIP"] = "192.0.2.50".into();
        assert_eq!(status(&web), "a=192.0.2.50,192.0.2.1,192.0.2.2");
        web["spec"]["externalTrafficPolicy"] = "Local".into();
        assert_eq!(status(&web), "a=192.0.2.2");
        assert!(planned_with(&[web], "192.0.2.50")[0].contains("needs the Service on every manager"));
        assert_eq!(status(&service("a", 9001)), "a=192.0.2.2");
    }

    #[test]
    fn class_policy_and_requested_address_are_respected() {
        let with = |field: &str, value: &str| {
            let mut service = service("a", 80);
            service["spec"][field] = value.into();
            planned(&[service])
        };
        assert!(with("loadBalancerClass", "example.com/other").is_empty());
        assert_eq!(with("externalTrafficPolicy", "Local"), ["a=192.0.2.2"]);
        assert_eq!(with("loadBalancerIP", "192.0.2.1"), ["a=192.0.2.1"]);
        assert!(with("loadBalancerIP", "192.0.2.9")[0].contains("not the address of a node"));
    }
}
