//! Tests the firewall openings that a container gets under different engine settings.

use std::net::Ipv4Addr;

use engine_types::network::{Endpoint, Link, Protocol, PublishedPort};
use serde_json::json;

use super::engine;
use crate::network::firewall::openings;
use crate::network::links::KnownLink;
use crate::record::Record;

#[test]
fn ports_and_links_are_opened_as_the_settings_allow() {
    let from = Ipv4Addr::new(10, 0, 0, 2);
    let to = Ipv4Addr::new(10, 0, 0, 3);
    let port = |host_ip: &str| PublishedPort {
        protocol: Protocol::Tcp,
        host_ip: host_ip.parse().unwrap(),
        host_port: 8080,
        container_ip: from.into(),
        container_port: 80,
        bridge: "docker0".into(),
    };
    let endpoint = |network: &str, address| Endpoint {
        network: network.into(),
        address: Some(address),
        ..Endpoint::default()
    };
    let record = Record {
        networks: serde_json::from_value(json!({ "bridge": { "NetworkID": "default" } })).unwrap(),
        endpoints: vec![endpoint("other", Ipv4Addr::new(10, 1, 0, 2)), endpoint("default", from)],
        published: vec![port("0.0.0.0"), port("::")],
        ..Record::default()
    };
    let target = serde_json::from_value(json!({ "config": { "ExposedPorts": { "53/udp": {} } } })).unwrap();
    let links = [KnownLink { address: to, alias: "dns".into(), target }];
    let rule = Link { bridge: "docker0".into(), from, to, protocol: Protocol::Udp, port: 53 };
    for (daemon, published, rules) in [
        ("{}", 2, vec![]),
        (r#"{"ip6tables": false}"#, 1, vec![]),
        (r#"{"iptables": false}"#, 0, vec![]),
        (r#"{"icc": false}"#, 2, vec![rule]),
    ] {
        let opened = openings(&engine(daemon), &record, "docker0", &links);
        assert_eq!((&opened.ports[..], opened.links), (&record.published[..published], rules), "{daemon}");
    }
}
