//! Determines the ports that a container requests and formats them for the API.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use engine_api::host_config::{PortBinding, PortMap};
use engine_types::network::{Protocol, PublishedPort};
use engine_types::{Error, Result};

use crate::record::Record;

/// One requested port.
pub struct PortRequest {
    pub container_port: u16,
    pub protocol: Protocol,
    pub host_ip: Option<IpAddr>,
    pub range: Option<RangeInclusive<u16>>,
}

/// Returns the ports to publish, including every exposed port with `-P`. Requests for a fixed host port come first.
pub fn requested(record: &Record) -> Result<Vec<PortRequest>> {
    let mut bindings = record.host.port_bindings.clone().unwrap_or_default();
    if record.host.publish_all_ports {
        for port in record.config.exposed_ports.keys() {
            let own = bindings.entry(port.clone()).or_default();
            if own.is_empty() {
                own.push(PortBinding::default());
            }
        }
    }
    let mut all = Vec::new();
    for (port, bindings) in bindings {
        let (container_port, protocol) = parse_port(&port)?;
        for binding in bindings {
            let host_ip = match binding.host_ip.as_str() {
                "" => None,
                text => Some(text.parse().map_err(|_| Error::bad(format!("invalid IP address: {text}")))?),
            };
            let range = parse_range(&binding.host_port)?;
            all.push(PortRequest { container_port, protocol, host_ip, range });
        }
    }
    all.sort_by_key(|one| one.range.as_ref().is_none_or(|range| range.start() != range.end()));
    Ok(all)
}

/// Parses a port such as `80` or `80/udp`.
pub fn parse_port(text: &str) -> Result<(u16, Protocol)> {
    let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let wrong = || Error::bad(format!("invalid port specification: \"{text}\""));
    let protocol = match protocol {
        "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        "sctp" => return Err(Error::bad(format!("publishing {text} is not supported: use tcp or udp"))),
        _ => return Err(wrong()),
    };
    let wrong = |_| Error::bad(format!("invalid port specification: \"{number}\""));
    Ok((number.parse().map_err(wrong)?, protocol))
}

/// Validates an exposed port or range of any protocol, such as `80`, `80/tcp` or `80-90/udp`.
pub fn parse_exposed(text: &str) -> Result<(), String> {
    let number = text.split_once('/').map_or(text, |(number, _)| number);
    match parse_range(number) {
        Ok(Some(_)) => Ok(()),
        _ => Err(format!("invalid port specification: \"{number}\"")),
    }
}

/// Parses a host port or range, such as `8080` or `8000-8010`. `None` means any port.
pub fn parse_range(text: &str) -> Result<Option<RangeInclusive<u16>>> {
    if text.is_empty() || text == "0" {
        return Ok(None);
    }
    let (low, high) = text.split_once('-').unwrap_or((text, text));
    match (low.parse(), high.parse()) {
        (Ok(low), Ok(high)) if low <= high => Ok(Some(low..=high)),
        _ => Err(Error::bad(format!("invalid port specification: \"{text}\""))),
    }
}

/// Converts published ports to the form that inspect shows.
pub fn shown(published: &[PublishedPort]) -> PortMap {
    let mut shown: BTreeMap<String, Vec<PortBinding>> = BTreeMap::new();
    for port in published {
        let protocol = if port.protocol == Protocol::Tcp { "tcp" } else { "udp" };
        shown
            .entry(format!("{}/{protocol}", port.container_port))
            .or_default()
            .push(PortBinding { host_ip: port.host_ip.to_string(), host_port: port.host_port.to_string() });
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_and_ranges() {
        assert_eq!(parse_port("80/udp").unwrap(), (80, Protocol::Udp));
        assert_eq!(parse_port("80").unwrap(), (80, Protocol::Tcp));
        assert!(parse_port("x").is_err() && parse_port("80/foo").is_err());
        assert_eq!(parse_range("80-90").unwrap(), Some(80..=90));
        assert_eq!(parse_range("").unwrap(), None);
        assert!(parse_range("90-80").is_err());
    }
}
