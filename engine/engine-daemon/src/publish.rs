//! Publishes a container's ports on the host.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use engine_core::network::ports;
use engine_core::record::Record;
use engine_core::{Error, Result};
use engine_net::dual_stack::Ports;
use engine_net::dual_stack::model::PublishedPort;

/// The container's addresses in its gateway networks, to which published ports are forwarded.
#[derive(Debug, Clone, Default)]
pub(crate) struct Target {
    /// The container's IPv4 address and the bridge that it is on.
    pub(crate) ipv4: Option<(Ipv4Addr, String)>,
    pub(crate) ipv6: Option<(Ipv6Addr, String)>,
    /// The default host address for published ports. `None` means all addresses.
    pub(crate) host_address: Option<IpAddr>,
    /// Whether a relay may forward IPv6 clients to a container without IPv6.
    pub(crate) relay: bool,
}

impl Target {
    /// Returns the container address that receives the connections made to `host_ip`, and the name of the bridge that
    /// the address is on. Returns `None` if the container is unreachable from `host_ip`.
    fn behind(&self, host_ip: IpAddr) -> Option<(IpAddr, String)> {
        let v4 = || self.ipv4.as_ref().map(|(address, bridge)| (IpAddr::V4(*address), bridge.clone()));
        let v6 = || self.ipv6.as_ref().map(|(address, bridge)| (IpAddr::V6(*address), bridge.clone()));
        match host_ip {
            IpAddr::V4(_) => v4(),
            IpAddr::V6(_) if self.relay => v6().or_else(v4),
            IpAddr::V6(_) => v6(),
        }
    }

    /// Returns the host addresses to use for a port binding. An address is skipped if it cannot reach the container.
    /// That is not an error, because the address may become usable when the container joins another network.
    fn host_ips(&self, named: Option<IpAddr>) -> Vec<IpAddr> {
        let all = || {
            let v6 = engine_net::dual_stack::has_ipv6().then_some(IpAddr::V6(Ipv6Addr::UNSPECIFIED));
            [Some(IpAddr::V4(Ipv4Addr::UNSPECIFIED)), v6].into_iter().flatten().collect()
        };
        let mut ips: Vec<IpAddr> = named.or(self.host_address).map_or_else(all, |ip| vec![ip]);
        ips.retain(|ip| self.behind(*ip).is_some());
        ips
    }
}

/// Reserves the host ports that a container requests. Existing reservations are kept if they are still requested, and
/// released otherwise. On failure, `published` keeps the previous ports.
pub(crate) fn publish(
    ports: &Ports,
    record: &Record,
    target: &Target,
    published: &mut Vec<PublishedPort>,
) -> Result<()> {
    let wanted = ports::requested(record)?;
    let mut old = std::mem::take(published);
    for one in wanted {
        let taken = take(ports, &one, target, &mut old);
        match taken {
            Ok(taken) => published.extend(taken),
            Err(error) => {
                published.append(&mut old);
                return Err(Error::internal(format!(
                    "driver failed programming external connectivity on endpoint {} ({}): {error}",
                    record.name, record.id,
                )));
            }
        }
    }
    for port in old {
        ports.release(port.protocol, port.host_ip, port.host_port);
    }
    Ok(())
}

