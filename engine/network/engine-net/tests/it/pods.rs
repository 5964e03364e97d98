//! Tests pods on one node with the built-in bridge and with Debian's CNI plugins. kube-network has the multi-node
//! tests.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use engine_net::dual_stack::Netns;
use engine_net::dual_stack::model::Protocol;
use engine_net::dual_stack::pods::{CniDirectories, HostPort, Pod, PodError, PodNetwork, Settings};
use serde_json::json;

use crate::rig::{self, HOST, Host, Rig, WORLD, rig};

fn open(rig: &Rig) -> PodNetwork {
    PodNetwork::open(&rig.dir.path().join("pods"), rig.dir.path()).unwrap()
}

fn configure(rig: &Rig, cni: Option<CniDirectories>) {
    Settings::new("10.244.0.0/16".parse().unwrap(), 1450, cni).write(rig.dir.path()).unwrap();
}

/// Attaches a pod that serves port 80, and publishes that port on `host_ports`.
fn attach(rig: &Rig, network: &PodNetwork, id: &str, host_ports: &[u16]) -> Result<Host, PodError> {
    let ports: Vec<_> = host_ports.iter().map(|number| port("", *number)).collect();
    attach_with(rig, network, id, &ports)
}

fn port(host_ip: &str, host_port: u16) -> HostPort {
    HostPort { protocol: Protocol::Tcp, host_ip: host_ip.parse().ok(), host_port, container_port: 80 }
}

fn attach_with(rig: &Rig, network: &PodNetwork, id: &str, ports: &[HostPort]) -> Result<Host, PodError> {
    let namespace = Arc::new(Netns::create(&rig.dir.path().join(id)).unwrap());
    let pod = Pod { id, name: id, namespace: "default", uid: id, annotations: &BTreeMap::new(), ports };
    let [IpAddr::V4(address)] = network.attach(&pod, &namespace)?[..] else { panic!("one address of IPv4") };
    let host = Host { namespace, address, address6: None };
    host.serve(80);
    Ok(host)
}

fn message<T>(result: Result<T, PodError>) -> String {
    engine_types::error::chain(&result.err().expect("an error"))
}

#[test]
fn without_a_cluster_pods_have_a_default_range_and_only_host_ports_are_open() {
    let Some(rig) = rig() else { return };
    let network = open(&rig);
    let interfaces = rig::interfaces();
    network.check().unwrap();
    assert_eq!(rig::interfaces(), interfaces, "no bridge before the first pod");
    let web = attach(&rig, &network, "web", &[8080]).unwrap();
    let other = attach(&rig, &network, "other", &[]).unwrap();
    assert_eq!(web.address, Ipv4Addr::new(10, 88, 0, 2));
    rig.world.serve(80);
    assert_eq!(web.request(WORLD, 80).unwrap(), HOST.to_string());
    assert_eq!(other.request(web.address, 80).unwrap(), "10.88.0.3");
    assert_eq!(other.request(HOST, 8080).unwrap(), "10.88.0.3");
    assert_eq!(rig.world.request(HOST, 8080).unwrap(), WORLD.to_string());
    web.request(HOST, 8080).expect("its own port");
    rig::request(Ipv4Addr::LOCALHOST, 8080).expect("from the host's loopback");
    assert!(rig.world.request(web.address, 80).is_err());

    rig::run("nft", &["flush", "ruleset"]);
    network.check().unwrap();
    rig.world.request(HOST, 8080).expect("the rules are back");
    (0..2).for_each(|_| network.detach("web").unwrap());
    assert!(rig.world.request(HOST, 8080).is_err());
    TcpListener::bind("0.0.0.0:8080").expect("the port is free");
}

