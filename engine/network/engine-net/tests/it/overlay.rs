//! Tests an overlay between two machines, simulated by the test's own namespace and the rig's external namespace.

use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use engine_net::dual_stack::model::{Endpoint, Protocol, PublishedPort};
use engine_net::dual_stack::overlay::{
    Overlay, SenderFilter, Service, ServicePort, Settings, Topology, UPLINK,
};
use engine_net::dual_stack::{Netns, Subnet, mac_of};

use crate::rig::{self, HOST, HOST6, Host, OUT, Rig, WORLD, WORLD6, rig};

const SETTINGS: Settings = Settings { vni: 4097, port: 4789, mtu: 1450, prefix: 24 };
const VIP: Ipv4Addr = address(100);

const fn address(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 1, last)
}

/// A new namespace with an address in the overlay.
fn connect(path: &Path, overlay: &Overlay, number: u8) -> Netns {
    let namespace = Netns::create(path).unwrap();
    let endpoint = Endpoint {
        address: Some(address(number)),
        prefix: SETTINGS.prefix,
        mac: mac_of(address(number)),
        host_interface: format!("veth{number}"),
        interface: "eth0".into(),
        ..Endpoint::default()
    };
    overlay.connect(&namespace, &endpoint).unwrap();
    namespace
}

/// A container that answers with its number on TCP and UDP port 80.
fn container(rig: &Rig, overlay: &Overlay, number: u8) -> Host {
    let namespace = connect(&rig.dir.path().join(number.to_string()), overlay, number);
    let (tcp, udp) =
        namespace.run(|| Ok((TcpListener::bind("0.0.0.0:80")?, UdpSocket::bind("0.0.0.0:80")?))).unwrap();
    std::thread::spawn(move || {
        tcp.incoming().flatten().for_each(|mut client| drop(write!(client, "{number}")))
    });
    std::thread::spawn(move || {
        while let Ok((_, client)) = udp.recv_from(&mut [0]) {
            let _ = udp.send_to(&[number], client);
        }
    });
    Host { namespace: Arc::new(namespace), address: address(number), address6: None }
}

/// Returns the test topology. This machine has the balancer .10 and the containers .1 and .2. The other machine has the
/// balancer .20 and the container .3.
fn topology(backends: &[u8]) -> Topology {
    let service = Service {
        id: "web".into(),
        address: Some(VIP),
        ports: vec![ServicePort { protocol: Protocol::Tcp, published: 8080, target: 80 }],
        backends: backends.iter().copied().map(address).collect(),
    };
    let peers = [3, 20].map(|last| (address(last), WORLD.into())).into();
    Topology { balancer: Some(address(10)), peers, services: vec![service], only_balancers: None }
}

fn two_machines(rig: &Rig) -> (Overlay, [Host; 3]) {
    let mut here = Overlay::create(&rig.dir.path().join("here"), SETTINGS).unwrap();
    let mut there = Overlay::create(&rig.dir.path().join("there"), SETTINGS).unwrap();
    here.update(&topology(&[1, 2, 3])).unwrap();
    let peers = [1, 2, 10].map(|last| (address(last), HOST.into())).into();
    let theirs = Topology { balancer: Some(address(20)), peers, ..topology(&[1, 2, 3]) };
    rig.world.namespace.run(|| Ok(there.update(&theirs))).unwrap().unwrap();
    let containers = [container(rig, &here, 1), container(rig, &here, 2), container(rig, &there, 3)];
    (here, containers)
}

/// Makes six connections, and returns the sorted numbers of the containers that answered.
fn spread(client: &Host, address: Ipv4Addr, port: u16) -> String {
    let mut answers: Vec<_> = (0..6).map(|_| client.request(address, port).unwrap()).collect();
    answers.sort();
    answers.concat()
}

#[test]
fn a_virtual_ip_spreads_connections_over_both_machines() {
    let Some(rig) = rig() else { return };
    let (mut here, [one, _, three]) = two_machines(&rig);
    assert_eq!(one.request(three.address, 80).unwrap(), "3");
    assert_eq!(spread(&one, VIP, 80), "112233");
    assert_eq!(spread(&three, VIP, 80), "112233");
    here.update(&topology(&[2, 3])).unwrap();
    assert_eq!(spread(&one, VIP, 80), "222333");
    here.update(&topology(&[])).unwrap();
    assert_eq!(one.request(VIP, 80).unwrap_err().kind(), ErrorKind::ConnectionRefused);
}

