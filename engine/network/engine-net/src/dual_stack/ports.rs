//! Reserves host ports so that no other program can bind them.
//!
//! The firewall redirects packets for a published port before any socket sees them. A socket is bound to the port
//! anyway, to reserve the port and detect conflicts. Through a [`Relay`], that socket also serves the clients that the
//! firewall cannot redirect.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

use crate::dual_stack::error::NetError;
use crate::dual_stack::model::Protocol;
use crate::dual_stack::relay::Relay;

/// How long a socket may stay open after its port was released. The relay's task holds a copy of the socket until the
/// runtime drops the task, and a newly forked child holds a copy until it executes its program.
const CLOSING: Duration = Duration::from_secs(2);

/// The ports this engine has published.
#[derive(Debug, Default)]
pub struct Ports {
    held: Mutex<HashMap<(Protocol, u16), Vec<Held>>>,
    /// The release time of each port whose socket may still be open.
    released: Mutex<HashMap<(Protocol, u16), Instant>>,
    allows_absent_addresses: bool,
}

/// A port on one address.
#[derive(Debug)]
struct Held {
    ip: IpAddr,
    socket: Socket,
    relay: Option<Relay>,
}

#[derive(Debug)]
pub(crate) enum Socket {
    /// A TCP listener. It receives no connections that the firewall redirects.
    Tcp(TcpListener),
    Udp(UdpSocket),
}

impl Ports {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a `Ports` that can also reserve ports on IPv4 addresses that the host does not currently have.
    pub(crate) fn with_absent_addresses() -> Self {
        Self { allows_absent_addresses: true, ..Self::default() }
    }

    /// Reserves the first port in `range` that is free on all of `ips`. If `range` is `None`, uses the kernel's
    /// ephemeral port range. Blocks for a moment if the only candidate has just been released.
    pub fn reserve(
        &self,
        protocol: Protocol,
        ips: &[IpAddr],
        range: Option<RangeInclusive<u16>>,
    ) -> Result<u16, NetError> {
        loop {
            match self.try_reserve(protocol, ips, range.clone()) {
                Err(NetError::PortInUse { address, cause, .. })
                    if cause.kind() == io::ErrorKind::AddrInUse
                        && self.is_closing(protocol, address.port()) =>
                {
                    std::thread::sleep(Duration::from_millis(1));
                }
                outcome => return outcome,
            }
        }
    }

    fn is_closing(&self, protocol: Protocol, port: u16) -> bool {
        self.released().get(&(protocol, port)).is_some_and(|since| since.elapsed() < CLOSING)
    }

    fn try_reserve(
        &self,
        protocol: Protocol,
        ips: &[IpAddr],
        range: Option<RangeInclusive<u16>>,
    ) -> Result<u16, NetError> {
        let mut held = self.lock();
        let single = range.as_ref().is_some_and(|range| range.start() == range.end());
        let chooses_tcp = !single && protocol == Protocol::Tcp;
        let avoided = if chooses_tcp { super::workstation::taken_ports() } else { Vec::new() };
        for port in range.unwrap_or_else(ephemeral).filter(|port| !avoided.contains(port)) {
            let others = held.get(&(protocol, port)).map(Vec::as_slice).unwrap_or_default();
            let sockets = ips.iter().map(|ip| {
                // A reservation on the wildcard address conflicts too, but the kernel reports that when the socket is
                // bound.
                if others.iter().any(|other| other.ip == *ip) {
                    return Err(NetError::PortAllocated { ip: *ip, port });
                }
                let address = SocketAddr::new(*ip, port);
                let in_use = |cause| NetError::PortInUse { protocol, address, cause };
                let socket = Socket::bind(protocol, address, self.allows_absent_addresses).map_err(in_use)?;
                Ok(Held { ip: *ip, socket, relay: None })
            });
            match sockets.collect::<Result<Vec<_>, _>>() {
                Ok(sockets) => {
                    held.entry((protocol, port)).or_default().extend(sockets);
                    return Ok(port);
                }
                Err(error) if single => return Err(error),
                Err(_) => {}
            }
        }
        Err(NetError::NoFreePort)
    }

    /// Relays the traffic that reaches a reserved port's socket to `target`. Needs a tokio runtime.
    pub fn relay(&self, protocol: Protocol, ip: IpAddr, port: u16, target: SocketAddr) -> io::Result<()> {
        let mut all = self.lock();
        if let Some(held) = all.get_mut(&(protocol, port)).and_then(|all| all.iter_mut().find(|h| h.ip == ip))
        {
            // Stop the old relay first, or both relays would read from the same socket.
            held.relay = None;
            held.relay = Some(Relay::start(&held.socket, target)?);
        }
        Ok(())
    }

