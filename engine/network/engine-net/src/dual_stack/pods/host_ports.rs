//! Manages the host ports of pods. Firewall rules redirect each port, and a socket reserves it.
//!
//! The sockets carry no traffic. They prevent pods, daemons and containers from taking each other's ports. Another
//! program may already use a port on a loopback address only, as systemd-resolved does. That program keeps its address,
//! and the pod gets the port on all other addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};

use super::{HostPort, PodError};
use crate::dual_stack::model::Protocol;
use crate::dual_stack::table::Statement::{self, *};
use crate::dual_stack::{NetError, Ports, Subnet, route};

const ANY: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

#[derive(Debug)]
pub(super) struct HostPorts {
    sockets: Ports,
    by_pod: BTreeMap<String, Vec<(Protocol, SocketAddr)>>,
}

impl HostPorts {
    pub(super) fn new() -> Self {
        Self { sockets: Ports::with_absent_addresses(), by_pod: BTreeMap::new() }
    }

    /// Reserves either all of a pod's host ports or none. Returns the ports in the form that [`normalize`] produces.
    pub(super) fn reserve(&mut self, pod: &str, requested: &[HostPort]) -> Result<Vec<HostPort>, PodError> {
        let ports = normalize(requested)?;
        for port in &ports {
            self.hold(pod, port).inspect_err(|_| self.release(pod))?;
        }
        Ok(ports)
    }

    /// Binds the sockets for one port, which must be in the form that [`HostPorts::reserve`] returns.
    pub(super) fn hold(&mut self, pod: &str, port: &HostPort) -> Result<(), PodError> {
        match self.bind(pod, port, ip_of(port)) {
            Err(PodError::HostPortTaken { .. }) if ip_of(port) == ANY => self.bind_each_address(pod, port),
            outcome => outcome,
        }
    }

    fn bind_each_address(&mut self, pod: &str, port: &HostPort) -> Result<(), PodError> {
        for ip in node_addresses()? {
            self.bind(pod, port, ip)?;
        }
        match self.bind(pod, port, LOCALHOST) {
            Err(PodError::HostPortTaken { .. }) => Ok(()),
            outcome => outcome,
        }
    }

    fn bind(&mut self, pod: &str, port: &HostPort, ip: IpAddr) -> Result<(), PodError> {
        if self.holds(pod, port, ip) || self.holds(pod, port, ANY) {
            return Ok(());
        }
        let HostPort { protocol, host_port: port, .. } = *port;
        let taken = PodError::HostPortTaken { protocol, ip, port };
        self.sockets.reserve(protocol, &[ip], Some(port..=port)).map_err(|source| match &source {
            NetError::PortAllocated { .. } => taken,
            NetError::PortInUse { cause, .. } if cause.kind() == ErrorKind::AddrInUse => taken,
            _ => PodError::HostPort { port, source },
        })?;
        self.by_pod.entry(pod.to_owned()).or_default().push((protocol, SocketAddr::new(ip, port)));
        Ok(())
    }

    fn holds(&self, pod: &str, port: &HostPort, ip: IpAddr) -> bool {
        let socket = (port.protocol, SocketAddr::new(ip, port.host_port));
        self.by_pod.get(pod).is_some_and(|held| held.contains(&socket))
    }

    pub(super) fn release(&mut self, pod: &str) {
        for (protocol, address) in self.by_pod.remove(pod).unwrap_or_default() {
            self.sockets.release(protocol, address.ip(), address.port());
        }
    }

    /// Returns the rules that redirect host ports to the pod at `target`. A rule for a specific host address matches
    /// only while the node has that address.
    pub(super) fn redirects(&self, pod: &str, ports: &[HostPort], target: Ipv4Addr) -> Vec<Vec<Statement>> {
        let only = |ip: IpAddr| Some(DestinationIn(Subnet::new(ip, 32), true));
        let mut rules = Vec::new();
        // In reverse order, the ports on a specific address come before the ports on all addresses.
        for port in ports.iter().rev() {
            let mut redirect = |destination: Option<Statement>| {
                let mut rule = vec![PortIs(port.protocol, port.host_port), DestinationIsLocal];
                rule.extend(destination);
                rule.push(RedirectTo(SocketAddrV4::new(target, port.container_port)));
                rules.push(rule);
            };
            if ip_of(port) != ANY {
                redirect(only(ip_of(port)));
            } else if self.holds(pod, port, ANY) {
                redirect(None);
            } else {
                redirect(Some(DestinationIn(Subnet::new(LOCALHOST, 8), false)));
                if self.holds(pod, port, LOCALHOST) {
                    redirect(only(LOCALHOST));
                }
            }
        }
        rules
    }
}

/// Returns the IPv4 ports with their addresses, without duplicates and with wildcard addresses first. An IPv6 entry is
/// dropped if the same port is also requested for IPv4, as in a dual-stack manifest. A port that is requested only for
/// IPv6 is an error, because it could never be reached.
fn normalize(requested: &[HostPort]) -> Result<Vec<HostPort>, PodError> {
    let mut ports = Vec::new();
    for port in requested {
        let ip = ip_of(port);
        let port = HostPort { host_ip: Some(ip), ..*port };
        let is_ipv4_twin = |other: &HostPort| {
            ip_of(other).is_ipv4() && (other.protocol, other.host_port) == (port.protocol, port.host_port)
        };
        if ip.is_ipv6() && !requested.iter().any(is_ipv4_twin) {
            return Err(PodError::HostIp(ip));
        }
        if ip.is_ipv4() && !ports.contains(&port) {
            ports.push(port);
        }
    }
    ports.sort_by_key(|port| ip_of(port) != ANY);
    Ok(ports)
}

fn ip_of(port: &HostPort) -> IpAddr {
    port.host_ip.map_or(ANY, |ip| ip.to_canonical())
}

/// Returns the node's IPv4 addresses except loopback. They include the address of the pods' bridge.
fn node_addresses() -> Result<BTreeSet<IpAddr>, NetError> {
    let all = route::addresses(&mut route::open()?, None)?;
    Ok(all.into_iter().map(|(ip, _)| ip).filter(|ip| ip.is_ipv4() && !ip.is_loopback()).collect())
}
