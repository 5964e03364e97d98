//! Three nodes with their pods, and some callers. The test's own namespace is the switch and the router.
//!
//! ```text
//! workstation 10.0.2.2 ── eth0 10.0.2.15, the default route
//!                          a 192.0.2.1 ──┬── b 192.0.2.2
//!                    outside 192.0.2.7 ──┴── router ── c 198.51.100.3
//! ```
//!
//! Node a has the pods a1 and a2 and a Docker container, b has b1, and c has c1.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use engine_net::dual_stack::model::{DefaultRoutes, Endpoint, Network, Pool};
use engine_net::dual_stack::pods::{Pod, PodNetwork};
use engine_net::dual_stack::{Firewall, Netns, bridge, mac_of};
use kube_client::objects::{self, Object};
use kube_client::{BoxFuture, Caches, Client, Snapshot};
use kube_network::{Agent, Settings};
use serde_json::{Value, json};
use test_kit::eventually;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use super::api_server::ApiServer;
use super::objects::Service;

pub(crate) const LIMIT: Duration = Duration::from_secs(60);
const ANSWER: Duration = Duration::from_secs(5);
/// The time after which a connection counts as blocked. It is short because handshakes between namespaces complete at
/// once.
pub(crate) const SILENCE: Duration = Duration::from_millis(300);

pub(crate) struct Rig {
    pub(crate) nodes: Vec<Node>,
    pub(crate) pods: [Host; 4],
    pub(crate) container: Host,
    pub(crate) outside: Host,
    pub(crate) workstation: Host,
    services: watch::Sender<Snapshot<objects::Service>>,
    slices: watch::Sender<Snapshot<objects::EndpointSlice>>,
    running: Vec<Runtime>,
    dir: tempfile::TempDir,
}

pub(crate) struct Node {
    pub(crate) name: &'static str,
    pub(crate) host: Host,
    range: &'static str,
}

/// A namespace that answers on port 8080 with its name and the caller's address.
pub(crate) struct Host {
    pub(crate) name: &'static str,
    pub(crate) address: Ipv4Addr,
    namespace: Netns,
}

impl Rig {
    pub(crate) fn new() -> Option<Self> {
        if !test_kit::own_mounts_and_network() {
            return None;
        }
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        shell("ip link add lan up type bridge; ip addr add 192.0.2.9/24 dev lan");
        shell("ip link add far up type bridge; ip addr add 198.51.100.9/24 dev far");
        bridge::enable_forwarding().unwrap();
        let plugged = |name, address: &str, link: &str, routes: &str| {
            let host = Host::new(dir, name, address);
            let path = host.namespace.path().display();
            shell(&format!("ip link add to-{name} up master {link} type veth peer name eth1 netns {path}"));
            host.shell(&format!(
                "ip addr add {address}/24 dev eth1; ip link set eth1 up; ip route add {routes}"
            ));
            host
        };
        let node = |name, range, address, link, routes| Node {
            name,
            range,
            host: plugged(name, address, link, routes),
        };
        let nodes = vec![
            node("a", "10.244.0.0/24", "192.0.2.1", "lan", "198.51.100.0/24 via 192.0.2.9"),
            node("b", "10.244.1.0/24", "192.0.2.2", "lan", "default via 192.0.2.9"),
            node("c", "10.244.2.0/24", "198.51.100.3", "far", "default via 198.51.100.9"),
        ];
        let outside = plugged("outside", "192.0.2.7", "lan", "198.51.100.0/24 via 192.0.2.9");
        let a = &nodes[0].host;
        let workstation = Host::new(dir, "workstation", "10.0.2.2");
        a.shell(&format!(
            "ip link add eth0 up type veth peer name eth0 netns {}",
            workstation.namespace.path().display()
        ));
        workstation.shell("ip addr add 10.0.2.2/24 dev eth0; ip link set eth0 up");
        a.shell("ip addr add 10.0.2.15/24 dev eth0; ip route add default via 10.0.2.2");
        for node in &nodes {
            node.host
                .within(|| kube_network::prepare(&node.settings("10.96.0.0/16"), &node.exec_root(dir)))
                .unwrap();
        }
        let pods =
            [(0_usize, "a1"), (0, "a2"), (1, "b1"), (2, "c1")].map(|(node, name)| nodes[node].pod(dir, name));
        let container = container(dir, a);
        let services = watch::Sender::default();
        let slices = watch::Sender::default();
        let rig = Self {
            nodes,
            pods,
            container,
            outside,
            workstation,
            services,
            slices,
            running: Vec::new(),
            dir: temporary,
        };
        rig.publish(&[]);
        Some(rig)
    }

