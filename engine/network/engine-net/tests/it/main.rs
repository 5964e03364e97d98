//! Tests bridges, ports, isolation and DNS in private network namespaces.
//!
//! Needs root. Each test moves its thread into a new network and mount
//! namespace, so the host's interfaces, routes and firewall are never touched.

mod host;
mod interception;
mod ipv4;
mod overlay;
mod pods;
mod private_link;
mod rig;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use engine_net::dual_stack::conntrack;
use engine_net::dual_stack::model::{DefaultRoutes, Link, Network, Protocol, PublishedPort};
use engine_net::dual_stack::{DnsServer, Firewall, Monitor, Names, Netns, Openings, Reverse};
use rig::{Rig, WORLD, rig};

fn port(rig: &Rig, host_ip: &str, host_port: u16, container: impl Into<IpAddr>) -> PublishedPort {
    PublishedPort {
        protocol: Protocol::Tcp,
        host_ip: host_ip.parse().unwrap(),
        host_port,
        container_ip: container.into(),
        container_port: 80,
        bridge: rig.network.bridge.clone(),
    }
}

/// A firewall for these networks, with these ports open.
fn firewall(networks: &[&Network], ports: Vec<PublishedPort>) -> Firewall {
    let firewall = Firewall::new();
    firewall.change(&Openings::default(), &Openings { ports, links: vec![] }).unwrap();
    firewall.set_networks(networks.iter().map(|network| (*network).clone()).collect()).unwrap();
    firewall
}

#[tokio::test]
async fn published_ports_are_reached_from_everywhere_and_others_from_nowhere() {
    let Some(rig) = rig() else { return };
    let one = rig.container("one");
    let two = rig.container("two");
    one.serve(80);
    one.serve(81);
    let ports = vec![port(&rig, "0.0.0.0", 8080, one.address), port(&rig, "127.0.0.1", 8081, one.address)];
    let firewall = firewall(&[&rig.network], ports);

    let gateway = rig::gateway(&rig.network).unwrap();
    assert_eq!(rig::request(one.address, 80).unwrap(), gateway.to_string(), "host to container");
    rig::request(Ipv4Addr::LOCALHOST, 8080).expect("host by its loopback");
    rig::request(Ipv4Addr::LOCALHOST, 8081).expect("a port on the loopback only");
    rig::request(gateway, 8080).expect("host by the bridge's address");
    assert!(rig::request(gateway, 8081).is_err(), "a loopback port is on no other address");
    let caller = if sees_bridged() { two.address } else { gateway };
    assert_eq!(two.request(gateway, 8080).unwrap(), caller.to_string(), "neighbour by the host's address");
    assert_eq!(one.request(gateway, 8080).unwrap(), gateway.to_string(), "itself by the host's address");
    two.request(one.address, 81).expect("neighbours see every port");
    rig.world.request(rig::HOST, 8080).expect("the world by the published port");
    assert!(rig.world.request(one.address, 80).is_err(), "the world by the container's own address");
    assert!(rig.world.request(rig::HOST, 8081).is_err());
    assert!(two.request(Ipv4Addr::new(127, 0, 0, 1), 8081).is_err());
    rig.world.serve(90);
    assert_eq!(one.request(WORLD, 90).unwrap(), rig::HOST.to_string(), "out, under the host's address");
    firewall.remove().unwrap();
}

fn sees_bridged() -> bool {
    std::fs::read_to_string("/proc/sys/net/bridge/bridge-nf-call-iptables").is_ok_and(|on| on.trim() == "1")
}

#[tokio::test]
async fn ipv6_has_ports_ways_and_walls_too() {
    let Some(rig) = rig() else { return };
    let one = rig.container("one");
    let two = rig.container("two");
    one.serve(80);
    one.serve(81);
    let address = one.address6.unwrap();
    let firewall = firewall(&[&rig.network], vec![port(&rig, "::", 8080, address)]);
    rig::request(address, 81).expect("host to container");
    rig::request(rig::HOST6, 8080).expect("host by its own address");
    two.request(address, 81).expect("neighbours see every port");
    rig.world.request(rig::HOST6, 8080).expect("the world by the published port");
    assert!(rig.world.request(address, 80).is_err(), "the world by the container's own address");
    rig.world.serve(90);
    assert_eq!(
        one.request(rig::WORLD6, 90).unwrap(),
        rig::HOST6.to_string(),
        "out, under the host's address"
    );
    assert_eq!(two.namespace.run(rig_loopback).unwrap(), "::1", "the loopback has IPv6");
    firewall.remove().unwrap();
}

