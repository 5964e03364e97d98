//! Tests the records that the specification requires for a small cluster, and which clients may query them.

use std::cell::RefCell;
use std::net::SocketAddrV4;

use engine_net::dual_stack::zone::{A, AAAA, PTR, encode_name};
use kube_client::Snapshot;
use kube_client::objects::{EndpointSlice, Node, Object, Service};
use kube_core::Version;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::watch;

use super::*;
use crate::zone::{CNAME, NS, SOA, SRV, TXT, decode_name};

fn service(name: &str, spec: Value) -> Service {
    Service::decode(json!({"metadata": {"name": name, "namespace": "n"}, "spec": spec})).unwrap()
}

fn slice(service: &str, subnet: u8) -> EndpointSlice {
    let endpoint = |last: u8, host: &str, ready: bool| json!({"addresses": [format!("10.244.{subnet}.{last}")], "hostname": host, "conditions": {"ready": ready}});
    EndpointSlice::decode(json!({
        "metadata": {"name": service, "namespace": "n", "labels": {"kubernetes.io/service-name": service}},
        "ports": [{"name": "sql", "protocol": "TCP", "port": 5432}],
        "endpoints": [endpoint(2, "db-0", true), endpoint(3, "db-1", false), endpoint(4, "", true)],
    }))
    .unwrap()
}

fn cluster() -> (Cluster, watch::Sender<Snapshot<Service>>) {
    let alias = |name, target: &str| service(name, json!({"type": "ExternalName", "externalName": target}));
    let services = [
        service(
            "web",
            json!({"clusterIP": "10.96.0.5", "ports": [{"name": "http", "protocol": "TCP", "port": 80}]}),
        ),
        service("db", json!({"clusterIP": "None"})),
        service("peers", json!({"clusterIP": "None", "publishNotReadyAddresses": true})),
        service("empty", json!({"clusterIP": "None"})),
        alias("out", "example.com."),
        alias("in", "web.n.svc.cluster.local"),
        alias("loop", "loop.n.svc.cluster.local"),
    ];
    let (sender, services) = watch::channel(services.into_iter().collect());
    let node = json!({"status": {"addresses": [{"type": "InternalIP", "address": "198.51.100.7"}]}});
    let caches = Caches {
        nodes: watch::channel(Node::decode(node).into_iter().collect()).1,
        services,
        endpoint_slices: watch::channel(
            [slice("db", 0), slice("peers", 1), slice("web", 2)].into_iter().collect(),
        )
        .1,
    };
    (Cluster::new(caches, &Settings::new("k", Version::DEFAULT)), sender)
}

/// Looks up `name` in the cluster's zone, and returns the answer as text. In both the name and the answer, `@` stands
/// for `n.svc.cluster.local`.
fn dig(cluster: &Cluster, name: &str, kind: u16) -> String {
    let Some(answer) = cluster.zone_answer(&name.replace('@', "n.svc.cluster.local"), kind) else {
        return "forwarded".into();
    };
    if answer.has_failed {
        return "SERVFAIL".into();
    }
    if answer.answers.is_empty() {
        assert_eq!(answer.authority[0].kind, SOA);
        return if answer.is_missing { "NXDOMAIN" } else { "no data" }.into();
    }
    let mut words = Vec::from_iter(answer.unresolved.map(|name| format!("then {name}")));
    for record in answer.answers.iter().chain(&answer.additional) {
        words.push(match (record.kind, &record.data[..]) {
            (A, [a, b, c, d]) => format!("{a}.{b}.{c}.{d}"),
            (SRV, [_, _, _, _, high, low, name @ ..]) => {
                format!("{}:{}", decode_name(name), u16::from_be_bytes([*high, *low]))
            }
            (_, name) => decode_name(name),
        });
    }
    words.sort();
    words.join(" ").replace("n.svc.cluster.local", "@")
}

