//! Tests that the IPv4 API stays compatible. Types are written out and structs and matches are exhaustive, so a changed
//! signature, field or variant fails to compile.

#![expect(deprecated, reason = "it must keep working")]

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use engine_net::files::{self, Resolver};
use engine_net::model::{Endpoint, Link, Network, Pool, Protocol, PublishedPort};
use engine_net::{
    DnsServer, Firewall, Names, NetError, Netns, Ports, Reverse, Rules, Subnet, bridge, ipam, mac_of,
};

use crate::rig;

fn ip(text: &str) -> Ipv4Addr {
    text.parse().unwrap()
}

#[test]
fn subnets_are_ipv4() {
    let (subnet, address): (Subnet, Ipv4Addr) = Subnet::parse_with_address("10.1.2.3/16").unwrap();
    assert_eq!((subnet, address), (Subnet::new("10.1.0.0".parse().unwrap(), 16), ip("10.1.2.3")));
    let addresses: [Ipv4Addr; 3] = [subnet.address(), subnet.netmask(), subnet.broadcast()];
    assert_eq!(addresses, ["10.1.0.0", "255.255.0.0", "10.1.255.255"].map(ip));
    assert_eq!(
        (subnet.size(), subnet.nth(515u64), subnet.contains(address)),
        (65_536u64, Some(address), true)
    );
    assert!("fd00::/64".parse::<Subnet>().is_err());
    let used = ipam::split_pool("172.16.0.0/12".parse().unwrap(), 13);
    assert_eq!(ipam::pick_pool(&ipam::default_pools(), &used).unwrap().to_string(), "192.168.0.0/20");
}

#[test]
fn a_stored_pool_continues_after_its_last_address() {
    let text = r#"{"subnet":"10.0.0.0/29","gateway":"10.0.0.1","range":null,"auxiliary":{"a":"10.0.0.5"},"taken":{"10.0.0.3":"x"},"last":"10.0.0.4"}"#;
    let mut pool = Pool {
        subnet: "10.0.0.0/29".parse().unwrap(),
        gateway: Some(ip("10.0.0.1")),
        range: None,
        auxiliary: BTreeMap::from([("a".into(), ip("10.0.0.5"))]),
        taken: BTreeMap::from([(ip("10.0.0.3"), "x".into())]),
        last: Some(ip("10.0.0.4")),
    };
    assert_eq!(serde_json::from_str::<Pool>(text).unwrap(), pool);
    assert_eq!(serde_json::to_string(&pool).unwrap(), text);
    assert_eq!(
        [(); 3].map(|()| pool.allocate("y", None).unwrap()),
        ["10.0.0.6", "10.0.0.2", "10.0.0.4"].map(ip)
    );
    assert_eq!(subject(&pool.allocate("z", None).unwrap_err()), "10.0.0.7");
    assert_eq!(subject(&pool.allocate("z", Some(ip("10.0.0.3"))).unwrap_err()), "[10, 0, 0, 3]");
    pool.release(ip("10.0.0.3"));
    pool.release_owner("y");
    assert!(pool.taken.is_empty());
}

fn subject(error: &NetError) -> String {
    match error {
        NetError::Netlink(error) => error.purpose.clone(),
        NetError::Namespace { path: _, source } | NetError::Sysctl { path: _, source } => source.to_string(),
        NetError::NoBridge(text) | NetError::NoInterface(text) | NetError::BadMac(text) => text.clone(),
        NetError::NoFreePool | NetError::PoolOverlaps | NetError::NoFreePort => String::new(),
        NetError::PoolExhausted(subnet) => subnet.broadcast().to_string(),
        NetError::AddressTaken(address) | NetError::AddressOutside { address } => {
            format!("{:?}", address.octets())
        }
        NetError::PortAllocated { ip, port } => format!("{ip}:{port}"),
        NetError::PortInUse { protocol, ip, port, source } => {
            format!("{protocol} {ip}:{port} {:?}", source.kind())
        }
    }
}