/// Connects to a listener on the IPv6 loopback, and returns the peer's address.
fn rig_loopback() -> std::io::Result<String> {
    let listener = std::net::TcpListener::bind("[::1]:0")?;
    let client = std::net::TcpStream::connect(listener.local_addr()?)?;
    Ok(client.peer_addr()?.ip().to_string())
}

#[tokio::test]
async fn ports_come_and_go_one_by_one() {
    let Some(rig) = rig() else { return };
    let one = rig.container("one");
    one.serve(80);
    let firewall = firewall(&[&rig.network], vec![port(&rig, "0.0.0.0", 8080, one.address)]);
    let only = |port: PublishedPort| Openings { ports: vec![port], links: vec![] };
    let first = only(port(&rig, "0.0.0.0", 8080, one.address));
    let second = only(port(&rig, "0.0.0.0", 8081, one.address));
    firewall.change(&Openings::default(), &second).unwrap();
    rig.world.request(rig::HOST, 8081).expect("opened");
    firewall.change(&first, &Openings::default()).unwrap();
    assert!(rig.world.request(rig::HOST, 8080).is_err(), "closed");
    rig.world.request(rig::HOST, 8081).expect("the other stays");
    assert!(firewall.intact().unwrap());
    // After another program flushes the ruleset, the next change restores all the rules.
    rig::run("nft", &["flush", "ruleset"]);
    firewall.change(&Openings::default(), &first).unwrap();
    for port in [8080, 8081] {
        rig.world.request(rig::HOST, port).expect("written anew");
    }
    let rules = engine_net::dual_stack::Rules {
        networks: vec![rig.network.clone()],
        ports: first.ports,
        links: vec![],
    };
    firewall.apply(&rules).unwrap();
    rig.world.request(rig::HOST, 8080).expect("in the rules");
    assert!(rig.world.request(rig::HOST, 8081).is_err(), "not in the rules");
    firewall.remove().unwrap();
}

#[tokio::test]
async fn a_udp_client_that_keeps_sending_follows_the_port() {
    let Some(rig) = rig() else { return };
    let old = rig.container("old");
    let new = rig.container("new");
    let to = |host: &rig::Host| PublishedPort {
        protocol: Protocol::Udp,
        ..port(&rig, "0.0.0.0", 8080, host.address)
    };
    let open = |port| Openings { ports: vec![port], links: vec![] };
    let firewall = firewall(&[&rig.network], vec![to(&old)]);
    let bind = |host: &rig::Host| {
        let socket = host.namespace.run(|| std::net::UdpSocket::bind("0.0.0.0:80")).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        socket
    };
    let at_old = bind(&old);
    let at_new = bind(&new);
    let client = rig.world.namespace.run(|| std::net::UdpSocket::bind("0.0.0.0:0")).unwrap();
    let mut buffer = [0; 8];
    client.send_to(b"one", (rig::HOST, 8080)).unwrap();
    at_old.recv(&mut buffer).expect("the first container has the port");
    firewall.change(&open(to(&old)), &open(to(&new))).unwrap();
    let is_stale = |connection: &conntrack::Connection| {
        connection.called.port() == 8080 && firewall.leads(connection.called) != Some(connection.server)
    };
    let forget_stale = || {
        let mut known = Vec::new();
        conntrack::forget(false, |connection| {
            known.push(*connection);
            is_stale(connection)
        })
        .unwrap();
        known.into_iter().find(|connection| connection.called.port() == 8080).map(|it| (it.client, it.server))
    };
    // The client moves on while another deletion is between its listing and its request. That deletion must not hit the
    // new connection, which comes from the same port.
    conntrack::forget(false, |connection| {
        if !is_stale(connection) {
            return false;
        }
        let (from, to) = forget_stale().unwrap();
        assert_eq!((from.ip(), to.ip()), (WORLD.into(), old.address.into()));
        client.send_to(b"two", (rig::HOST, 8080)).unwrap();
        true
    })
    .unwrap();
    let length = at_new.recv(&mut buffer).expect("the same client reaches the second");
    assert_eq!(&buffer[..length], b"two");
    let (_, server) = forget_stale().expect("the new connection is still tracked");
    assert_eq!(server.ip(), IpAddr::from(new.address));
    conntrack::forget(false, |_| true).unwrap();
    conntrack::forget(false, |_| true).expect("nothing left is no error");
    firewall.remove().unwrap();
}

