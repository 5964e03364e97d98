//! Computes the firewall openings that one container needs.
//!
//! The openings depend only on the container and its link targets, so the cost of a start does not grow with the number
//! of containers.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use engine_options::Config;
use engine_types::network::{Link, Openings};
use engine_types::{Error, Result};

use crate::network::links::KnownLink;
use crate::network::ports;
use crate::record::Record;

/// Returns the ports to open: the container's published ports and, with `--icc=false`, the exposed ports of its link
/// targets on `bridge`.
pub fn openings(config: &Config, record: &Record, bridge: &str, links: &[KnownLink]) -> Openings {
    if !config.firewall {
        return Openings::default();
    }
    let ports = record.published.iter().filter(|port| config.firewall6 || port.host_ip.is_ipv4());
    let id = record.networks.get("bridge").map(|settings| &settings.network_id);
    let own = record.endpoints.iter().find(|endpoint| Some(&endpoint.network) == id);
    let links = match own.and_then(|endpoint| endpoint.address) {
        Some(from) if !config.icc => links.iter().flat_map(|link| link_rules(bridge, from, link)).collect(),
        _ => Vec::new(),
    };
    Openings { ports: ports.cloned().collect(), links }
}

fn link_rules(bridge: &str, from: Ipv4Addr, link: &KnownLink) -> impl Iterator<Item = Link> {
    let exposed = link.target.config.exposed_ports.keys().filter_map(|port| ports::parse_port(port).ok());
    exposed.map(move |(port, protocol)| Link {
        bridge: bridge.to_owned(),
        from,
        to: link.address,
        protocol,
        port,
    })
}

/// Returns the source address that a network's options set for outgoing packets, if any. That address is used instead
/// of masquerading.
pub fn source_address(options: &BTreeMap<String, String>) -> Result<Option<Ipv4Addr>> {
    const KEY: &str = "com.docker.network.host_ipv4";
    let parse = |value: &String| {
        value.parse().map_err(|_| Error::bad(format!("failed to parse {KEY} value: {value} (nil ip)")))
    };
    options.get(KEY).map(parse).transpose()
}