#[test]
fn an_interface_that_lingers_does_not_hide_its_successor_on_another_machine() {
    let Some(rig) = rig() else { return };
    let (here, [one, _, three]) = two_machines(&rig);
    let lingering = connect(&rig.dir.path().join("ended"), &here, 3);
    let receiver = one.namespace.run(|| UdpSocket::bind("0.0.0.0:81")).unwrap();
    receiver.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    let broadcast = || {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.set_broadcast(true)?;
        socket.send_to(&[0], (address(255), 81))
    };
    lingering.run(broadcast).unwrap();
    receiver.recv(&mut [0]).unwrap();
    assert_eq!(one.request(three.address, 80).unwrap(), "3");
}

#[test]
fn a_udp_client_follows_the_backends() {
    let Some(rig) = rig() else { return };
    let (mut here, [one, ..]) = two_machines(&rig);
    let socket = one.namespace.run(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    for backend in [2, 3] {
        here.update(&topology(&[backend])).unwrap();
        let mut answer = [0];
        socket.send_to(&[0], (VIP, 80)).unwrap();
        socket.recv(&mut answer).unwrap();
        assert_eq!(answer, [backend]);
    }
}

#[test]
fn a_connection_stays_with_a_stopping_backend_and_is_reset_when_that_is_lost() {
    let Some(rig) = rig() else { return };
    let (mut here, [one, _, three]) = two_machines(&rig);
    let listener = three.namespace.run(|| TcpListener::bind("0.0.0.0:81")).unwrap();
    for remaining in [&[2][..], &[]] {
        here.update(&topology(&[3])).unwrap();
        let mut client = one.namespace.run(|| TcpStream::connect((VIP, 81))).unwrap();
        client.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        let (mut server, _) = listener.accept().unwrap();

        let mut next = topology(remaining);
        next.peers.remove(&address(20));
        here.update(&next).unwrap();
        server.write_all(b"1").unwrap();
        client.read_exact(&mut [0]).unwrap();

        next.peers.remove(&three.address);
        here.update(&next).unwrap();
        let outcome = client.write_all(b"2").and_then(|()| client.read_exact(&mut [0]));
        assert_eq!(outcome.unwrap_err().kind(), ErrorKind::ConnectionReset, "{remaining:?}");
    }
}

#[test]
fn a_reopened_overlay_drops_stale_entries_and_an_address_can_move() {
    let Some(rig) = rig() else { return };
    let (here, [one, _, three]) = two_machines(&rig);
    drop(here);
    let path = rig.dir.path().join("here");
    let mut here = Overlay::open(&path, SETTINGS).unwrap();
    assert_eq!(one.request(three.address, 80).unwrap(), "3");
    here.update(&Topology::default()).unwrap();
    assert!(one.request(three.address, 80).is_err() && one.request(VIP, 80).is_err());
    container(&rig, &here, 3);
    assert_eq!(one.request(three.address, 80).unwrap(), "3");

    Overlay::remove(&path).unwrap();
    Overlay::create(&path, SETTINGS).unwrap().update(&topology(&[])).expect("the VNI is free at once");
}

#[test]
fn the_mesh_serves_published_ports_and_keeps_its_containers_apart() {
    let Some(rig) = rig() else { return };
    let (mut here, [one, two, three]) = two_machines(&rig);
    here.update(&Topology { only_balancers: Some(vec![address(20)]), ..topology(&[1, 2, 3]) }).unwrap();
    let uplink = Endpoint { interface: UPLINK.into(), ..rig.endpoint(&rig.network, "ingress") };
    here.namespace().connect(&uplink, &rig.network, OUT).unwrap();
    let port =
        PublishedPort { container_port: 8080, ..crate::port(&rig, "0.0.0.0", 8080, uplink.address.unwrap()) };
    let _firewall = crate::firewall(&[&rig.network], vec![port]);

    assert_eq!(spread(&rig.world, HOST, 8080), "112233");
    rig::request(Ipv4Addr::LOCALHOST, 8080).expect("from the machine itself");
    assert_eq!(spread(&three, VIP, 80), "112233", "through the other machine's balancer");
    assert!(one.request(two.address, 80).is_err() && three.request(one.address, 80).is_err());
}

/// A VXLAN packet with a UDP datagram of one byte for port 9 of container 1.
fn vxlan_packet(vni: u32, byte: u8) -> Vec<u8> {
    let mut ip = [0x45, 0, 0, 29, 0, 0, 0, 0, 64, 17, 0, 0, 10, 0, 1, 3, 10, 0, 1, 1];
    let sum: u16 = ip.chunks(2).map(|pair| u16::from_be_bytes([pair[0], pair[1]])).sum();
    ip[10..12].copy_from_slice(&(!sum).to_be_bytes());
    let mac = |last| {
        mac_of(address(last)).split(':').map(|it| u8::from_str_radix(it, 16).unwrap()).collect::<Vec<_>>()
    };
    let udp = [0, 9, 0, 9, 0, 9, 0, 0, byte];
    [&[8, 0, 0, 0][..], &(vni << 8).to_be_bytes(), &mac(1), &mac(3), &[8, 0], &ip, &udp].concat()
}

#[test]
fn only_nodes_and_trusted_hosts_are_heard() {
    let stranger6 = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x66);
    let families: [[IpAddr; 3]; 2] =
        [[HOST.into(), WORLD.into(), [192, 0, 2, 66].into()], [HOST6, WORLD6, stranger6].map(IpAddr::V6)];
    let Some(rig) = rig() else { return };
    let world = format!("--net={}", rig.world.namespace.path().display());
    rig::run("nsenter", &[&world, "ip", "addr", "add", "192.0.2.66/24", "dev", "eth0"]);
    rig::run("nsenter", &[&world, "ip", "addr", "add", "2001:db8::66/64", "dev", "eth0", "nodad"]);
    for [host, node, stranger] in families {
        // Create two overlays on the same port: ours, and one that stands for another program's.
        let [ours, foreign] = [SETTINGS.vni, 42].map(|vni| {
            let path = |name| rig.dir.path().join(format!("{name}-{host}-{vni}"));
            let mut overlay = Overlay::create(&path("overlay"), Settings { vni, ..SETTINGS }).unwrap();
            overlay.update(&Topology { peers: [(address(3), node)].into(), ..Topology::default() }).unwrap();
            let socket =
                connect(&path("container"), &overlay, 1).run(|| UdpSocket::bind("0.0.0.0:9")).unwrap();
            (vni, socket, overlay)
        });
        let send = |from: IpAddr, packet: &[u8]| {
            let socket = rig.world.namespace.run(|| UdpSocket::bind((from, 0))).unwrap();
            socket.send_to(packet, (host, SETTINGS.port)).unwrap();
        };
        // The node's packet follows the stranger's, and is always heard.
        let hears_stranger = |(vni, socket, _): &(u32, UdpSocket, Overlay)| {
            send(stranger, &vxlan_packet(*vni, b's'));
            send(node, &vxlan_packet(*vni, b'n'));
            let mut heard = Vec::new();
            let mut byte = [0];
            socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
            while socket.recv(&mut byte).is_ok() {
                heard.push(byte[0]);
                if byte == *b"n" {
                    socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
                }
            }
            assert!(heard.contains(&b'n'), "{node} is heard in {vni}");
            heard.contains(&b's')
        };
        assert!(hears_stranger(&ours), "without a filter");

        let mut filter = SenderFilter::default();
        filter.tunnels = [(SETTINGS.port, SETTINGS.vni)].into();
        filter.nodes = [node].into();
        filter.ipv6 = true;
        filter.install().unwrap();
        assert!(hears_stranger(&foreign) && filter.dropped_senders().unwrap().is_empty());
        assert!(!hears_stranger(&ours) && filter.is_installed().unwrap());
        assert_eq!(filter.dropped_senders().unwrap(), [stranger].into());

        for prefix in [0, 128] {
            filter.trusted = vec![Subnet::new(stranger, prefix)];
            filter.install().unwrap();
            assert!(hears_stranger(&ours) && filter.dropped_senders().unwrap().is_empty());
        }
        SenderFilter::remove().unwrap();
        assert!(!filter.is_installed().unwrap());
    }
}