#[test]
fn the_records_are_those_of_the_specification() {
    let (cluster, _sender) = cluster();
    for (name, kind, expected) in [
        ("web.@", A, "10.96.0.5"),
        ("web.@", AAAA, "no data"),
        ("_http._tcp.web.@", SRV, "10.96.0.5 web.@:80"),
        ("_http._udp.web.@", SRV, "NXDOMAIN"),
        ("5.0.96.10.in-addr.arpa", PTR, "web.@"),
        ("db-0.web.@", A, "10.244.2.2"),
        ("2.2.244.10.in-addr.arpa", PTR, "db-0.web.@"),
        ("3.2.244.10.in-addr.arpa", PTR, "NXDOMAIN"),
        ("4.2.244.10.in-addr.arpa", PTR, "NXDOMAIN"),
        ("db.@", A, "10.244.0.2 10.244.0.4"),
        ("db-0.db.@", A, "10.244.0.2"),
        ("db-1.db.@", A, "NXDOMAIN"),
        ("10-244-0-4.db.@", A, "10.244.0.4"),
        ("_sql._tcp.db.@", SRV, "10-244-0-4.db.@:5432 10.244.0.2 10.244.0.4 db-0.db.@:5432"),
        ("2.0.244.10.in-addr.arpa", PTR, "db-0.db.@"),
        ("db-1.peers.@", A, "10.244.1.3"),
        ("empty.@", A, "NXDOMAIN"),
        ("out.@", A, "example.com then example.com"),
        ("out.@", CNAME, "example.com"),
        ("in.@", A, "10.96.0.5 web.@"),
        ("loop.@", A, "SERVFAIL"),
        ("10-244-7-7.n.pod.cluster.local", A, "10.244.7.7"),
        ("10-244-7.n.pod.cluster.local", A, "NXDOMAIN"),
        ("dns-version.cluster.local", TXT, "1.1.0"),
        ("cluster.local", NS, "ns.dns.cluster.local"),
        ("cluster.local", SOA, "ns.dns.cluster.local"),
        ("@", A, "no data"),
        ("example.com.@", A, "NXDOMAIN"),
        ("9.9.244.10.in-addr.arpa", PTR, "NXDOMAIN"),
        ("1.2.0.192.in-addr.arpa", PTR, "forwarded"),
        ("mycluster.local", A, "forwarded"),
    ] {
        assert_eq!(dig(&cluster, name, kind), expected, "{name} {kind}");
    }
}

#[test]
fn the_next_query_sees_a_change_and_nothing_is_denied_before_the_first_list() {
    let (cluster, sender) = cluster();
    assert_eq!(dig(&cluster, "new.@", A), "NXDOMAIN");
    sender.send_replace([service("new", json!({"clusterIP": "10.96.0.6"}))].into_iter().collect());
    assert_eq!(dig(&cluster, "new.@", A), "10.96.0.6");
    sender.send_replace(Snapshot::default());
    assert_eq!(dig(&cluster, "new.@", A), "SERVFAIL");
}

#[test]
fn only_pods_and_nodes_are_served() {
    let (cluster, _sender) = cluster();
    for (client, served) in [
        ("10.244.3.4", true),
        ("198.51.100.7", true),
        ("127.0.0.1", true),
        ("198.51.100.8", false),
        ("10.245.0.9", false),
    ] {
        assert_eq!(cluster.serves(client.parse().unwrap()), served, "{client}");
    }
}