#[tokio::test]
async fn networks_are_apart_and_internal_ones_closed() {
    let Some(rig) = rig() else { return };
    let one = rig.container("one");
    one.serve(80);
    let other = rig.network("rmbr1", "10.124.0.0/16", "fd00:124::/64");
    let mut internal = rig.network("rmbr2", "10.125.0.0/16", "fd00:125::/64");
    internal.internal = true;
    let foreign = rig.container_in(&other, "foreign");
    let shut = rig.container_in(&internal, "shut");
    shut.serve(80);
    rig.world.serve(90);
    let ports = vec![port(&rig, "0.0.0.0", 8080, one.address)];
    let firewall = firewall(&[&rig.network, &other, &internal], ports);
    assert!(foreign.request(one.address, 80).is_err());
    assert!(foreign.request(one.address6.unwrap(), 80).is_err());
    assert!(shut.request(rig::WORLD6, 90).is_err() && one.request(shut.address6.unwrap(), 80).is_err());
    foreign.request(rig::HOST, 8080).expect("a published port is open to other networks too");
    foreign.request(WORLD, 90).expect("out");
    assert!(shut.request(WORLD, 90).is_err());
    assert!(rig.world.request(shut.address, 80).is_err());
    assert!(one.request(shut.address, 80).is_err());
    firewall.remove().unwrap();
}

#[tokio::test]
async fn without_icc_only_links_connect() {
    let Some(mut rig) = rig() else { return };
    rig.network.icc = false;
    let server = rig.container("server");
    let linked = rig.container("linked");
    let stranger = rig.container("stranger");
    server.serve(80);
    server.serve(81);
    let link = Link {
        bridge: rig.network.bridge.clone(),
        from: linked.address,
        to: server.address,
        protocol: Protocol::Tcp,
        port: 80,
    };
    let firewall = firewall(&[&rig.network], vec![]);
    firewall.change(&Openings::default(), &Openings { ports: vec![], links: vec![link] }).unwrap();
    linked.request(server.address, 80).expect("by the link");
    assert!(linked.request(server.address, 81).is_err(), "another port");
    assert!(stranger.request(server.address, 80).is_err(), "without a link");
    assert!(stranger.request(server.address6.unwrap(), 80).is_err(), "by IPv6");
    let by_link_local = || {
        let add = |host: &rig::Host, address| {
            let mut ip = std::process::Command::new("ip");
            ip.args(["addr", "replace", address, "dev", "eth0", "nodad"]);
            assert!(host.namespace.run(|| ip.status()).unwrap().success());
        };
        add(&server, "fe80::1/64");
        add(&stranger, "fe80::2/64");
        stranger.namespace.run(|| {
            let scope = std::fs::read_to_string("/proc/thread-self/net/if_inet6")?;
            let line = scope.lines().find(|line| line.ends_with("eth0")).unwrap();
            let scope = u32::from_str_radix(line.split(' ').nth(1).unwrap(), 16).unwrap();
            let to = std::net::SocketAddrV6::new("fe80::1".parse().unwrap(), 80, 0, scope);
            std::net::TcpStream::connect_timeout(&to.into(), std::time::Duration::from_millis(500))
        })
    };
    assert!(by_link_local().is_err(), "by link-local IPv6");
    rig::request(server.address, 81).expect("from the host");
    firewall.remove().unwrap();
}

