//! Tests NetworkPolicy with real packets.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, UdpSocket};
use std::thread::{scope, sleep};

use serde_json::{Value, json};
use test_kit::{equal, eventually};

use crate::api_server::ApiServer;
use crate::model::{Connection, PORTS, World};
use crate::objects::{Service, endpoint};
use crate::rig::{Host, LIMIT, Rig, SILENCE};

#[test]
fn packets_pass_as_the_model_says_directly_and_through_services() {
    let Some(mut rig) = Rig::new() else { return };
    let server = ApiServer::default();
    rig.start_agents(&server, false);
    let hosts: Vec<&Host> = rig.pods.iter().chain([&rig.outside]).collect();
    let mut services = Vec::new();
    let mut probes = Vec::new();
    for (number, to) in (1..).zip(&hosts) {
        PORTS[1..].iter().for_each(|port| to.serve(Ipv4Addr::UNSPECIFIED, *port));
        services.push(Service::new(to.name, number, &[endpoint(to, &to.name[..1])]));
        for (from, protocol) in rig.pods.iter().flat_map(|from| [(from, "TCP"), (from, "UDP")]) {
            let connection = |port| Connection { from: from.address, to: to.address, protocol, port };
            probes.extend(PORTS.map(|port| (from, to.at(port), connection(port))));
            probes.push((from, format!("10.96.0.{number}:80"), connection(8080)));
        }
    }
    services[0] = services[0].clone().with_node_port(30001, "Local");
    let inbound = Connection { from: rig.outside.address, to: hosts[0].address, protocol: "TCP", port: 8080 };
    probes.push((&rig.outside, rig.nodes[0].host.at(30001), inbound));
    rig.publish(&services);

    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let first = number("POLICY_SEED", 2);
    let addresses = rig.pods.each_ref().map(|pod| pod.address);
    let seeds = first..first + number("POLICY_SEEDS", 4);
    let worlds = seeds
        .map(|seed| (format!("POLICY_SEED={seed}"), World::random(seed, &addresses, rig.outside.address)));
    // Each flow has a port of its own, or it could count as established.
    let mut ports = 10_000..;
    let mut denied = 0;
    for (name, world) in worlds.chain([("no policies".into(), World::default())]) {
        server.replace("Namespace", world.namespaces.clone());
        server.replace("Pod", world.pods.clone());
        server.replace("NetworkPolicy", world.policies.clone());
        denied += probes.iter().filter(|(_, _, connection)| !world.allows(*connection)).count();
        eventually(&name, LIMIT, || {
            let wrong: Vec<String> = scope(|scope| {
                let mut running = Vec::new();
                for ((from, to, connection), port) in probes.iter().zip(&mut ports) {
                    let expected = world.allows(*connection);
                    running.push(scope.spawn(move || {
                        let passed = match connection.protocol {
                            "TCP" => from.answers(to),
                            _ => gets_reply(from, port, to),
                        };
                        (passed != expected).then(|| format!("{connection:?} at {to} passed: {passed}"))
                    }));
                }
                running.into_iter().filter_map(|probe| probe.join().unwrap()).collect()
            });
            equal!(wrong.join("\n"), "")
        });
    }
    assert!(denied > 0, "these seeds isolate no pod");
}

#[test]
fn under_policies_a_pod_sends_only_from_its_own_address() {
    let Some(mut rig) = Rig::new() else { return };
    let server = ApiServer::default();
    rig.start_agents(&server, false);
    let forger = rig.add_pod("forger");
    let inbox = rig.pods[0].within(|| UdpSocket::bind("0.0.0.0:9000")).unwrap();
    inbox.set_read_timeout(Some(SILENCE)).unwrap();
    forger.shell("ip addr add 10.244.0.200/32 dev eth0");
    let arrives_from = |address: Ipv4Addr| {
        let socket = forger.within(|| UdpSocket::bind((address, 0))).unwrap();
        socket.send_to(b"x", rig.pods[0].at(9000)).unwrap();
        inbox.recv_from(&mut [0]).is_ok_and(|(_, from)| from.ip() == address)
    };
    let forged = Ipv4Addr::new(10, 244, 0, 200);
    eventually("the forged packet arrives", LIMIT, || arrives_from(forged));
    // The policy is in another namespace, so only the filter of addresses can drop a packet.
    let mut policy = deny_all("absent");
    policy["metadata"]["namespace"] = "other".into();
    server.replace("NetworkPolicy", vec![policy]);
    eventually("the filter", LIMIT, || !arrives_from(forged));
    forger.shell("ip neigh flush dev eth0");
    eventually("the pod's own packet arrives", LIMIT, || arrives_from(forger.address));
}