/// Runs `client` against the DNS server. `client` receives a list of the names that were forwarded to the upstream
/// server. The upstream server answers only names that end in `example.com`.
async fn with_server(client: impl AsyncFnOnce(&RefCell<Vec<String>>)) {
    if !test_kit::own_mounts_and_network() {
        return;
    }
    let (mut cluster, _sender) = cluster();
    let resolv_conf = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&resolv_conf, "nameserver 127.0.0.53\n").unwrap();
    cluster.resolv_conf = resolv_conf.path().into();
    let mut settings = cluster.settings.clone();
    settings.pod_range.address = Ipv4Addr::new(127, 0, 0, 0);
    cluster.clients = Clients::new(&settings);
    let cluster = Arc::new(cluster);
    let forwarded = RefCell::new(Vec::new());
    let upstream = UdpSocket::bind("127.0.0.53:53").await.unwrap();
    let upstream = async {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = upstream.recv_from(&mut buffer).await {
            let name = decode_name(&buffer[12..]);
            forwarded.borrow_mut().push(name.clone());
            if name.ends_with("example.com") {
                let mut response =
                    [&buffer[..length], &[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 99, 0, 4], &OUTSIDE].concat();
                response[2] = 0x81;
                response[7] = 1;
                upstream.send_to(&response, client).await.unwrap();
            }
        }
    };
    tokio::select! {
        biased;
        ended = serve(&cluster, *SERVER.ip()) => panic!("{ended:?}"),
        () = upstream => panic!("the upstream server ended"),
        done = tokio::time::timeout(Duration::from_secs(30), client(&forwarded)) => done.unwrap(),
    }
}

const SERVER: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::LOCALHOST, PORT);
const OUTSIDE: [u8; 4] = [192, 0, 2, 1];
const WEB: [u8; 4] = [10, 96, 0, 5];

fn query(name: &str) -> Vec<u8> {
    [&[7, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0][..], &encode_name(name), &[0, 1, 0, 1]].concat()
}

/// Queries `name` from the address `client`. Returns the response code, the number of answers and the last four bytes
/// of the response.
async fn look_up(client: &str, name: &str) -> (u8, u8, [u8; 4]) {
    let socket = UdpSocket::bind((client, 0)).await.unwrap();
    socket.send_to(&query(name), SERVER).await.unwrap();
    let mut buffer = [0; 512];
    let length = socket.recv(&mut buffer).await.unwrap();
    assert_eq!((&buffer[..2], decode_name(&buffer[12..]).as_str()), (&[7, 7][..], name));
    (buffer[3] & 15, buffer[7], *buffer[..length].last_chunk().unwrap())
}

/// Connects from `client`, and returns the connection once the server has answered a query on it.
async fn connect(client: &str) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddrV4::new(client.parse().unwrap(), 0).into())?;
    let mut stream = socket.connect(SERVER.into()).await?;
    let query = query("web.n.svc.cluster.local");
    stream.write_all(&[&[0, query.len() as u8], &query[..]].concat()).await?;
    let mut response = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut response).await?;
    assert!(response.ends_with(&WEB));
    Ok(stream)
}

#[tokio::test]
async fn it_completes_an_alias_upstream_and_forwards_a_name_once_for_all_pods() {
    with_server(async |forwarded| {
        for pod in ["127.0.0.2", "127.0.0.3"] {
            for (name, expected) in [
                ("Web.N.svc.cluster.local", (0, 1, WEB)),
                ("example.com.svc.cluster.local", (3, 0, [0, 0, 0, 5])),
                ("Example.com", (0, 1, OUTSIDE)),
                ("example.COM", (0, 1, OUTSIDE)),
                ("out.n.svc.cluster.local", (0, 2, OUTSIDE)),
            ] {
                assert_eq!(look_up(pod, name).await, expected, "{name}");
            }
        }
        assert_eq!(*forwarded.borrow(), ["example.com"]);
    })
    .await;
}

#[tokio::test]
async fn a_pod_with_unanswered_queries_and_idle_connections_does_not_affect_its_neighbour() {
    let busy = "127.0.0.2";
    let neighbour = "127.0.0.3";
    with_server(async |_| {
        let mut idle = Vec::new();
        for _ in 0..300 {
            idle.extend(connect(busy).await);
        }
        assert_eq!(idle.len(), 256);
        connect(neighbour).await.unwrap();

        let socket = UdpSocket::bind((busy, 0)).await.unwrap();
        for number in 0..300 {
            socket.send_to(&query(&format!("{number}.silent.test")), SERVER).await.unwrap();
            assert_eq!(look_up(neighbour, &format!("{number}.example.com")).await, (0, 1, OUTSIDE));
        }
        assert_eq!(look_up(busy, "0.example.com").await, (0, 1, OUTSIDE), "from the cache");
    })
    .await;
}