    /// Starts `kube_network::run` on each node, and waits until the nodes have their routes.
    pub(crate) fn start(&mut self, service_range: &str) {
        self.launch(&|node, caches| kube_network::run(node.settings(service_range), caches));
    }

    /// Runs an agent on each node. The agents read their policies from `server`. If `server` has Node objects, the
    /// agents read their Nodes from it too.
    pub(crate) fn start_agents(&mut self, server: &ApiServer, encrypt: bool) {
        let dir = self.dir.path().to_owned();
        self.launch(&|node, mut caches| {
            let mut agent =
                Agent::new(node.settings("10.96.0.0/16"), &node.exec_root(&dir), [10, 96, 0, 10].into());
            agent.encrypt = encrypt;
            node.host.within(|| agent.prepare()).unwrap();
            let client = Client::new(&format!("http://{}", node.host.within(|| server.listen())), None, None);
            let (nodes, watching) = client.cache(objects::Node::PATH);
            if !server.objects("Node").is_empty() {
                caches.nodes = nodes;
            }
            let running = agent.run(caches, client.clone(), client);
            Box::pin(async move {
                tokio::join!(watching, running);
            })
        });
    }

    /// Adds another pod on node a, in the namespace `default`. The pod's name is also its UID.
    pub(crate) fn add_pod(&self, name: &'static str) -> Host {
        self.nodes[0].pod(self.dir.path(), name)
    }

    fn launch(&mut self, task: &dyn Fn(&Node, Caches) -> BoxFuture<'static, ()>) {
        let nodes = watch::channel(snapshot(self.nodes.iter().map(Node::object))).1;
        let caches =
            Caches { nodes, services: self.services.subscribe(), endpoint_slices: self.slices.subscribe() };
        for node in &self.nodes {
            // The runtime's threads inherit the namespace.
            let runtime =
                || tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
            let runtime = node.host.within(runtime).unwrap();
            runtime.spawn(task(node, caches.clone()));
            self.running.push(runtime);
        }
        for node in &self.nodes {
            let routes = || node.host.shell("ip route show proto 244").lines().count();
            eventually("the routes", LIMIT, || test_kit::equal!(routes(), self.nodes.len() + 1));
        }
    }

    pub(crate) fn stop(&mut self) {
        self.running.clear();
    }

    pub(crate) fn publish(&self, services: &[Service]) {
        self.slices.send_replace(snapshot(services.iter().map(Service::slice)));
        self.services.send_replace(snapshot(services.iter().map(Service::object)));
    }
}

fn snapshot<T: Object>(objects: impl Iterator<Item = Value>) -> Snapshot<T> {
    objects.map(|object| T::decode(object).unwrap()).collect()
}

impl Node {
    pub(crate) fn object(&self) -> Value {
        let status = json!({"addresses": [{"type": "InternalIP", "address": self.host.address}]});
        json!({"metadata": {"name": self.name}, "spec": {"podCIDR": self.range}, "status": status})
    }

    fn settings(&self, service_range: &str) -> Settings {
        Settings {
            node_name: self.name.into(),
            node_address: self.host.address,
            pods: "10.244.0.0/16".parse().unwrap(),
            services: service_range.parse().unwrap(),
            dns_port: 10053,
            cni: false,
            always_tunnel: false,
        }
    }

    fn exec_root(&self, dir: &Path) -> PathBuf {
        dir.join(format!("engine-{}", self.name))
    }

    /// Attaches a pod. Each call uses a new engine, as after a restart.
    fn pod(&self, dir: &Path, name: &'static str) -> Host {
        let mut host = Host::new(dir, name, "0.0.0.0");
        let root = self.exec_root(dir);
        let addresses = self.host.within(|| {
            let network = PodNetwork::open(&root.join("pods"), &root).unwrap();
            network.set_range(self.range).unwrap();
            let pod = Pod {
                id: name,
                name,
                namespace: "default",
                uid: name,
                annotations: &BTreeMap::new(),
                ports: &[],
            };
            network.attach(&pod, &host.namespace).unwrap()
        });
        host.address = addresses[0].to_string().parse().unwrap();
        host
    }
}

