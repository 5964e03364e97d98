//! Opens sockets for `/dev/tcp` and `/dev/udp`. Control-C interrupts a connection attempt, which the standard library's
//! sockets do not allow.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd as _, IntoRawFd as _, RawFd};
use std::time::{Duration, Instant};

use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, SockaddrStorage};

const LOOKUP_LIMIT: Duration = Duration::from_secs(30);

/// Tries the host's addresses in order, and returns the first socket that connects.
pub(crate) fn dial(host: &str, port: u16, is_udp: bool) -> io::Result<RawFd> {
    let kind = if is_udp { SockType::Datagram } else { SockType::Stream };
    let mut socket = Err(io::Error::other("the host has no address"));
    for address in hostos_names::lookup(host, Instant::now() + LOOKUP_LIMIT)? {
        if socket.is_err() && !super::signal::is_urgent_pending() {
            socket = connect(SocketAddr::new(address, port), kind);
        }
    }
    socket
}

fn connect(address: SocketAddr, kind: SockType) -> io::Result<RawFd> {
    let family = if address.is_ipv6() { AddressFamily::Inet6 } else { AddressFamily::Inet };
    let fd = socket::socket(family, kind, SockFlag::empty(), None)?;
    super::retry(|| Ok(socket::connect(fd.as_raw_fd(), &SockaddrStorage::from(address))?))?;
    Ok(fd.into_raw_fd())
}
