//! Tests turning encryption on and off. While it is on, the network between the nodes forwards only WireGuard.

use serde_json::json;
use test_kit::{equal, eventually};

use super::api_server::ApiServer;
use super::objects::{Service, endpoint};
use super::rig::{self, Host, LIMIT, Rig};

pub(super) fn run() {
    let mut rig = Rig::new().expect("a privileged container");
    let server = ApiServer::default();
    server.replace("Node", rig.nodes.iter().map(rig::Node::object).collect());
    rig.publish(&[Service::new("web", 1, &[endpoint(&rig.pods[3], "c")]).with_node_port(30001, "Cluster")]);
    rig.start_agents(&server, false);
    all_are_connected(&rig, "in the clear");
    filter_between_nodes(":FORWARD DROP [0:0]\n-A FORWARD -p udp --dport 4792 -j ACCEPT");
    assert!(rig.pods[2..].iter().all(|pod| rig.pods[0].tcp(&pod.at(8080)).is_err()), "plain packets pass");

    rig.stop();
    rig.start_agents(&server, true);
    all_are_connected(&rig, "encrypted");
    let new = rig.add_pod("new");
    assert!(new.shell("ip link show eth0").contains("mtu 1440"));
    rig::datagram(&new.socket(), &rig.pods[3].at(8080), 1440 - 28).unwrap();

    let keys = || -> Vec<_> {
        let nodes = server.objects("Node");
        nodes.iter().map(|it| it["metadata"]["annotations"]["rmachine.io/wireguard-key"].clone()).collect()
    };
    let before = keys();
    rig.stop();
    all_are_connected(&rig, "without kubed");
    // As after a reboot of node b.
    rig.nodes[1].host.shell("ip link delete kube-wg");
    rig.start_agents(&server, true);
    all_are_connected(&rig, "with a new key");
    assert!(keys().iter().zip(&before).map(|(now, then)| now == then).eq([true, false, true]));
    a_policy_applies(&rig, &server);

    filter_between_nodes(":FORWARD ACCEPT [0:0]");
    rig.stop();
    rig.start_agents(&server, false);
    eventually("the devices to go", LIMIT, || {
        rig.nodes.iter().all(|it| !it.host.shell("ip link").contains("kube-wg"))
    });
    all_are_connected(&rig, "in the clear again");
}

fn all_are_connected(rig: &Rig, stage: &str) {
    let [a1, a2, b1, c1] = &rig.pods;
    let a = &rig.nodes[0].host;
    let expect = |from: &Host, to: &str, answer: String| {
        let what = format!("{} to reach {to} {stage}", from.name);
        eventually(&what, LIMIT, || equal!(from.tcp(to).unwrap_or_default(), answer));
    };
    for (from, to) in [(a1, a2), (a1, b1), (b1, a1), (a1, c1), (c1, b1)] {
        expect(from, &to.at(8080), format!("{} {}", to.name, from.address));
    }
    expect(b1, "10.96.0.1:80", format!("c1 {}", b1.address));
    for (from, to) in [
        (a, c1.at(8080).as_str()),
        (a, "10.96.0.1:80"),
        (&rig.container, "10.96.0.1:80"),
        (&rig.workstation, "10.0.2.15:30001"),
    ] {
        expect(from, to, "c1 10.244.0.0".into());
    }
}

/// Applies a policy with every kind of condition, to show that the image has the necessary modules.
fn a_policy_applies(rig: &Rig, server: &ApiServer) {
    let [a1, a2, b1, c1] = &rig.pods;
    let pod = |host: &Host| {
        let metadata =
            json!({"namespace": "n", "name": host.name, "uid": host.name, "labels": {"app": host.name}});
        json!({"metadata": metadata, "status": {"podIP": host.address}})
    };
    let from =
        json!([{"podSelector": {"matchLabels": {"app": "b1"}}}, {"ipBlock": {"cidr": "203.0.113.0/24"}}]);
    let ingress = json!([{"from": from, "ports": [{"port": 8000, "endPort": 9000}]}]);
    let spec = json!({"podSelector": {"matchLabels": {"app": "a1"}}, "policyTypes": ["Ingress"], "ingress": ingress});
    server.replace("Pod", rig.pods.iter().map(pod).collect());
    server.replace("NetworkPolicy", vec![json!({"metadata": {"namespace": "n", "name": "p"}, "spec": spec})]);
    eventually("the policy", LIMIT, || {
        equal!([a2, c1, b1].map(|it| it.tcp(&a1.at(8080)).is_ok()), [false, false, true])
    });
    server.replace("NetworkPolicy", Vec::new());
}

/// Applies iptables `rules` to the traffic between the nodes. The rules are loaded in this thread's network namespace,
/// which acts as the nodes' switch and router.
fn filter_between_nodes(rules: &str) {
    let rules = iptables_rules::parse(&format!("*filter\n{rules}\nCOMMIT\n"), false, &|name| name.to_owned());
    engine_net::dual_stack::load_host_firewall(&rules.unwrap()).unwrap();
}