#[tokio::test]
async fn a_flushed_firewall_comes_back_and_the_users_chain_is_theirs() {
    let Some(rig) = rig() else { return };
    let one = rig.container("one");
    one.serve(80);
    let firewall = firewall(&[&rig.network], vec![port(&rig, "0.0.0.0", 8080, one.address)]);
    assert!(firewall.intact().unwrap());
    rig::run(
        "nft",
        &["add", "rule", "ip", "engine", "DOCKER-USER", "ip", "saddr", &WORLD.to_string(), "drop"],
    );
    let other = rig.network("rmbr1", "10.124.0.0/16", "");
    firewall.set_networks(vec![rig.network.clone(), other]).unwrap();
    assert!(rig.world.request(rig::HOST, 8080).is_err(), "the user's rule survives a replacement");
    let monitor = Monitor::new().unwrap();
    rig::run("nft", &["flush", "ruleset"]);
    tokio::time::timeout(Duration::from_secs(5), monitor.changed()).await.unwrap().unwrap();
    assert!(!firewall.intact().unwrap());
    assert!(firewall.heal().unwrap());
    rig.world.request(rig::HOST, 8080).expect("healed");
    assert!(!firewall.heal().unwrap());
    firewall.remove().unwrap();
}

/// Fixed names for a resolver under test, with configurable upstream servers.
struct Fixed {
    upstreams: Vec<IpAddr>,
}

impl Names for Fixed {
    fn addresses(&self, name: &str) -> Option<Vec<IpAddr>> {
        (name == "db").then(|| vec![[10, 9, 8, 7].into()])
    }

    fn name_of(&self, _: IpAddr) -> Reverse {
        Reverse::Foreign
    }

    fn upstreams(&self) -> Vec<IpAddr> {
        self.upstreams.clone()
    }
}

#[tokio::test]
async fn names_resolve_inside_even_without_a_firewall() {
    let Some(rig) = rig() else { return };
    let one = rig.container("one");
    let server = DnsServer::start(&one.namespace, Arc::new(Fixed { upstreams: Vec::new() })).unwrap();
    let namespace = one.namespace.clone();
    let answer = tokio::task::spawn_blocking(move || {
        namespace.run(|| {
            let socket = std::net::UdpSocket::bind("127.0.0.1:0")?;
            socket.set_read_timeout(Some(Duration::from_secs(5)))?;
            socket.send_to(
                b"\x00\x07\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x02db\x00\x00\x01\x00\x01",
                "127.0.0.11:53",
            )?;
            let mut buffer = [0; 512];
            let length = socket.recv(&mut buffer)?;
            Ok(buffer[..length].to_vec())
        })
    })
    .await
    .unwrap()
    .unwrap();
    assert!(answer.ends_with(&[10, 9, 8, 7]));
    assert!(server.is_serving());
}

#[tokio::test]
async fn a_link_local_server_of_the_host_gets_the_other_questions() {
    let Some(rig) = rig() else { return };
    let text = "nameserver fe80::53%up0\n";
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    rig::run("mount", &["--bind", &file.path().to_string_lossy(), "/etc/resolv.conf"]);
    rig::run("ip", &["address", "add", "fe80::53/64", "dev", "up0", "nodad"]);
    let upstream = tokio::net::UdpSocket::bind("[::]:53").await.unwrap();
    let one = rig.container("one");
    let servers = engine_net::dual_stack::files::Resolver::parse(text).servers;
    let _server = DnsServer::start(&one.namespace, Arc::new(Fixed { upstreams: servers })).unwrap();
    let client = one.namespace.run(|| std::net::UdpSocket::bind("127.0.0.1:0")).unwrap();
    let query = b"\x00\x07\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x03far\x00\x00\x01\x00\x01";
    client.send_to(query, "127.0.0.11:53").unwrap();
    let mut buffer = [0; 512];
    let length =
        tokio::time::timeout(Duration::from_secs(10), upstream.recv(&mut buffer)).await.unwrap().unwrap();
    assert_eq!(buffer[12..length], query[12..]);
}