    pub fn release(&self, protocol: Protocol, ip: IpAddr, port: u16) {
        let mut released = self.released();
        if released.len() == released.capacity() {
            released.retain(|_, since| since.elapsed() < CLOSING);
        }
        released.insert((protocol, port), Instant::now());
        drop(released);
        let mut all = self.lock();
        if let Some(held) = all.get_mut(&(protocol, port)) {
            held.retain(|held| held.ip != ip);
            if held.is_empty() {
                all.remove(&(protocol, port));
            }
        }
    }

    /// The addresses on which a port is reserved.
    pub(crate) fn addresses(&self, protocol: Protocol, port: u16) -> Vec<IpAddr> {
        self.lock().get(&(protocol, port)).into_iter().flatten().map(|held| held.ip).collect()
    }

    fn released(&self) -> std::sync::MutexGuard<'_, HashMap<(Protocol, u16), Instant>> {
        self.released.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<(Protocol, u16), Vec<Held>>> {
        self.held.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

/// Returns the kernel's ephemeral port range, which Docker uses too.
fn ephemeral() -> RangeInclusive<u16> {
    let text = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let mut words = text.split_whitespace().filter_map(|word| word.parse().ok());
    match (words.next(), words.next()) {
        (Some(first), Some(last)) => first..=last,
        _ => 32768..=60999,
    }
}

/// Whether this host can listen on IPv6 addresses at all.
#[must_use]
pub fn has_ipv6() -> bool {
    TcpListener::bind("[::1]:0").is_ok()
}

impl Socket {
    fn bind(protocol: Protocol, address: SocketAddr, may_be_absent: bool) -> io::Result<Self> {
        let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
        let kind = if protocol == Protocol::Tcp { SocketType::STREAM } else { SocketType::DGRAM };
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = rustix::net::socket_with(family, kind, flags, None)?;
        if address.is_ipv6() {
            // IPv4 has a socket of its own on the same port.
            sockopt::set_ipv6_v6only(&socket, true)?;
        } else if may_be_absent {
            sockopt::set_ip_freebind(&socket, true)?;
        }
        if protocol == Protocol::Udp {
            rustix::net::bind(&socket, &address)?;
            return Ok(Self::Udp(socket.into()));
        }
        // Connections of an earlier listener may still be closing.
        sockopt::set_socket_reuseaddr(&socket, true)?;
        rustix::net::bind(&socket, &address)?;
        rustix::net::listen(&socket, 1024)?;
        Ok(Self::Tcp(socket.into()))
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    #[test]
    fn a_port_is_given_once_and_again_after_release() {
        let ports = Ports::new();
        let port = test_kit::free_port();
        ports.reserve(Protocol::Tcp, &[LOCAL], Some(port..=port)).unwrap();
        let again = ports.reserve(Protocol::Tcp, &[LOCAL], Some(port..=port)).unwrap_err();
        assert_eq!(again.to_string(), format!("Bind for 127.0.0.1:{port} failed: port is already allocated"));
        let any = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        assert!(ports.reserve(Protocol::Tcp, &[any], Some(port..=port)).is_err());
        ports.release(Protocol::Tcp, LOCAL, port);
        assert_eq!(ports.reserve(Protocol::Tcp, &[LOCAL], Some(port..=port)).unwrap(), port);
    }

    #[test]
    fn a_taken_port_is_refused_in_dockers_words_and_a_range_goes_on() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let ports = Ports::new();
        let refused = ports.reserve(Protocol::Tcp, &[LOCAL], Some(port..=port)).unwrap_err();
        let words = format!(
            "Error starting userland proxy: listen tcp4 127.0.0.1:{port}: bind: address already in use"
        );
        assert_eq!(refused.to_string(), words);
        assert!(std::error::Error::source(&refused).is_none(), "a chain would say it twice");
        assert!(ports.reserve(Protocol::Tcp, &[LOCAL], Some(port..=port + 20)).unwrap() > port);
        let udp = ports.reserve(Protocol::Udp, &[LOCAL], None).unwrap();
        assert!(UdpSocket::bind((Ipv4Addr::LOCALHOST, udp)).is_err());
    }

    #[test]
    fn both_families_get_one_number_or_none() {
        if !has_ipv6() {
            return must_run::skip("this host has no IPv6");
        }
        let both = [LOCAL, "::1".parse().unwrap()];
        let ports = Ports::new();
        let port = ports.reserve(Protocol::Tcp, &both, None).unwrap();
        for ip in both {
            assert!(ports.reserve(Protocol::Tcp, &[ip], Some(port..=port)).is_err(), "{ip}");
        }
        let other = test_kit::free_port();
        ports.reserve(Protocol::Tcp, &both[1..], Some(other..=other)).unwrap();
        assert!(ports.reserve(Protocol::Tcp, &both, Some(other..=other)).is_err());
        ports.reserve(Protocol::Tcp, &both[..1], Some(other..=other)).expect("the first half was given back");
    }
}
