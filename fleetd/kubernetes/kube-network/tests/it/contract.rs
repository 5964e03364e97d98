//! Checks Kubernetes' guarantees for Services by sending traffic that every proxy must handle in the same way.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

use serde_json::{Value, json};
use test_kit::{contains, equal, eventually};

use crate::objects::{Service, endpoint};
use crate::rig::{Host, LIMIT, Rig, datagram};

/// Replaces all Services, and returns when every node has them.
type Publish<'a> = &'a dyn Fn(&[&Service]);

pub(crate) fn check(rig: &Rig, publish: &dyn Fn(&[Service])) {
    let round = Cell::new(100);
    let publish = |services: &[&Service]| {
        // Changes arrive in order, so append a marker Service. Once the marker answers, the earlier changes have been
        // applied.
        let number = round.replace(round.get() + 1);
        let last = Service::new(&format!("z{number}"), number, &[endpoint(&rig.pods[0], "a")]);
        let address = format!("10.96.0.{number}:80");
        publish(&services.iter().map(|it| (*it).clone()).chain([last]).collect::<Vec<_>>());
        for pod in &rig.pods[1..] {
            eventually("the new rules", LIMIT, || pod.answers(&address));
        }
    };
    for part in [cluster_ips, node_ports, local_policies, load_balancers, affinity, draining, udp_flows] {
        part(rig, &publish);
    }
}

/// Connects many times, and returns the names of the servers that answered.
fn servers(from: &Host, to: &str) -> Vec<String> {
    (0..60).map(|_| server(from.tcp(to))).collect::<BTreeSet<_>>().into_iter().collect()
}

#[track_caller]
fn server(answer: io::Result<String>) -> String {
    answer.unwrap().split(' ').next().unwrap().to_owned()
}

#[track_caller]
fn assert_refused(answer: io::Result<String>) {
    assert_eq!(answer.map_err(|error| error.kind()), Err(ErrorKind::ConnectionRefused));
}

fn cluster_ips(rig: &Rig, publish: Publish<'_>) {
    let [a1, a2, b1, c1] = &rig.pods;
    let a = &rig.nodes[0].host;
    let all = [endpoint(a1, "a"), endpoint(b1, "b"), endpoint(c1, "c")];
    let single = |index: usize| Service::new(&format!("one{index}"), index as u16 + 1, &all[index..=index]);
    let on_host = Service::new("host", 6, &[json!({"addresses": ["192.0.2.2"]})]);
    let spread = Service::new("all", 4, &all);
    let empty = Service::new("none", 5, &[]);
    publish(&[&single(0), &single(1), &single(2), &spread, &empty, &on_host]);

    for (to, name) in [("10.96.0.1:80", "a1"), ("10.96.0.2:80", "b1"), ("10.96.0.3:80", "c1")] {
        let kept = format!("{name} {}", a2.address);
        assert_eq!([a2.tcp(to).unwrap(), a2.udp(to).unwrap()], [kept.as_str(); 2]);
        // The clients include the endpoint itself.
        for from in [a1, b1, c1, a, &rig.nodes[2].host, &rig.container] {
            assert_eq!([server(from.tcp(to)), server(from.udp(to))], [name; 2], "from {}", from.name);
        }
    }
    assert_eq!(servers(a2, "10.96.0.4:80"), ["a1", "b1", "c1"]);
    for from in [a1, b1, c1, a, &rig.nodes[1].host] {
        assert_eq!(server(from.tcp("10.96.0.6:80")), "b", "from {}", from.name);
    }
    for from in [a1, a] {
        assert_refused(from.tcp("10.96.0.5:80"));
        assert_refused(from.tcp("10.96.0.1:81"));
    }
    assert_refused(b1.udp("10.96.0.5:80"));
}

fn node_ports(rig: &Rig, publish: Publish<'_>) {
    let [a1, a2, b1, c1] = &rig.pods;
    let a = &rig.nodes[0].host;
    let at = |name, number: u16, endpoints: &[Value]| {
        Service::new(name, number, endpoints).with_node_port(30000 + number, "Cluster")
    };
    let far = at("far", 3, &[endpoint(c1, "c")]).with("externalIPs", json!(["203.0.113.5"]));
    publish(&[
        &at("here", 1, &[endpoint(a1, "a")]),
        &at("near", 2, &[endpoint(b1, "b")]),
        &far,
        &at("none", 4, &[]),
    ]);

    for (port, name) in [(30001, "a1"), (30002, "b1"), (30003, "c1")] {
        for from in [&rig.outside, a, a1, a2, b1, c1, &rig.container] {
            let to = a.at(port);
            assert_eq!([server(from.tcp(&to)), server(from.udp(&to))], [name; 2], "from {}", from.name);
        }
        assert_eq!(server(rig.workstation.tcp(&format!("10.0.2.15:{port}"))), name);
    }
    assert_refused(rig.outside.tcp(&a.at(30004)));
    assert_refused(a.tcp("127.0.0.1:30001"));
    rig.outside.shell("ip route add 203.0.113.0/24 via 192.0.2.1");
    for from in [&rig.outside, a, b1] {
        assert_eq!(server(from.tcp("203.0.113.5:80")), "c1");
    }
}

