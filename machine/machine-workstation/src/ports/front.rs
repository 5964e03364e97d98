//! The listeners that the companion adds to a forward, since QEMU listens on IPv4 only and with a backlog of 1.
//!
//! | forward | QEMU listens on | the companion listens on |
//! | --- | --- | --- |
//! | IPv4, backlog raised, or UDP | the forward's address | `::1`, if that address is 127.0.0.1 or 0.0.0.0 |
//! | IPv4, backlog of 1 | [`BACKEND`] | the forward's address, and `::1` likewise |
//! | IPv6 | [`BACKEND`] | the forward's address |

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use machine_core::driver::{DriverError, Forward, Protocol};
use machine_driver::PortTable;

use super::listener::{Backend, Listener};

/// The address on which QEMU listens for connections that the companion relays. Users' forwards never use this address,
/// so a new companion knows that any forward on this address comes from its predecessor.
pub(super) const BACKEND: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 82, 77, 1));
/// The number of attempts to make QEMU listen on a free port. An attempt fails if another program takes the port first.
const ATTEMPTS: usize = 8;

/// The companion's listeners for one forward.
#[derive(Default)]
pub(super) struct Front {
    listeners: Vec<Listener>,
    /// The QEMU forward that the listeners relay to, or `None` if QEMU serves the user's forward directly.
    pub(super) backend: Option<Forward>,
    /// A note for the user, or empty.
    pub(super) note: String,
}

impl Front {
    /// Adds a listener on `::1` to an IPv4 forward that is on `localhost` or on all addresses. QEMU keeps serving the
    /// IPv4 forward itself.
    pub(super) fn beside(forward: &Forward) -> Self {
        let address = if forward.host_address.is_unspecified() { LOCALHOST } else { forward.host_address };
        let mut front = Self::default();
        front.listen_on_ipv6(forward, &listen(forward.protocol, SocketAddr::new(address, forward.host_port)));
        front
    }

    /// Listens on a forward's port instead of QEMU, and relays the traffic to a backend port on which QEMU listens. On
    /// failure, QEMU's forward is restored.
    pub(super) fn instead(ports: &mut dyn PortTable, forward: &Forward) -> Result<Self, DriverError> {
        let backend = open_backend(ports, forward)?;
        let listen = listen(forward.protocol, SocketAddr::new(BACKEND, backend.host_port));
        let opened = ports.close(forward).and_then(|()| {
            listen(SocketAddr::new(forward.host_address, forward.host_port))
                .map_err(|error| DriverError::failed(format!("could not open {forward}")).source(error))
        });
        match opened {
            Ok(listener) => {
                let mut front = Self { listeners: vec![listener], backend: Some(backend), ..Self::default() };
                front.listen_on_ipv6(forward, &listen);
                Ok(front)
            }
            Err(error) => {
                ports.close(&backend)?;
                ports.open(forward)?;
                Err(error)
            }
        }
    }

    /// Wraps a listener that reaches the machine without using QEMU's forwarding.
    pub(super) fn of(listener: Listener) -> Self {
        Self { listeners: vec![listener], ..Self::default() }
    }

    /// Listens on IPv6 too, since clients may resolve `localhost` to `::1`.
    pub(super) fn listen_on_ipv6(
        &mut self,
        forward: &Forward,
        listen: &dyn Fn(SocketAddr) -> io::Result<Listener>,
    ) {
        if ![LOCALHOST, IpAddr::V4(Ipv4Addr::UNSPECIFIED)].contains(&forward.host_address) {
            return;
        }
        let address = SocketAddr::from((Ipv6Addr::LOCALHOST, forward.host_port));
        match listen(address) {
            Ok(listener) => self.listeners.push(listener),
            Err(error) if error.kind() == ErrorKind::AddrInUse => {
                self.note = format!("another program has {address} here, where `localhost` may lead");
            }
            // This workstation has no IPv6.
            Err(_) => {}
        }
    }

    /// Frees the companion's ports, and returns the forward that QEMU must close.
    pub(super) async fn close(self) -> Option<Forward> {
        for listener in self.listeners {
            listener.close().await;
        }
        self.backend
    }
}

pub(super) const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Returns a function that opens a listener on a given address and relays its traffic to `to`.
fn listen(protocol: Protocol, to: SocketAddr) -> impl Fn(SocketAddr) -> io::Result<Listener> {
    let backend = Backend::new(to);
    move |address| match protocol {
        Protocol::Tcp => Listener::tcp_relay(address, &backend),
        Protocol::Udp => Listener::udp_relay(address, to),
    }
}

/// Binds a port and releases it at once. Returns the port's number, or the reason why the port is unavailable.
pub(crate) fn probe(protocol: Protocol, address: SocketAddr) -> io::Result<u16> {
    let bound = match protocol {
        Protocol::Tcp => std::net::TcpListener::bind(address)?.local_addr(),
        Protocol::Udp => std::net::UdpSocket::bind(address)?.local_addr(),
    };
    Ok(bound?.port())
}

fn open_backend(ports: &mut dyn PortTable, forward: &Forward) -> Result<Forward, DriverError> {
    let failed = || DriverError::failed(format!("found no free port on {BACKEND} for {forward}"));
    for _ in 0..ATTEMPTS {
        let host_port =
            probe(forward.protocol, SocketAddr::new(BACKEND, 0)).map_err(|error| failed().source(error))?;
        let backend = Forward { host_address: BACKEND, host_port, ..forward.clone() };
        if ports.open(&backend)? {
            return Ok(backend);
        }
    }
    Err(failed())
}
