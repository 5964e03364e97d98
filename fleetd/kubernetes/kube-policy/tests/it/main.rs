//! Evaluates compiled filters as nftables would. The tests compare the results with a naive model, and cover cases in
//! which the API's data is late or missing.

mod model;

use std::net::{Ipv4Addr, SocketAddrV4};

use kube_policy::{Cluster, Condition, End, Filter, Node, Verdict};
use serde_json::{Value, from_value, json};

use model::{Connection, PORTS, PROTOCOLS, World};

const OUTSIDE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 7);
const DNS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(192, 0, 2, 1), 10053);
const SERVER: Ipv4Addr = address(0, 2);
const CLIENT: Ipv4Addr = address(1, 2);

#[test]
fn filters_decide_as_the_model_does() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let first = number("POLICY_SEED", 0);
    let pods = [address(0, 2), address(0, 3), address(0, 4), address(1, 2), address(1, 3)];
    let hosts = [&pods[..], &[OUTSIDE]].concat();
    let mut connections = Vec::new();
    for (&from, &to) in hosts.iter().flat_map(|from| hosts.iter().map(move |to| (from, to))) {
        for protocol in PROTOCOLS {
            connections.extend(PORTS.map(|port| Connection { from, to, protocol, port }));
        }
    }
    for seed in first..first + number("POLICY_SEEDS", 200) {
        let world = World::random(seed, &pods, OUTSIDE);
        let filters = [0, 1].map(|number| (number, compile(&world, &node(number))));
        for &connection in &connections {
            let is_on_path = |node| [connection.from, connection.to].iter().any(|it| it.octets()[2] == node);
            let arrives =
                filters.iter().all(|(node, filter)| !is_on_path(*node) || passes(filter, connection));
            assert_eq!(arrives, world.allows(connection), "POLICY_SEED={seed}: {connection:?}");
        }
    }
}