#[test]
fn an_isolated_pod_stays_closed_through_restarts_and_answers_only_its_node() {
    let Some(mut rig) = Rig::new() else { return };
    if !test_kit::has("nft") {
        return;
    }
    let server = ApiServer::default();
    rig.start_agents(&server, false);
    // The API has no address for this pod, so each agent process must find the address in the engine's files.
    let closed = rig.add_pod("closed");
    let inbox = closed.within(|| UdpSocket::bind("0.0.0.0:9000")).unwrap();
    inbox.set_read_timeout(Some(SILENCE)).unwrap();
    let sender = rig.pods[0].socket();
    sender.set_broadcast(true).unwrap();
    let targets = [closed.at(9000), "10.244.0.255:9000".into(), "224.0.0.1:9000".into()];
    for target in &targets {
        sender.send_to(b"x", target).unwrap();
        inbox.recv(&mut [0]).unwrap();
    }
    server.replace("Pod", vec![pod("closed")]);
    server.replace("NetworkPolicy", vec![deny_all("closed")]);
    eventually("the policy", LIMIT, || rig.pods[0].is_ignored(&closed.at(8080)));

    scope(|scope| {
        let restarts = scope.spawn(|| {
            rig.stop();
            server.forbid("Pod", true);
            rig.start_agents(&server, false);
            assert!(closed.is_ignored(&rig.nodes[0].host.at(8080)));
            server.forbid("Pod", false);
            server.replace("Pod", vec![pod("closed"), pod("next")]);
            // This pod is admitted only when the new process has written its rules.
            rig.add_pod("next");
        });
        while !restarts.is_finished() {
            targets.iter().for_each(|target| assert!(sender.send_to(b"x", target).is_ok()));
            sleep(SILENCE / 1000);
        }
    });
    assert_eq!(inbox.recv(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
    let node = &rig.nodes[0].host;
    node.tcp(&closed.at(8080)).unwrap();
    node.shell("nft delete table ip kube-policy");
    eventually("the rules to return", LIMIT, || rig.pods[2].is_ignored(&closed.at(8080)));
}

#[test]
fn a_pod_is_not_connected_while_a_watch_lags() {
    let Some(mut rig) = Rig::new() else { return };
    rig.nodes.truncate(1);
    let server = ApiServer::default();
    // Simulate managers of an older release, which grant no access to network policies.
    server.forbid("NetworkPolicy", true);
    rig.start_agents(&server, false);
    rig.pods[0].tcp(&rig.add_pod("early").at(8080)).unwrap();
    server.forbid("NetworkPolicy", false);

    for (kind, name) in [("NetworkPolicy", "first"), ("Pod", "second")] {
        let mut stalled = Vec::new();
        eventually("the watch", LIMIT, || {
            stalled.extend(server.stall(kind));
            !stalled.is_empty()
        });
        server.replace("NetworkPolicy", vec![deny_all(name)]);
        server.replace("Pod", vec![pod(name)]);
        let new = scope(|scope| {
            let attaching = scope.spawn(|| rig.add_pod(name));
            sleep(SILENCE);
            assert!(!attaching.is_finished(), "connected without its {kind}");
            drop(stalled);
            attaching.join().unwrap()
        });
        assert!(rig.pods[0].is_ignored(&new.at(8080)) && new.is_ignored(&rig.outside.at(8080)));
        rig.nodes[0].host.tcp(&new.at(8080)).unwrap();
    }
}

/// No node gets a WireGuard key in this test, so the result does not depend on whether the kernel has WireGuard.
#[test]
fn a_node_that_must_encrypt_neither_sends_nor_accepts_plain_packets() {
    let Some(mut rig) = Rig::new() else { return };
    rig.start("10.96.0.0/16");
    rig.stop();
    rig.start_agents(&ApiServer::default(), true);
    let [a1, a2, b1, c1] = &rig.pods;
    for node in &rig.nodes {
        eventually("the plain routes to go", LIMIT, || {
            !node.host.shell("ip route show proto 244").contains("via")
        });
    }
    assert!(a1.answers(&a2.at(8080)) && a1.answers(&rig.outside.at(8080)));
    assert!(!a1.answers(&b1.at(8080)) && !a1.answers(&c1.at(8080)));

    // Send unencrypted packets, like a node that has missed the switch to encryption.
    rig.nodes[1].host.shell("ip route add 10.244.0.0/24 via 192.0.2.1");
    let inbox = a1.within(|| UdpSocket::bind("0.0.0.0:9000")).unwrap();
    inbox.set_read_timeout(Some(SILENCE)).unwrap();
    for from in [b1, &rig.nodes[1].host] {
        from.socket().send_to(b"x", a1.at(9000)).unwrap();
    }
    assert_eq!(inbox.recv(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
}

fn gets_reply(from: &Host, port: u16, to: &str) -> bool {
    let socket = from.within(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))).unwrap();
    socket.set_read_timeout(Some(SILENCE)).unwrap();
    socket.send_to(b"x", to).and_then(|_| socket.recv(&mut [0])).is_ok()
}

fn pod(name: &str) -> Value {
    json!({"metadata": {"namespace": "default", "name": name, "uid": name, "labels": {"app": name}}})
}

fn deny_all(app: &str) -> Value {
    let spec = json!({"podSelector": {"matchLabels": {"app": app}}, "policyTypes": ["Ingress", "Egress"]});
    json!({"metadata": {"namespace": "default", "name": "deny"}, "spec": spec})
}
