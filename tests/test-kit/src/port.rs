//! Allocates ports for programs that a test starts.
//!
//! A port from `bind(0)` may go to another test, or to an outgoing connection, before the program binds it. The ports
//! from this module come from a range that neither the kernel nor rmachine chooses from, and each is reserved until the
//! test's process ends.

use std::hash::{BuildHasher as _, RandomState};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

const PORTS: Range<u16> = 12_000..20_000;

/// Returns a loopback port that is free for both TCP and UDP. No other test is given the same port.
///
/// # Panics
/// No port is free.
#[must_use]
pub fn free_port() -> u16 {
    let start = RandomState::new().hash_one(0) as usize % PORTS.len();
    PORTS
        .cycle()
        .skip(start)
        .take(PORTS.len())
        .find(|port| reserve(*port))
        .expect("one of many ports is free")
}

/// Reserves a port by binding an abstract unix socket that is named after the port. Only one socket in a network
/// namespace can have that name, and the name is released when the process exits.
fn reserve(port: u16) -> bool {
    let name = SocketAddr::from_abstract_name(format!("test-kit/port/{port}")).expect("the name is short");
    let Ok(reservation) = UnixDatagram::bind_addr(&name) else { return false };
    let address = (Ipv4Addr::LOCALHOST, port);
    let is_free = TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok();
    if is_free {
        std::mem::forget(reservation);
    }
    is_free
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_given_once_although_nothing_listens_on_it() {
        let port = free_port();
        assert!(!reserve(port));
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
    }

    #[test]
    fn a_port_in_use_is_not_given() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        assert!(!reserve(listener.local_addr().unwrap().port()));
    }
}