#[test]
fn dns_counts_as_a_pod_of_coredns() {
    let system = json!({"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}});
    let app = |name: &str| json!({"matchLabels": {"k8s-app": name}});
    let to_block = |cidr: &str| json!({"to": [{"ipBlock": {"cidr": cidr}}]});
    for (rule, expected) in [
        (json!({"ports": [{"protocol": "UDP", "port": 53}]}), [true, false]),
        (json!({"ports": [{"protocol": "TCP", "port": "dns-tcp"}]}), [false, true]),
        (json!({"ports": [{"protocol": "UDP", "port": 1024, "endPort": 65535}]}), [false; 2]),
        (json!({"to": [{"namespaceSelector": system, "podSelector": app("kube-dns")}]}), [true; 2]),
        (json!({"to": [{"namespaceSelector": system, "podSelector": app("other")}]}), [false; 2]),
        (json!({"to": [{"podSelector": app("kube-dns")}]}), [false; 2]),
        (to_block("10.096.0.10/32"), [true; 2]),
        (to_block("10.244.0.0/16"), [true; 2]),
        (to_block("203.0.113.0/24"), [false; 2]),
    ] {
        let mut world = guarded();
        world.namespaces.push(json!({"metadata": {"name": "kube-system", "labels": system["matchLabels"]}}));
        world.policies[0]["spec"] = json!({"policyTypes": ["Egress"], "egress": [rule]});
        let filter = compile(&world, &node(0));
        let query = |protocol| Connection { from: SERVER, to: *DNS.ip(), protocol, port: DNS.port() };
        assert_eq!(["UDP", "TCP"].map(|protocol| passes(&filter, query(protocol))), expected, "{rule}");
    }
}

#[test]
fn an_address_carries_no_rights_of_a_pod_that_does_not_hold_it() {
    let is_let_in = |change: fn(&mut Vec<Value>)| {
        let mut world = guarded();
        change(&mut world.pods);
        reaches_server(&compile(&world, &node(0)), CLIENT)
    };
    assert!(is_let_in(|pods| pods[1]["metadata"]["deletionTimestamp"] = "1".into()), "it is still stopping");
    assert!(!is_let_in(|pods| pods[1]["status"]["phase"] = "Succeeded".into()));
    assert!(!is_let_in(|pods| pods[1]["spec"]["hostNetwork"] = true.into()));
    assert!(!is_let_in(|pods| {
        pods.insert(0, pod("successor", CLIENT));
        pods[0]["metadata"]["creationTimestamp"] = "2".into();
    }));
}

#[test]
fn the_runtime_knows_addresses_better_than_the_api() {
    // After a reboot, the two pods have swapped addresses, but the API still shows the old ones.
    let mut world = guarded();
    let mut node = node(0);
    let neighbour = address(0, 3);
    world.pods = vec![pod("server", neighbour), pod("client", SERVER)];
    world.pods[1]["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "static"});
    node.add_sandbox(SERVER, "n", "server");
    node.add_sandbox(neighbour, "n", "static");
    node.add_sandbox(address(0, 4), "n", "unlisted");
    node.add_sandbox(address(0, 5), "without-policies", "unlisted");
    let filter = compile(&world, &node);
    assert!(reaches_server(&filter, neighbour) && !reaches_server(&filter, OUTSIDE));
    assert_eq!(filter.unknown, [address(0, 4)].into());
    assert!(filter.ingress.keys().eq(&[SERVER, address(0, 4)]) && filter.egress.keys().eq(&filter.unknown));
}

#[test]
fn what_is_not_known_allows_nothing() {
    for rule in [
        json!({"from": [{"serviceAccountSelector": {}}]}),
        json!({"from": [{"namespaceSelector": {"matchExpressions": [{"key": "a", "operator": "DoesNotExist"}]}}]}),
        json!({"from": [{"ipBlock": {"cidr": "0.0.0.0/0", "except": ["::ffff:10.0.0.0/104"]}}]}),
        json!({"ports": [{"protocol": "QUIC"}]}),
        json!({"ports": [{"port": "undeclared"}]}),
    ] {
        let mut world = guarded();
        world.policies[0]["spec"]["ingress"] = json!([rule]);
        assert!(!reaches_server(&compile(&world, &node(0)), CLIENT), "{rule}");
    }
}

#[test]
fn the_longest_names_fit_and_stay_apart() {
    let mut world = guarded();
    world.policies.push(world.policies[0].clone());
    world.policies[0]["spec"]["ingress"] = json!([]);
    for (index, object) in world.policies.iter_mut().chain(&mut world.pods).enumerate() {
        object["metadata"]["namespace"] = "n".repeat(63).into();
        object["metadata"]["name"] = format!("{index:0253}").into();
        object["metadata"]["uid"] = format!("{index:036}").into();
    }
    let filter = compile(&world, &node(0));
    assert!(reaches_server(&filter, CLIENT) && !reaches_server(&filter, OUTSIDE));
    assert!(filter.chains.keys().chain(filter.sets.keys()).all(|name| name.len() < 256));
}

const fn address(node: u8, pod: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 244, node, pod)
}

fn node(number: u8) -> Node {
    Node::new(address(number, 0)..=address(number, 255), Ipv4Addr::new(10, 96, 0, 10), DNS)
}

fn pod(name: &str, address: Ipv4Addr) -> Value {
    json!({"metadata": {"namespace": "n", "uid": name, "labels": {"app": name}}, "status": {"podIP": address}})
}

/// Returns a cluster in which only the client may connect to the server.
fn guarded() -> World {
    let app = |name: &str| json!({"matchLabels": {"app": name}});
    let ingress = json!([{"from": [{"podSelector": app("client")}]}]);
    let spec = json!({"podSelector": app("server"), "policyTypes": ["Ingress"], "ingress": ingress});
    World {
        pods: vec![pod("server", SERVER), pod("client", CLIENT)],
        policies: vec![json!({"metadata": {"namespace": "n", "name": "p"}, "spec": spec})],
        ..World::default()
    }
}

fn compile(world: &World, node: &Node) -> Filter {
    let policies: Vec<_> = from_value(json!(world.policies)).unwrap();
    let pods: Vec<_> = from_value(json!(world.pods)).unwrap();
    let namespaces: Vec<_> = from_value(json!(world.namespaces)).unwrap();
    let mut cluster = Cluster::default();
    cluster.policies = policies.iter().collect();
    cluster.pods = pods.iter().collect();
    cluster.namespaces = namespaces.iter().collect();
    kube_policy::compile(&cluster, node)
}

fn reaches_server(filter: &Filter, from: Ipv4Addr) -> bool {
    passes(filter, Connection { from, to: SERVER, protocol: "TCP", port: 80 })
}

fn passes(filter: &Filter, packet: Connection) -> bool {
    let chains = [filter.egress.get(&packet.from), filter.ingress.get(&packet.to)];
    chains.into_iter().flatten().all(|chain| run(filter, chain, packet).unwrap_or(true))
}

fn run(filter: &Filter, chain: &str, packet: Connection) -> Option<bool> {
    let at = |end: &End| if *end == End::Source { packet.from } else { packet.to };
    let holds = |condition: &Condition| match condition {
        Condition::Between(end, range) => range.contains(&at(end)),
        Condition::InSet(end, set) => filter.sets[set].contains(&at(end)),
        Condition::Ports(protocol, ports) => {
            matches!((protocol, packet.protocol), (6, "TCP") | (17, "UDP") | (132, "SCTP"))
                && ports.contains(&packet.port)
        }
        other => panic!("{other:?}"),
    };
    let mut matching = filter.chains[chain].iter().filter(|(conditions, _)| conditions.iter().all(holds));
    matching.find_map(|(_, verdict)| match verdict {
        Verdict::Jump(next) => run(filter, next, packet),
        other => Some(*other == Verdict::Accept),
    })
}
