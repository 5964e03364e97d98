//! Sends real packets between three nodes in network namespaces. The checks in [`contract`] run against both our proxy
//! and kube-proxy.
//!
//! Needs root. Each test moves its thread into new network and mount namespaces.

mod api_server;
mod contract;
#[path = "../../../kube-policy/tests/it/model.rs"]
mod model;
mod objects;
mod policies;
mod rig;

use std::io::ErrorKind;
use std::process::Command;

use engine_net::dual_stack::load_host_firewall;
use serde_json::json;
use test_kit::{Daemon, equal, eventually};

use objects::{Service, endpoint};
use rig::{LIMIT, Rig};

#[test]
fn services_work_behind_closed_host_firewalls() {
    let Some(mut rig) = Rig::new() else { return };
    let closed =
        iptables_rules::parse("*filter\n:FORWARD DROP [0:0]\nCOMMIT\n", false, &|name| name.to_owned());
    let closed = closed.unwrap();
    for node in &rig.nodes {
        node.host.within(|| load_host_firewall(&closed).unwrap());
    }
    rig.start("10.96.0.0/16");
    contract::check(&rig, &|services| rig.publish(services));
}

#[test]
fn kube_proxy_passes_the_same_checks() {
    let Some(mut rig) = Rig::new() else { return };
    if !test_kit::has("kube-proxy") || !test_kit::has("nft") {
        return;
    }
    // Our implementation only provides the routes here, and is given no Services.
    rig.start("10.97.0.0/16");
    let server = api_server::ApiServer::default();
    server.replace("Node", rig.nodes.iter().map(rig::Node::object).collect());
    let start = |node: &rig::Node| {
        let mut command = Command::new("kube-proxy");
        command.args([
            "--proxy-mode=nftables",
            "--cluster-cidr=10.244.0.0/16",
            "--nodeport-addresses=0.0.0.0/0",
        ]);
        // These two settings are not per namespace.
        command.args(["--conntrack-max-per-core=0", "--oom-score-adj=0"]);
        command.arg(format!("--hostname-override={}", node.name));
        node.host
            .within(|| Daemon::spawn(command.arg(format!("--master=http://{}", server.listen()))).unwrap())
    };
    let _proxies: Vec<Daemon> = rig.nodes.iter().map(start).collect();
    contract::check(&rig, &|services| {
        server.replace("Service", services.iter().map(Service::object).collect());
        server.replace("EndpointSlice", services.iter().map(Service::slice).collect());
    });
}

#[test]
fn pods_reach_each_other_with_their_own_addresses_and_strangers_do_not() {
    let Some(mut rig) = Rig::new() else { return };
    rig.start("10.96.0.0/16");
    let [a1, a2, b1, c1] = &rig.pods;
    for (from, to) in [(a1, a2), (a1, b1), (b1, a1), (a1, c1), (c1, b1)] {
        assert_eq!(from.tcp(&to.at(8080)).unwrap(), format!("{} {}", to.name, from.address));
    }
    for node in &rig.nodes {
        rig.pods.iter().for_each(|pod| drop(node.host.tcp(&pod.at(8080)).unwrap()));
    }
    assert_eq!(a1.tcp(&rig.outside.at(8080)).unwrap(), "outside 192.0.2.1");
    // The largest packet of a pod passes the tunnel whole.
    assert!(a1.shell("ip link show eth0").contains("mtu 1450"));
    assert_eq!(rig::datagram(&c1.socket(), &a1.at(8080), 1450 - 28).unwrap(), format!("a1 {}", c1.address));
    assert_eq!(a1.tcp("10.244.99.2:80").unwrap_err().kind(), ErrorKind::HostUnreachable);

    rig.publish(&[Service::new("web", 1, &[endpoint(a1, "a")])]);
    eventually("the Service", LIMIT, || b1.answers("10.96.0.1:80"));
    rig.outside.shell("ip route add 10.0.0.0/8 via 192.0.2.1");
    assert!(rig.outside.is_ignored(&a1.at(8080)) && rig.outside.is_ignored("10.96.0.1:80"));

    // Send a tunnel frame that claims to be node c's from a host and a pod, neither of which is a node.
    let received = || rig.nodes[0].host.shell("grep kube-vxlan /proc/net/dev");
    let frame =
        [&[8, 0, 0, 0, 0, 0, 244, 0][..], &[2, 0x42, 10, 244, 0, 0], &[2, 0x42, 10, 244, 2, 0], &[0x88; 50]];
    let packets = || received().split_whitespace().nth(2).unwrap().parse::<u32>().unwrap();
    // Acknowledgements of earlier connections may still arrive, so each sender sends many.
    let accepted = |sender: &rig::Host| {
        let before = packets();
        let socket = sender.socket();
        (0..100).for_each(|_| drop(socket.send_to(&frame.concat(), "192.0.2.1:4789")));
        packets() >= before + 50
    };
    assert_eq!([&rig.outside, a1, b1, &rig.nodes[2].host].map(accepted), [false, false, false, true]);
}