#[test]
fn addresses_and_ports_survive_a_restart_but_not_their_namespace() {
    let Some(rig) = rig() else { return };
    configure(&rig, None);
    let network = open(&rig);
    assert!(message(network.check()).contains("no pod range yet"));
    for wrong in ["nonsense", "10.244.1.0/31", "10.244.1.0/24,fd00::/64"] {
        assert!(message(network.set_range(wrong)).contains(wrong));
    }
    network.set_range("10.244.1.0/29").unwrap();
    let web = attach(&rig, &network, "web", &[8080]).unwrap();
    drop(network);
    rig.world.request(HOST, 8080).expect("without the engine");

    std::fs::remove_file(rig.dir.path().join("pod-network.json")).unwrap();
    let network = open(&rig);
    assert!(
        message(attach(&rig, &network, "second", &[8081, 8080])).starts_with("cannot open hostPort 8080")
    );
    let others = ["p1", "p2", "p3", "p4"].map(|id| attach(&rig, &network, id, &[]).unwrap());
    assert!(others.iter().all(|pod| pod.address != web.address));
    assert!(message(attach(&rig, &network, "full", &[])).contains("10.244.1.0/29 are in use"));
    rig.world.request(HOST, 8080).expect("the new engine has kept the port");
    network.retain(&|id| id != "p2");
    assert_eq!(attach(&rig, &network, "p5", &[8081]).unwrap().address, others[1].address);

    drop(network);
    Netns::remove(web.namespace.path()).unwrap();
    assert_eq!(attach(&rig, &open(&rig), "heir", &[8080]).unwrap().address, web.address);
}

#[test]
fn a_program_on_a_loopback_address_keeps_it_and_the_pod_gets_the_others() {
    let Some(rig) = rig() else { return };
    let stub = UdpSocket::bind("127.0.0.53:53").unwrap();
    stub.set_read_timeout(Some(rig::TIMEOUT)).unwrap();
    let _listeners = ["127.0.0.53:53", "127.0.0.1:54", "192.0.2.1:55", "0.0.0.0:56"]
        .map(|address| TcpListener::bind(address).unwrap());
    let ports = [port("", 53), HostPort { protocol: Protocol::Udp, ..port("", 53) }, port("", 54)];
    let check = || {
        rig.world.request(HOST, 53).unwrap();
        rig.world.request(HOST, 54).unwrap();
        rig::request(Ipv4Addr::LOCALHOST, 53).unwrap();
        UdpSocket::bind("127.0.0.1:0").unwrap().send_to(b"query", "127.0.0.53:53").unwrap();
        assert_eq!(stub.recv(&mut [0; 9]).unwrap(), 5);
        assert!(TcpListener::bind((HOST, 53)).is_err());
    };
    let network = open(&rig);
    let _dns = attach_with(&rig, &network, "dns", &ports).unwrap();
    check();
    drop(network);
    let network = open(&rig);
    network.check().unwrap();
    check();

    for taken in [53, 55, 56] {
        let refusal = message(attach(&rig, &network, &format!("p{taken}"), &[taken]));
        assert!(refusal.starts_with(&format!("cannot open hostPort {taken}/tcp: another")), "{refusal}");
    }
    TcpListener::bind("10.88.0.1:55").expect("a refused pod holds nothing");
    network.detach("dns").unwrap();
    TcpListener::bind((HOST, 53)).expect("the port is free");
}

#[test]
fn host_addresses_may_overlap_be_of_both_families_or_belong_to_another_node() {
    let Some(rig) = rig() else { return };
    let network = open(&rig);
    let ports = [port("::", 81), port("192.0.2.1", 81), port("0.0.0.0", 81), port("192.0.2.9", 82)];
    let web = attach_with(&rig, &network, "web", &ports).unwrap();
    rig.world.request(HOST, 81).unwrap();
    rig::request(Ipv4Addr::LOCALHOST, 81).unwrap();
    assert!(message(attach_with(&rig, &network, "six", &[port("::", 83)])).contains("only IPv4"));

    assert!(rig::request(WORLD, 82).is_err(), "the address is still the other node's");
    rig::run("ip", &["address", "add", "192.0.2.9/32", "dev", "up0"]);
    rig::request(WORLD, 82).unwrap();
    web.request(WORLD, 82).unwrap();
}