/// Reserves the same port number on all host addresses, reusing the container's previous number if it had one.
fn take(
    ports: &Ports,
    wanted: &ports::PortRequest,
    target: &Target,
    old: &mut Vec<PublishedPort>,
) -> std::result::Result<Vec<PublishedPort>, engine_net::dual_stack::NetError> {
    let ips = target.host_ips(wanted.host_ip);
    let Some(first) = ips.first() else { return Ok(Vec::new()) };
    let is_same = |port: &PublishedPort| {
        port.protocol == wanted.protocol
            && port.container_port == wanted.container_port
            && wanted.range.as_ref().is_none_or(|range| range.contains(&port.host_port))
    };
    let held = old.iter().find(|port| is_same(port) && port.host_ip == *first).map(|port| port.host_port);
    let is_kept =
        |port: &PublishedPort| is_same(port) && Some(port.host_port) == held && ips.contains(&port.host_ip);
    let mut missing = ips.clone();
    missing.retain(|ip| !old.iter().any(|port| is_kept(port) && port.host_ip == *ip));
    let range = held.map(|number| number..=number).or_else(|| wanted.range.clone());
    let host_port = match held {
        Some(number) if missing.is_empty() => number,
        _ => ports.reserve(wanted.protocol, &missing, range)?,
    };
    old.retain(|port| !is_kept(port));
    let leads = |host_ip: IpAddr| {
        let (container_ip, bridge) = target.behind(host_ip)?;
        let protocol = wanted.protocol;
        let container_port = wanted.container_port;
        Some(PublishedPort { protocol, host_ip, host_port, container_ip, container_port, bridge })
    };
    Ok(ips.into_iter().filter_map(leads).collect())
}

/// Starts relays for the clients that the firewall cannot redirect.
pub(crate) fn relay(ports: &Ports, published: &[PublishedPort]) -> Result<()> {
    for port in published {
        let target = SocketAddr::new(port.container_ip, port.container_port);
        ports.relay(port.protocol, port.host_ip, port.host_port, target)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use engine_api::host_config::PortBinding;
    use engine_net::dual_stack::NetError;
    use engine_net::dual_stack::model::Protocol;

    fn target(last: u8) -> Target {
        let ipv4 = Some(([10, 0, 0, last].into(), format!("br-{last}")));
        Target { ipv4, relay: true, ..Target::default() }
    }

    /// Returns a record with `-p 127.0.0.1::80` and `-p [::1]::80`.
    fn record() -> Record {
        let binding = |ip: &str| PortBinding { host_ip: ip.into(), host_port: String::new() };
        let mut both = vec![binding("127.0.0.1"), binding("::1")];
        both.truncate(if engine_net::dual_stack::has_ipv6() { 2 } else { 1 });
        let bindings = [("80/tcp".to_owned(), both)];
        let mut record = Record::default();
        record.host.port_bindings = Some(bindings.into());
        record
    }

    #[test]
    fn ports_keep_their_number_when_the_way_changes() {
        let ports = Ports::new();
        let record = record();
        let mut published = Vec::new();
        publish(&ports, &record, &target(2), &mut published).unwrap();
        let before = published.clone();
        assert_eq!(before.len(), if engine_net::dual_stack::has_ipv6() { 2 } else { 1 });
        publish(&ports, &record, &target(3), &mut published).unwrap();
        assert_eq!(published[0].host_port, before[0].host_port);
        assert_eq!((published[0].container_ip, published[0].bridge.as_str()), ([10, 0, 0, 3].into(), "br-3"));

        publish(&ports, &record, &Target::default(), &mut published).unwrap();
        assert!(published.is_empty(), "no way, no ports");
        let number = before[0].host_port;
        // Another program may have taken the port meanwhile.
        let again = ports.reserve(Protocol::Tcp, &[before[0].host_ip], Some(number..=number));
        assert!(matches!(again, Ok(_) | Err(NetError::PortInUse { .. })), "not given back: {again:?}");
    }

    #[test]
    fn without_a_relay_ipv6_clients_need_a_container_with_ipv6() {
        let no_relay = Target { relay: false, ..target(2) };
        assert!(no_relay.host_ips(None).iter().all(IpAddr::is_ipv4));
        assert!(no_relay.host_ips(Some(Ipv6Addr::LOCALHOST.into())).is_empty());
        let both = Target { ipv6: Some(("fd00::2".parse().unwrap(), "br-2".into())), ..no_relay };
        assert_eq!(both.host_ips(Some(Ipv6Addr::LOCALHOST.into())).len(), 1);
    }
}