#[test]
fn rules_outlive_the_process_and_return_after_a_flush() {
    let Some(mut rig) = Rig::new() else { return };
    if !test_kit::has("nft") {
        return;
    }
    rig.start("10.96.0.0/16");
    rig.publish(&[Service::new("web", 1, &[endpoint(&rig.pods[3], "c")])]);
    let works = |rig: &Rig| rig.pods[0].answers("10.96.0.1:80");
    eventually("the Service", LIMIT, || works(&rig));
    rig.nodes[0].host.shell(
        "nft delete table ip kube-services; ip link delete kube-vxlan; nft delete table ip kube-nodes",
    );
    eventually("the Service again", LIMIT, || works(&rig));

    rig.stop();
    assert!(works(&rig));
    // The next process finds that node c is gone.
    rig.nodes.pop();
    rig.start("10.96.0.0/16");
    let has_tunnel = || rig.nodes[0].host.shell("ip link; ip route").contains("kube-vxlan");
    eventually("the tunnel to go", LIMIT, || !has_tunnel());
    assert!(!rig.nodes[0].host.shell("ip route").contains("10.244.2.0"));

    rig.stop();
    let empty = tempfile::tempdir().unwrap();
    let b = &rig.nodes[1].host;
    (0..2).for_each(|_| b.within(|| kube_network::remove(empty.path())).unwrap());
    assert_eq!(b.shell("nft list tables; ip route show proto 244; ip link show type bridge"), "");
}

#[test]
fn load_balancers_open_on_the_nodes_and_dns_only_through_its_service() {
    let Some(mut rig) = Rig::new() else { return };
    rig.start("10.96.0.0/16");
    let a = &rig.nodes[0].host;
    let a1 = &rig.pods[0];
    let balancer = |name, number, port: u16| {
        let mut service = Service::new(name, number, &[endpoint(a1, "a")]);
        service.spec["type"] = "LoadBalancer".into();
        service.spec["ports"][0]["port"] = port.into();
        service.ingress = json!([{"ip": "192.0.2.1"}]);
        service
    };
    a.serve(a.address, 10053);
    let mut dns = Service::new("dns", 10, &[endpoint(a, "a")]);
    dns.target_port = 10053;
    // A program of the node listens on 8080.
    rig.publish(&[balancer("web", 1, 80), balancer("late", 2, 8080), dns]);
    let answer = |from: &rig::Host, to: &str| from.tcp(to).unwrap_or_default();
    eventually("the port", LIMIT, || equal!(answer(&rig.outside, "192.0.2.1:80"), "a1 192.0.2.7"));
    assert_eq!(answer(&rig.workstation, "10.0.2.15:80"), "a1 10.0.2.2");
    eventually("the port of another node", LIMIT, || {
        equal!(answer(&rig.outside, "192.0.2.2:80"), "a1 192.0.2.2")
    });
    assert_eq!(answer(&rig.outside, "192.0.2.1:8080"), "a 192.0.2.7");
    assert_eq!(a.tcp("127.0.0.1:80").unwrap_err().kind(), ErrorKind::ConnectionRefused);

    assert_eq!(a1.udp("10.96.0.10:80").unwrap(), format!("a {}", a1.address));
    assert_eq!(answer(a, "10.96.0.10:80"), "a 192.0.2.1");
    assert!(rig.outside.is_ignored("192.0.2.1:10053"));
}

#[test]
fn thousands_of_services_are_applied_and_removed() {
    let Some(mut rig) = Rig::new() else { return };
    rig.nodes.truncate(1);
    rig.start("10.96.0.0/16");
    let [a1, a2, ..] = &rig.pods;
    let service =
        |number| Service::new(&format!("s{number}"), number, &[endpoint(a1, "a"), endpoint(a2, "a")]);
    rig.publish(&(1..=2000).map(service).collect::<Vec<_>>());
    eventually("the last Service", LIMIT, || a1.answers("10.96.7.208:80"));
    rig.publish(&[service(1)]);
    eventually("its removal", LIMIT, || a1.is_ignored("10.96.7.208:80"));
    a1.tcp("10.96.0.1:80").unwrap();
}