#[test]
fn a_pods_annotations_limit_its_bandwidth_in_that_direction() {
    const BYTES: usize = 100_000;
    let Some(rig) = rig() else { return };
    let network = open(&rig);
    let attach = |id: &str, rate: &str| {
        let annotations = [(format!("kubernetes.io/{id}-bandwidth"), rate.to_owned())].into();
        let namespace = Netns::create(&rig.dir.path().join(format!("{id}{rate}"))).unwrap();
        let pod = Pod { id, name: id, namespace: "default", uid: id, annotations: &annotations, ports: &[] };
        network.attach(&pod, &namespace).map(|addresses| (namespace, addresses[0]))
    };
    assert!(message(attach("egress", "fast")).contains("kubernetes.io/egress-bandwidth is \"fast\""));
    let [sender, receiver, free] = ["egress", "ingress", "other"].map(|id| attach(id, "2M").unwrap());
    for ((from, _), (to, address)) in [(&sender, &free), (&free, &receiver)] {
        let listener = to.run(|| TcpListener::bind((*address, 0))).unwrap();
        let target = listener.local_addr().unwrap();
        let mut stream = from.run(|| TcpStream::connect(target)).unwrap();
        let began = Instant::now();
        let writer = std::thread::spawn(move || stream.write_all(&vec![0; BYTES]));
        let mut accepted = listener.accept().unwrap().0;
        accepted.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        accepted.read_exact(&mut vec![0; BYTES]).unwrap();
        writer.join().unwrap().unwrap();
        // The first 25,000 bytes pass at once, and the rest at 250,000 bytes per second.
        assert!(began.elapsed() > Duration::from_millis(280), "{:?}", began.elapsed());
    }
}

#[test]
fn cni_plugins_connect_pods_and_are_called_again_after_a_restart() {
    // Setup unpacks the plugins with containerd.
    let unpacked = test_kit::installed("containerd").and_then(|it| Some(it.parent()?.join("../lib/cni")));
    let Some(plugins) = unpacked.into_iter().chain([PathBuf::from("/usr/lib/cni")]).find(|it| it.exists())
    else {
        return must_run::skip("containernetworking-plugins is not installed");
    };
    let Some(rig) = rig() else { return };
    let configuration = rig.dir.path().join("net.d");
    let leases = rig.dir.path().join("leases");
    configure(&rig, Some(CniDirectories { configuration: configuration.clone(), plugins }));
    let network = open(&rig);
    network.set_range("10.244.3.0/24").unwrap();
    assert!(message(network.check()).contains("install a network plugin"));

    let ipam = json!({"type": "host-local", "dataDir": leases, "routes": [{"dst": "0.0.0.0/0"}]});
    let bridge =
        json!({"type": "bridge", "isGateway": true, "ipam": ipam, "capabilities": {"ipRanges": true}});
    let file = configuration.join("10-test.conflist");
    let install = |last: serde_json::Value| {
        std::fs::create_dir_all(&configuration).unwrap();
        let list = json!({"cniVersion": "1.0.0", "name": "test", "plugins": [bridge, last]});
        std::fs::write(&file, list.to_string()).unwrap();
    };
    let leased = || {
        std::fs::read_dir(leases.join("test"))
            .unwrap()
            .flatten()
            .filter(|it| it.file_name().to_string_lossy().starts_with("10."))
            .count()
    };
    install(json!({"type": "absent"}));
    assert!(message(network.check()).contains("lib/cni/absent: No such file"));
    install(json!({"type": "tuning", "dataDir": leases, "sysctl": {"net.no.such": "1"}}));
    assert!(message(attach(&rig, &network, "failed", &[])).starts_with("CNI plugin tuning failed (ADD)"));
    assert_eq!(leased(), 0, "the first plugin's work is undone");

    install(json!({"type": "portmap", "capabilities": {"portMappings": true}}));
    network.check().unwrap();
    let web = attach(&rig, &network, "web", &[8080]).unwrap();
    assert_eq!(web.address.octets()[..3], [10, 244, 3]);
    assert_eq!((rig.world.request(HOST, 8080).unwrap(), leased()), (WORLD.to_string(), 1));

    std::fs::remove_file(&file).unwrap();
    Netns::remove(web.namespace.path()).unwrap();
    open(&rig).detach("web").unwrap();
    assert_eq!((rig.world.request(HOST, 8080).is_ok(), leased()), (false, 0));
}