fn local_policies(rig: &Rig, publish: Publish<'_>) {
    let [a1, a2, b1, c1] = &rig.pods;
    let [a, b, c] = [0, 1, 2].map(|index: usize| &rig.nodes[index].host);
    let endpoints = [endpoint(a1, "a"), endpoint(b1, "b")];
    let internal = Service::new("internal", 1, &endpoints).with("internalTrafficPolicy", json!("Local"));
    let external = Service::new("external", 2, &endpoints).with_node_port(30002, "Local");
    let external = external.with("type", json!("LoadBalancer")).with("healthCheckNodePort", json!(30100));
    publish(&[&internal, &external]);

    assert_eq!(servers(a2, "10.96.0.1:80"), ["a1"]);
    assert!(c1.is_ignored("10.96.0.1:80"));
    assert_eq!(servers(&rig.outside, &b.at(30002)), ["b1"]);
    assert_eq!(rig.outside.tcp(&a.at(30002)).unwrap(), "a1 192.0.2.7");
    assert_eq!(rig.workstation.tcp("10.0.2.15:30002").unwrap(), "a1 10.0.2.2");
    assert!(rig.outside.is_ignored(&c.at(30002)));
    for (from, to) in [(c1, c.at(30002)), (c, c.at(30002)), (c1, "10.96.0.2:80".into())] {
        assert_eq!(servers(from, &to), ["a1", "b1"], "from {}", from.name);
    }
    for (node, status) in [(a, "HTTP/1.1 200"), (c, "HTTP/1.1 503")] {
        let request = "GET /healthz HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n";
        let answer = || rig.outside.send(&node.at(30100), request).unwrap_or_default();
        eventually("the health check", LIMIT, || contains(&answer(), status));
    }
}

fn load_balancers(rig: &Rig, publish: Publish<'_>) {
    let balancer = |name, number: u16, range: &str| {
        let service = Service::new(name, number, &[endpoint(&rig.pods[2], "b")])
            .with_node_port(30000 + number, "Cluster");
        let mut service =
            service.with("type", json!("LoadBalancer")).with("loadBalancerSourceRanges", json!([range]));
        service.ingress = json!([{"ip": format!("203.0.113.{number}"), "ipMode": "VIP"}]);
        service
    };
    publish(&[&balancer("open", 1, "192.0.2.4/30"), &balancer("closed", 2, "192.0.2.8/30")]);
    assert_eq!(server(rig.outside.tcp("203.0.113.1:80")), "b1");
    assert!(rig.outside.is_ignored("203.0.113.2:80"));
    assert_eq!(server(rig.outside.tcp("192.0.2.1:30002")), "b1", "the ranges are not for node ports");
}

fn affinity(rig: &Rig, publish: Publish<'_>) {
    let [a1, a2, b1, c1] = &rig.pods;
    let all = [(a1, "a"), (b1, "b"), (c1, "c")];
    let mut service = Service::new("sticky", 1, &all.map(|(pod, node)| endpoint(pod, node)))
        .with("sessionAffinity", json!("ClientIP"))
        .with("sessionAffinityConfig", json!({"clientIP": {"timeoutSeconds": 600}}));
    publish(&[&service]);
    let first = servers(a2, "10.96.0.1:80");
    assert_eq!(first.len(), 1);
    // If a change of the endpoints reset the affinity, each round would move the client with a probability of three in
    // four.
    for _ in 0..2 {
        service.endpoints.push(endpoint(a2, "a"));
        publish(&[&service]);
        assert_eq!(servers(a2, "10.96.0.1:80"), first);
        service.endpoints.pop();
        publish(&[&service]);
    }
    service.endpoints.remove(all.iter().position(|(pod, _)| pod.name == first[0]).unwrap());
    publish(&[&service]);
    let second = servers(a2, "10.96.0.1:80");
    assert!(second.len() == 1 && second != first, "{second:?}");
}

fn draining(rig: &Rig, publish: Publish<'_>) {
    let [a1, a2, b1, c1] = &rig.pods;
    let mut leaving = endpoint(a1, "a");
    let mut unready = endpoint(c1, "c");
    leaving["conditions"] = json!({"ready": false, "serving": true, "terminating": true});
    unready["conditions"] = json!({"ready": false, "serving": false, "terminating": false});
    let endpoints = [leaving, unready, endpoint(b1, "b")];
    publish(&[&Service::new("some", 1, &endpoints), &Service::new("last", 2, &endpoints[..2])]);
    assert_eq!([servers(a2, "10.96.0.1:80"), servers(a2, "10.96.0.2:80")], [["b1"], ["a1"]]);
}

fn udp_flows(rig: &Rig, publish: Publish<'_>) {
    let [a1, a2, b1, _] = &rig.pods;
    publish(&[]);
    let clients = [(a2.socket(), "10.96.0.9:80"), (rig.outside.socket(), "192.0.2.1:30009")];
    // This flow begins before its Service.
    assert!(datagram(&clients[1].0, clients[1].1, 1).is_err());
    for (pod, node) in [(a1, "a"), (b1, "b")] {
        publish(&[&Service::new("moving", 9, &[endpoint(pod, node)]).with_node_port(30009, "Cluster")]);
        for (socket, to) in &clients {
            let answer = || datagram(socket, to, 1).unwrap_or_default().chars().take(2).collect::<String>();
            eventually("the flow to move", LIMIT, || equal!(answer(), pod.name));
        }
    }
}