#[tokio::test]
async fn a_second_network_comes_and_goes_while_running() {
    let Some(rig) = rig() else { return };
    let one = rig.container("one");
    let other = rig.network("rmbr1", "10.124.0.0/16", "fd00:124::/64");
    let mut endpoint = rig.endpoint(&other, "second");
    endpoint.interface = one.namespace.free_interface().unwrap();
    assert_eq!(endpoint.interface, "eth1");
    endpoint.sysctls = vec![("net/ipv4/conf/IFNAME/log_martians".into(), "1".into())];
    one.namespace.connect(&endpoint, &other, DefaultRoutes::default()).unwrap();
    one.namespace.set_default_route(false, endpoint.gateway.map(Into::into)).unwrap();
    one.namespace.set_default_route(true, endpoint.gateway6.map(Into::into)).unwrap();
    let setting = || std::fs::read_to_string("/proc/sys/net/ipv4/conf/eth1/log_martians");
    assert_eq!(one.namespace.run(setting).unwrap(), "1\n");
    one.serve(80);
    rig::request(endpoint.address.unwrap(), 80).expect("on the second network");
    rig::request(endpoint.address6.unwrap(), 80).expect("on the second network by IPv6");
    one.namespace.disconnect(&endpoint).unwrap();
    one.namespace.disconnect(&endpoint).expect("twice is no error");
    assert!(rig::request(endpoint.address.unwrap(), 80).is_err());
}

#[test]
fn the_first_packet_to_a_new_interface_arrives() {
    let Some(rig) = rig() else { return };
    for round in 0..40 {
        let one = rig.container(&format!("c{round}"));
        one.serve(80);
        let network = rig.network(
            &format!("new{round}"),
            &format!("10.124.{round}.0/24"),
            &format!("fd00:124:{round}::/64"),
        );
        let mut endpoint = rig.endpoint(&network, "second");
        endpoint.interface = "eth1".into();
        let addresses: Vec<_> = endpoint.addresses().map(|(address, _)| address).collect();
        one.namespace.connect(&endpoint, &network, DefaultRoutes::default()).unwrap();
        let address = addresses[round % 2];
        rig::request(address, 80).unwrap_or_else(|error| panic!("{address}: {error}"));
    }
}

#[tokio::test]
async fn what_is_made_goes_with_the_namespace() {
    let Some(rig) = rig() else { return };
    let before = rig::interfaces();
    for round in 0..20 {
        let one = rig.container("one");
        let path = one.namespace.path().to_owned();
        drop(one);
        Netns::remove(&path).unwrap();
        assert!(!path.exists(), "round {round}");
    }
    let deadline = Instant::now() + Duration::from_secs(20);
    while rig::interfaces() != before {
        assert!(Instant::now() < deadline, "{:?} {before:?}", rig::interfaces());
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[tokio::test]
async fn connecting_is_fast() {
    let Some(rig) = rig() else { return };
    let mut times = Vec::new();
    for round in 0..20 {
        let start = Instant::now();
        let path = rig.dir.path().join(format!("speed{round}"));
        let namespace = Netns::create(&path).unwrap();
        let created = start.elapsed();
        namespace.connect(&rig.endpoint(&rig.network, &format!("s{round}")), &rig.network, rig::OUT).unwrap();
        times.push((start.elapsed(), created));
        Netns::remove(&path).unwrap();
    }
    times.sort();
    println!("namespace and connection: median {:?}, of which namespace {:?}", times[10].0, times[10].1);
    let ports = (0..2000).map(|n| port(&rig, "0.0.0.0", 10_000 + n, Ipv4Addr::new(10, 123, 0, 2))).collect();
    let start = Instant::now();
    let firewall = firewall(&[&rig.network], ports);
    println!("firewall with 2000 ports: {:?}", start.elapsed());
    let one = Openings { ports: vec![port(&rig, "0.0.0.0", 1, Ipv4Addr::new(10, 123, 0, 3))], links: vec![] };
    let start = Instant::now();
    firewall.change(&Openings::default(), &one).unwrap();
    println!("one more: {:?}", start.elapsed());
    // The limit is far above what even a busy machine needs, but explicitly deleting a veth would show in the timing.
    assert!(times[10].0 < Duration::from_millis(500), "{:?}", times[10]);
}