fn container(dir: &Path, node: &Host) -> Host {
    let host = Host::new(dir, "container", "172.17.0.2");
    let pool = Some(Pool::new("172.17.0.0/16".parse().unwrap(), None, None));
    let network =
        Network { bridge: "docker0".into(), pool, icc: true, masquerade: true, ..Network::default() };
    let endpoint = Endpoint {
        address: Some(host.address),
        prefix: 16,
        gateway: Some(Ipv4Addr::new(172, 17, 0, 1)),
        mac: mac_of(host.address),
        host_interface: "veth-docker".into(),
        interface: "eth0".into(),
        ..Endpoint::default()
    };
    node.within(|| {
        bridge::ensure(&network).unwrap();
        host.namespace.connect(&endpoint, &network, DefaultRoutes { ipv4: true, ipv6: false }).unwrap();
        Firewall::new().set_networks(vec![network.clone()]).unwrap();
    });
    host
}

impl Host {
    fn new(dir: &Path, name: &'static str, address: &str) -> Self {
        let namespace = Netns::create(&dir.join(name)).unwrap();
        let host = Self { name, address: address.parse().unwrap(), namespace };
        host.serve(Ipv4Addr::UNSPECIFIED, 8080);
        host
    }

    pub(crate) fn serve(&self, address: Ipv4Addr, port: u16) {
        let name = self.name;
        let address = (address, port);
        let (tcp, udp) =
            self.within(|| (TcpListener::bind(address).unwrap(), UdpSocket::bind(address).unwrap()));
        std::thread::spawn(move || {
            while let Ok((mut client, peer)) = tcp.accept() {
                let _ = client.write_all(format!("{name} {}", peer.ip()).as_bytes());
            }
        });
        std::thread::spawn(move || {
            while let Ok((_, peer)) = udp.recv_from(&mut [0; 16]) {
                let _ = udp.send_to(format!("{name} {}", peer.ip()).as_bytes(), peer);
            }
        });
    }

    pub(crate) fn within<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        self.namespace.run(|| Ok(work())).unwrap()
    }

    pub(crate) fn shell(&self, script: &str) -> String {
        self.within(|| shell(script))
    }

    pub(crate) fn at(&self, port: u16) -> String {
        format!("{}:{port}", self.address)
    }

    fn connect(&self, to: &str, limit: Duration) -> io::Result<TcpStream> {
        self.within(|| TcpStream::connect_timeout(&to.parse().unwrap(), limit))
    }

    /// Connects over TCP, and returns the server's answer.
    pub(crate) fn tcp(&self, to: &str) -> io::Result<String> {
        self.send(to, "")
    }

    pub(crate) fn send(&self, to: &str, request: &str) -> io::Result<String> {
        let mut stream = self.connect(to, ANSWER)?;
        let mut text = String::new();
        stream.set_read_timeout(Some(ANSWER))?;
        stream.write_all(request.as_bytes())?;
        stream.read_to_string(&mut text).map(|_| text)
    }

    pub(crate) fn answers(&self, to: &str) -> bool {
        self.connect(to, SILENCE).is_ok()
    }

    pub(crate) fn is_ignored(&self, to: &str) -> bool {
        self.connect(to, SILENCE).is_err_and(|error| error.kind() == ErrorKind::TimedOut)
    }

    pub(crate) fn socket(&self) -> UdpSocket {
        self.within(|| UdpSocket::bind("0.0.0.0:0").unwrap())
    }

    pub(crate) fn udp(&self, to: &str) -> io::Result<String> {
        datagram(&self.socket(), to, 1)
    }
}

/// Sends a datagram of `length` bytes, and returns the answer.
pub(crate) fn datagram(socket: &UdpSocket, to: &str, length: usize) -> io::Result<String> {
    let mut answer = [0; 64];
    socket.set_read_timeout(Some(ANSWER))?;
    socket.connect(to)?;
    socket.send(&vec![0; length])?;
    socket.recv(&mut answer).map(|length| String::from_utf8_lossy(&answer[..length]).into_owned())
}

fn shell(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
