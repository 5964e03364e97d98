//! The specification's records for a small cluster, and who may query them.

use engine_net::dual_stack::zone::{A, AAAA, PTR, encode_name};
use kube_client::Snapshot;
use kube_client::objects::{EndpointSlice, Node, Object, Service};
use kube_core::Version;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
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
        endpoint_slices: watch::channel([slice("db", 0), slice("peers", 1)].into_iter().collect()).1,
    };
    (Cluster::new(caches, &Settings::new("k", Version::DEFAULT)), sender)
}

/// The answer as text, with `@` for `n.svc.cluster.local`.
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

#[tokio::test]
async fn it_answers_on_both_sockets_and_completes_an_alias_upstream() {
    if !test_kit::own_mounts_and_network() {
        return;
    }
    let (mut cluster, _sender) = cluster();
    let resolv_conf = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&resolv_conf, "nameserver 127.0.0.53\n").unwrap();
    cluster.resolv_conf = resolv_conf.path().into();
    let cluster = Arc::new(cluster);
    let upstream = UdpSocket::bind("127.0.0.53:53").await.unwrap();
    let upstream = async {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = upstream.recv_from(&mut buffer).await {
            assert!(buffer[12..].starts_with(&encode_name("example.com")));
            let mut response =
                [&buffer[..length], &[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 9, 0, 4, 192, 0, 2, 1]].concat();
            (response[2], response[7]) = (0x81, 1);
            upstream.send_to(&response, client).await.unwrap();
        }
    };
    let query =
        |name| [&[7, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0][..], &encode_name(name), &[0, 1, 0, 1]].concat();
    let client = async {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let mut buffer = [0; 512];
        for (name, code, count, end) in [
            ("Web.N.svc.cluster.local", 0, 1, [10, 96, 0, 5]),
            ("example.com.svc.cluster.local", 3, 0, [0, 0, 0, 5]),
            ("example.com", 0, 1, [192, 0, 2, 1]),
            ("out.n.svc.cluster.local", 0, 2, [192, 0, 2, 1]),
        ] {
            socket.send_to(&query(name), (Ipv4Addr::LOCALHOST, PORT)).await.unwrap();
            let length = socket.recv(&mut buffer).await.unwrap();
            assert_eq!(
                (buffer[3] & 15, buffer[7], &buffer[length - 4..length]),
                (code, count, &end[..]),
                "{name}"
            );
        }
        let mut stream = tokio::net::TcpStream::connect((Ipv4Addr::LOCALHOST, PORT)).await.unwrap();
        let query = query("web.n.svc.cluster.local");
        stream.write_all(&[&[0, query.len() as u8], &query[..]].concat()).await.unwrap();
        let mut response = vec![0; stream.read_u16().await.unwrap().into()];
        stream.read_exact(&mut response).await.unwrap();
        assert!(response.ends_with(&[10, 96, 0, 5]));
    };
    tokio::select! {
        biased;
        ended = serve(&cluster, Ipv4Addr::LOCALHOST) => panic!("{ended:?}"),
        () = upstream => panic!("the upstream server ended"),
        done = tokio::time::timeout(Duration::from_secs(30), client) => done.unwrap(),
    }
}
