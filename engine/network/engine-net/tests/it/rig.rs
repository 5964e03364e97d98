//! A fixture that simulates a host. It has a thread in new namespaces, a bridge, and an external peer at 192.0.2.9.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::Mutex;
use std::time::Duration;

use engine_net::dual_stack::model::{DefaultRoutes, Endpoint, Network, Pool};
use engine_net::dual_stack::{Netns, bridge, mac_of};

pub(crate) const HOST: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
pub(crate) const WORLD: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 9);
pub(crate) const HOST6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
pub(crate) const WORLD6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 9);
/// Default routes for both IPv4 and IPv6.
pub(crate) const OUT: DefaultRoutes = DefaultRoutes { ipv4: true, ipv6: true };
pub(crate) const TIMEOUT: Duration = Duration::from_millis(700);

pub(crate) struct Rig {
    pub(crate) dir: tempfile::TempDir,
    pub(crate) network: Network,
    pub(crate) world: Host,
    pools: Mutex<std::collections::BTreeMap<String, Network>>,
}

/// A simulated host or container, with its own network namespace.
pub(crate) struct Host {
    pub(crate) namespace: Arc<Netns>,
    pub(crate) address: Ipv4Addr,
    pub(crate) address6: Option<Ipv6Addr>,
}

pub(crate) fn rig() -> Option<Rig> {
    if !test_kit::own_mounts_and_network() {
        return None;
    }
    let dir = tempfile::tempdir().unwrap();
    let world = Netns::create(&dir.path().join("world")).unwrap();
    let path = dir.path().join("world");
    run("ip", &["link", "add", "up0", "type", "veth", "peer", "name", "eth0"]);
    run("ip", &["link", "set", "eth0", "netns", &path.to_string_lossy()]);
    run("ip", &["addr", "add", "192.0.2.1/24", "dev", "up0"]);
    run("ip", &["addr", "add", "2001:db8::1/64", "dev", "up0", "nodad"]);
    run("ip", &["link", "set", "up0", "up"]);
    let namespace = format!("--net={}", path.display());
    run("nsenter", &[&namespace, "ip", "addr", "add", "192.0.2.9/24", "dev", "eth0"]);
    let on = "echo 0 >/proc/sys/net/ipv6/conf/eth0/disable_ipv6";
    run("nsenter", &[&namespace, "sh", "-c", on]);
    run("nsenter", &[&namespace, "ip", "addr", "add", "2001:db8::9/64", "dev", "eth0", "nodad"]);
    run("nsenter", &[&namespace, "ip", "link", "set", "eth0", "up"]);
    run("nsenter", &[&namespace, "ip", "route", "add", "10.0.0.0/8", "via", "192.0.2.1"]);
    run("nsenter", &[&namespace, "ip", "route", "add", "fd00::/8", "via", "2001:db8::1"]);
    bridge::enable_forwarding().unwrap();
    bridge::enable_forwarding6().unwrap();
    let world = Host { namespace: Arc::new(world), address: WORLD, address6: Some(WORLD6) };
    let mut rig = Rig { dir, network: Network::default(), world, pools: Mutex::default() };
    rig.network = rig.network("rmbr0", "10.123.0.0/16", "fd00:123::/64");
    Some(rig)
}

impl Rig {
    /// Creates a network. It has no IPv6 if `subnet6` is empty.
    pub(crate) fn network(&self, name: &str, subnet: &str, subnet6: &str) -> Network {
        let network = Network {
            id: name.into(),
            name: name.into(),
            bridge: name.into(),
            pool: Some(Pool::new(subnet.parse().unwrap(), None, None)),
            pool6: subnet6.parse().ok().map(|subnet| Pool::new(subnet, None, None)),
            mtu: 1500,
            icc: true,
            masquerade: true,
            ..Network::default()
        };
        bridge::ensure(&network).unwrap();
        bridge::ensure(&network).expect("again is no error");
        network
    }

    pub(crate) fn endpoint(&self, network: &Network, id: &str) -> Endpoint {
        let mut pools = self.pools.lock().unwrap();
        let own = pools.entry(network.id.clone()).or_insert_with(|| network.clone());
        let pool = own.pool.as_mut().unwrap();
        let IpAddr::V4(address) = pool.allocate(id, None).unwrap() else { unreachable!("of IPv4") };
        let pool6 = own.pool6.as_mut();
        let v6 = |address| if let IpAddr::V6(v6) = address { Some(v6) } else { None };
        let (address6, gateway6) = pool6.map_or((None, None), |pool6| {
            (v6(pool6.allocate(id, None).unwrap()), pool6.gateway.and_then(v6))
        });
        let last = address.octets();
        Endpoint {
            id: id.into(),
            network: network.id.clone(),
            container: id.into(),
            address: Some(address),
            prefix: pool.subnet.prefix(),
            gateway: gateway(network),
            address6,
            prefix6: 64,
            gateway6,
            mac: mac_of(address),
            host_interface: format!("v{}.{}", last[1], u16::from(last[2]) * 256 + u16::from(last[3])),
            interface: "eth0".into(),
            sysctls: Vec::new(),
            link_local: Vec::new(),
        }
    }

    pub(crate) fn container(&self, id: &str) -> Host {
        self.container_in(&self.network, id)
    }

    pub(crate) fn container_in(&self, network: &Network, id: &str) -> Host {
        let namespace = Netns::create(&self.dir.path().join(id)).unwrap();
        let endpoint = self.endpoint(network, id);
        namespace.connect(&endpoint, network, OUT).unwrap();
        let address = endpoint.address.unwrap();
        let address6 = endpoint.address6;
        Host { namespace: Arc::new(namespace), address, address6 }
    }
}

impl Host {
    /// Listens on `port`, and replies to each client with the client's address.
    pub(crate) fn serve(&self, port: u16) {
        // This socket accepts both IPv4 and IPv6.
        let listener = self.namespace.run(|| TcpListener::bind((Ipv6Addr::UNSPECIFIED, port))).unwrap();
        std::thread::spawn(move || {
            while let Ok((mut client, peer)) = listener.accept() {
                let _ = client.write_all(peer.ip().to_canonical().to_string().as_bytes());
            }
        });
    }

    pub(crate) fn request(&self, address: impl Into<IpAddr>, port: u16) -> io::Result<String> {
        let address = address.into();
        self.namespace.run(|| request(address, port))
    }
}

/// The address of a network's bridge.
pub(crate) fn gateway(network: &Network) -> Option<Ipv4Addr> {
    let IpAddr::V4(gateway) = network.pool.as_ref()?.gateway? else { return None };
    Some(gateway)
}

/// Connects to a server, and returns the source address that the server saw.
pub(crate) fn request(address: impl Into<IpAddr>, port: u16) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&SocketAddr::new(address.into(), port), TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}

pub(crate) fn run(program: &str, args: &[&str]) {
    let status = Command::new(program).args(args).status().unwrap();
    assert!(status.success(), "{program} {args:?}");
}

pub(crate) fn interfaces() -> usize {
    let output = Command::new("ip").args(["-o", "link"]).output().unwrap();
    String::from_utf8_lossy(&output.stdout).lines().count()
}