#[test]
fn a_port_is_reserved_on_one_address() {
    let local = IpAddr::from([127, 0, 0, 1]);
    let any = IpAddr::from([0, 0, 0, 0]);
    let ports = Ports::new();
    let port: u16 = ports.reserve(Protocol::Tcp, local, None).unwrap();
    let error =
        |ports: &Ports, ip| subject(&ports.reserve(Protocol::Tcp, ip, Some(port..=port)).unwrap_err());
    assert_eq!(error(&ports, any), format!("0.0.0.0:{port}"));
    assert_eq!(error(&Ports::new(), local), format!("tcp 127.0.0.1:{port} AddrInUse"));
    ports.release(Protocol::Tcp, local, port);
}

#[test]
fn files_take_no_family() {
    assert!(files::hosts(&[("10.0.0.2".into(), "web".into())]).ends_with("ip6-allrouters\n10.0.0.2\tweb\n"));
    let resolver =
        Resolver { servers: vec![ip("10.0.0.9").into()], search: vec!["a".into()], options: vec![] };
    assert_eq!(Resolver::parse(&resolver.text()), resolver);
    assert_eq!(resolver.reachable_servers(), resolver.servers);
}

struct OneName;

impl Names for OneName {
    fn addresses(&self, name: &str) -> Option<Vec<Ipv4Addr>> {
        (name == "db").then(|| vec![ip("10.9.8.7")])
    }

    fn name_of(&self, _: Ipv4Addr) -> Reverse {
        Reverse::Foreign
    }

    fn upstreams(&self) -> Vec<IpAddr> {
        Vec::new()
    }
}

#[tokio::test]
async fn a_container_gets_a_published_port_and_a_resolver() {
    let Some(rig) = rig::rig() else { return };
    let network = Network {
        id: "id".into(),
        name: "app".into(),
        bridge: "rmbr4".into(),
        pool: Pool::new("10.4.0.0/24".parse().unwrap(), None, None),
        mtu: 1500,
        internal: false,
        icc: true,
        masquerade: true,
        host_address: None::<Ipv4Addr>,
        embedded_dns: true,
        foreign_bridge: false,
    };
    bridge::ensure(&network).unwrap();
    let addresses: Vec<(Ipv4Addr, u8)> = bridge::addresses("rmbr4").unwrap();
    assert_eq!(addresses, [(ip("10.4.0.1"), 24)]);

    let namespace = Netns::create(&rig.dir.path().join("four")).unwrap();
    let endpoint = Endpoint {
        id: "endpoint".into(),
        network: network.id.clone(),
        container: "web".into(),
        address: Some(ip("10.4.0.2")),
        prefix: 24,
        gateway: network.pool.gateway,
        mac: mac_of("10.4.0.2".parse().unwrap()),
        host_interface: "veth4".into(),
        interface: namespace.free_interface().unwrap(),
    };
    namespace.connect(&endpoint, &network, false).unwrap();
    namespace.set_default_route(endpoint.gateway).unwrap();
    let _listener = namespace.run(|| std::net::TcpListener::bind("0.0.0.0:80")).unwrap();
    let port = PublishedPort {
        protocol: Protocol::Tcp,
        host_ip: rig::HOST.into(),
        host_port: 8080,
        container_ip: ip("10.4.0.2"),
        container_port: 80,
        bridge: network.bridge.clone(),
    };
    let rules = Rules { networks: vec![network.clone()], ports: vec![port], links: Vec::<Link>::new() };
    Firewall::new().apply(&rules).unwrap();
    let connect = || std::net::TcpStream::connect_timeout(&(rig::HOST, 8080).into(), Duration::from_secs(5));
    rig.world.namespace.run(connect).expect("the port is published");

    let _server = DnsServer::start(&namespace, Arc::new(OneName)).unwrap();
    let client = namespace.run(|| UdpSocket::bind("127.0.0.1:0")).unwrap();
    client.set_nonblocking(true).unwrap();
    client.send_to(b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\x02db\0\0\x01\0\x01", "127.0.0.11:53").unwrap();
    let client = tokio::net::UdpSocket::from_std(client).unwrap();
    let mut answer = [0; 512];
    let length =
        tokio::time::timeout(Duration::from_secs(5), client.recv(&mut answer)).await.unwrap().unwrap();
    assert!(answer[..length].ends_with(&[10, 9, 8, 7]));
    namespace.disconnect(&endpoint).unwrap();
    bridge::remove(&network).unwrap();
}
