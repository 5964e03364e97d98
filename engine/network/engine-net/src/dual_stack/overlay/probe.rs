//! Pings other machines through an overlay, and handles the connections to a machine that stops answering.
//!
//! The other machine's kernel answers pings at its load balancer address, so probing does not depend on any daemon or
//! release there. A probe takes the same path as real connections, so it needs no extra port or firewall exception.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};

use super::Overlay;
use crate::dual_stack::{NetError, conntrack, route};

/// An ICMP echo request. The kernel fills in the identifier and the checksum.
const ECHO_REQUEST: [u8; 8] = [8, 0, 0, 0, 0, 0, 0, 0];
/// The maximum number of replies that one call reads.
const MAX_ANSWERS: usize = 1024;

impl Overlay {
    /// Pings an address of `machine`, without waiting.
    pub fn ping(&mut self, address: Ipv4Addr, machine: IpAddr) -> io::Result<()> {
        let socket = self.pings.take().map_or_else(|| self.namespace.run(open), Ok)?;
        let request = [ECHO_REQUEST.as_slice(), &route::bytes(machine)].concat();
        self.pings.insert(socket).send_to(&request, (address, 0)).map(drop)
    }

    /// The machines that have answered since the last call.
    #[must_use]
    pub fn answers(&self) -> Vec<IpAddr> {
        let receive = || {
            let mut reply = [0; 32];
            let length = self.pings.as_ref()?.recv(&mut reply).ok()?;
            Some(reply[..length].get(ECHO_REQUEST.len()..).and_then(route::address_of))
        };
        std::iter::from_fn(receive).take(MAX_ANSWERS).flatten().collect()
    }

    /// Deletes the conntrack entries of connections that these backends never answered, so that each retransmitted SYN
    /// is balanced again.
    pub fn release_waiting_clients(&self, backends: &BTreeSet<IpAddr>) -> Result<(), NetError> {
        self.namespace.enter(|| conntrack::forget_unanswered(backends))
    }
}

/// Opens a ping socket. A raw socket would also receive the containers' pings, which could crowd out the replies.
fn open() -> io::Result<UdpSocket> {
    let group = rustix::process::getegid().as_raw();
    std::fs::write("/proc/sys/net/ipv4/ping_group_range", format!("{group} {group}"))?;
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    Ok(socket_with(AddressFamily::INET, SocketType::DGRAM, flags, Some(ipproto::ICMP))?.into())
}
