//! Tests which endpoints and frontends a Service gets. What the resulting rules do to packets is tested in `tests/it`.

use kube_client::objects::{Node, Object};
use serde_json::{Value, json};

use super::*;

pub(crate) fn settings() -> Settings {
    Settings {
        node_name: "a".into(),
        node_address: Ipv4Addr::new(192, 0, 2, 1),
        pods: "10.244.0.0/16".parse().unwrap(),
        services: "10.96.0.0/16".parse().unwrap(),
        dns_port: 10053,
        cni: false,
        always_tunnel: false,
    }
}

pub(crate) fn node(name: &str, address: &str, range: &str) -> Node {
    let status = json!({"addresses": [{"type": "InternalIP", "address": address}]});
    let metadata = json!({"name": name, "labels": {ZONE: "east"}});
    Node::decode(json!({"metadata": metadata, "spec": {"podCIDR": range}, "status": status})).unwrap()
}

fn service(name: &str, number: u8, port: u16) -> Value {
    let ports = json!([{"name": "web", "protocol": "TCP", "port": port}]);
    let spec = json!({"clusterIP": format!("10.96.0.{number}"), "ports": ports});
    json!({"metadata": {"namespace": "n", "name": name}, "spec": spec})
}

/// Computes the proxy and its problems. `endpoints` belong to the Service `web`, and a program listens on port 22.
fn proxied(services: &[Value], endpoints: &[Value]) -> (Proxy, Vec<String>) {
    let slice = json!({
        "metadata": {"namespace": "n", "name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4",
        "ports": [{"name": "other", "protocol": "TCP", "port": 1}, {"name": "web", "protocol": "TCP", "port": 22}],
        "endpoints": endpoints,
    });
    let objects = Objects {
        nodes: [node("a", "192.0.2.1", "10.244.0.0/24")].into_iter().collect(),
        services: services.iter().map(|it| Service::decode(it.clone()).unwrap()).collect(),
        slices: [EndpointSlice::decode(slice).unwrap()].into_iter().collect(),
    };
    let mut problems = BTreeSet::new();
    let listener = |_, port| (port == 22).then(|| SocketAddrV4::new(settings().node_address, port));
    let proxy = proxy(&settings(), &objects, &listener, &mut problems);
    (proxy, problems.into_iter().collect())
}

fn endpoint(number: u8, node: &str, ready: bool, terminating: bool) -> Value {
    let conditions = json!({"ready": ready && !terminating, "serving": ready, "terminating": terminating});
    json!({"addresses": [format!("10.244.0.{number}")], "nodeName": node, "conditions": conditions})
}

/// Returns the endpoints that are chosen under the traffic policies `Cluster` and `Local`. Each endpoint is represented
/// by the last byte of its address.
fn chosen(endpoints: &[Value]) -> [Vec<u8>; 2] {
    let port = proxied(&[service("web", 1, 80)], endpoints).0.ports.remove(0);
    assert!(port.cluster.iter().all(|target| target.address.port() == 22), "the port of the same name");
    [port.cluster, port.local].map(|targets| targets.iter().map(|it| it.address.ip().octets()[3]).collect())
}

#[test]
fn terminating_endpoints_are_the_last_resort_of_each_policy() {
    let unready = endpoint(2, "a", false, false);
    let draining = endpoint(3, "a", true, true);
    let dying = endpoint(4, "a", false, true);
    let remote = endpoint(5, "b", true, false);
    assert_eq!(chosen(&[unready.clone(), draining.clone(), dying.clone(), remote]), [[5], [3]]);
    assert_eq!(chosen(&[unready.clone(), draining, dying.clone()]), [[3], [3]]);
    assert!(chosen(&[unready, dying]).iter().all(Vec::is_empty));
}

#[test]
fn hints_count_only_when_they_are_complete_and_name_this_place() {
    let hinted = |number, hints: Value| {
        let mut endpoint = endpoint(number, "b", true, false);
        endpoint["hints"] = hints;
        endpoint
    };
    let zone = |number, zone: &str| hinted(number, json!({"forZones": [{"name": zone}]}));
    assert_eq!(chosen(&[zone(2, "east"), zone(3, "west")])[0], [2]);
    assert_eq!(chosen(&[zone(2, "north"), zone(3, "west")])[0], [2, 3]);
    assert_eq!(chosen(&[zone(2, "east"), hinted(3, json!({}))])[0], [2, 3]);
    let both = |number, node: &str| {
        hinted(number, json!({"forZones": [{"name": "east"}], "forNodes": [{"name": node}]}))
    };
    assert_eq!(chosen(&[both(2, "b"), both(3, "a")])[0], [3]);
}

#[test]
fn a_service_takes_no_port_from_a_program_or_from_a_cluster_ip() {
    let mut balancer = service("web", 1, 22);
    balancer["spec"]["type"] = "LoadBalancer".into();
    assert_eq!(
        proxied(std::slice::from_ref(&balancer), &[]).0.blocked,
        ["n/web/tcp/22"],
        "also while pending"
    );
    balancer["status"] = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}});
    let (proxy, problems) = proxied(std::slice::from_ref(&balancer), &[]);
    assert_eq!(proxy.ports[0].frontends.len(), 1);
    assert_eq!(problems, ["Service n/web/tcp/22: another program of this node listens on the port"]);
    let in_host_network = json!({"addresses": ["192.0.2.1"], "nodeName": "a"});
    let (proxy, _) = proxied(&[balancer], &[in_host_network]);
    assert_eq!((proxy.ports[0].frontends.len(), proxy.blocked.len()), (3, 0));

    let mut thief = service("a-thief", 2, 80);
    thief["spec"]["externalIPs"] = json!(["10.96.0.1"]);
    let (proxy, problems) = proxied(&[thief, service("web", 1, 80)], &[]);
    assert!(proxy.ports.iter().all(|port| matches!(port.frontends[..], [(_, Kind::ClusterIp)])));
    assert_eq!(problems.len(), 1);
}

#[test]
fn what_is_not_ours_is_left_out() {
    let [mut headless, mut foreign, mut sctp] = ["a", "b", "c"].map(|name| service(name, 1, 80));
    headless["spec"]["clusterIP"] = "None".into();
    foreign["metadata"]["labels"] = json!({OTHER_PROXY: "other"});
    sctp["spec"]["ports"][0]["protocol"] = "SCTP".into();
    let (proxy, problems) = proxied(&[headless, foreign, sctp], &[]);
    assert!(proxy.ports.is_empty());
    assert_eq!(problems, ["Service n/c, port 80: SCTP is not supported"]);
}

#[test]
fn source_ranges_of_another_family_admit_nobody() {
    let mut web = service("web", 1, 80);
    assert_eq!(proxied(std::slice::from_ref(&web), &[]).0.ports[0].sources, None);
    web["spec"]["loadBalancerSourceRanges"] = json!(["fd00::/8"]);
    assert_eq!(proxied(&[web], &[]).0.ports[0].sources, Some(Vec::new()));
}
