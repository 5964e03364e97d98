//! Maintains the endpoints of the `kube-dns` Service. They point to kubed on every node, unless the user gives the
//! Service a selector.

use std::collections::BTreeSet;

use kube_client::Snapshot;
use kube_client::objects::{EndpointSlice, Node, Service};
use serde_json::{Value, json};

use crate::writes::Write;

pub(crate) const SERVICE: &str = "kube-system/kube-dns";
pub(crate) const PORTS: [(&str, &str); 2] = [("dns", "UDP"), ("dns-tcp", "TCP")];
const SLICE: &str = "kube-dns-nodes";

/// Plans the endpoints of `kube-dns`. A node is listed even if it is not ready, because its pods have no other name
/// server. This does not harm pods elsewhere, because each node receives queries only from its own pods.
pub(crate) fn plan(
    nodes: &Snapshot<Node>,
    services: &Snapshot<Service>,
    slices: &Snapshot<EndpointSlice>,
) -> Option<Write> {
    let path = format!("/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices/{SLICE}");
    let current = slices.get(&format!("kube-system/{SLICE}"));
    if services.get(SERVICE).is_none_or(|service| !service.spec.selector.is_empty()) {
        return current.map(|_| Write::Delete(path));
    }
    let desired: BTreeSet<_> =
        nodes.iter().filter_map(|it| Some((&it.metadata.name, it.internal_ip()?))).collect();
    let listed = current.iter().flat_map(|slice| &slice.endpoints);
    if desired == listed.filter_map(|it| Some((&it.node_name, it.ip()?))).collect::<BTreeSet<_>>() {
        return None;
    }
    let endpoints: Vec<Value> = (desired.iter())
        .map(|(name, ip)| json!({"addresses": [ip.to_string()], "nodeName": name, "conditions": {"ready": true}}))
        .collect();
    let labels =
        json!({"kubernetes.io/service-name": "kube-dns", "endpointslice.kubernetes.io/managed-by": "kubed"});
    let ports =
        PORTS.map(|(name, protocol)| json!({"name": name, "protocol": protocol, "port": kube_dns::PORT}));
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": {"name": SLICE, "labels": labels},
        "addressType": "IPv4", "endpoints": endpoints, "ports": ports,
    });
    Some(Write::Apply(path, slice))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot;

    #[test]
    fn the_nodes_are_listed_once_and_give_way_to_a_selector() {
        let addresses = json!([{"type": "InternalIP", "address": "192.0.2.1"}]);
        let nodes = snapshot(&[json!({"metadata": {"name": "a"}, "status": {"addresses": addresses}})]);
        let service = |spec: Value| {
            snapshot(&[json!({"metadata": {"name": "kube-dns", "namespace": "kube-system"}, "spec": spec})])
        };
        let Some(Write::Apply(_, mut slice)) = plan(&nodes, &service(json!({})), &snapshot(&[])) else {
            panic!()
        };
        slice["metadata"]["namespace"] = "kube-system".into();
        let slices = snapshot(&[slice]);
        assert_eq!(plan(&nodes, &service(json!({})), &slices), None);
        let coredns = service(json!({"selector": {"k8s-app": "kube-dns"}}));
        assert!(matches!(plan(&nodes, &coredns, &slices), Some(Write::Delete(_))));
    }
}
