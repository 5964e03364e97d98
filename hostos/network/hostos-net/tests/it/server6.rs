//! A DHCPv6 server for tests. It has one address, which it grants to any client.

use std::net::{Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd as _;

use nix::sys::socket::sockopt::{BindToDevice, Ipv6V6Only};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrIn6, bind, setsockopt, socket};

/// The address that the server grants.
pub(crate) const GIVEN: &str = "fd00:77::4242";

pub(crate) struct Server {
    socket: UdpSocket,
}

impl Server {
    pub(crate) fn open(link: &str) -> Self {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let fd = socket(AddressFamily::Inet6, SockType::Datagram, flags, None).expect("a socket");
        setsockopt(&fd, Ipv6V6Only, &true).expect("set");
        setsockopt(&fd, BindToDevice, &link.into()).expect("set");
        let own = std::net::SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, 547, 0, 0);
        bind(fd.as_raw_fd(), &SockaddrIn6::from(own)).expect("bound");
        let index = nix::net::if_::if_nametoindex(link).expect("it is there");
        let socket = UdpSocket::from(fd);
        socket.join_multicast_v6(&"ff02::1:2".parse().expect("an address"), index).expect("joined");
        Self { socket }
    }

    /// Answers the pending requests.
    pub(crate) fn serve(&self) {
        let mut packet = [0; 2048];
        while let Ok((length, from)) = self.socket.recv_from(&mut packet) {
            self.answer(&packet[..length], from);
        }
    }

    fn answer(&self, question: &[u8], to: SocketAddr) {
        let kind = if question[0] == 1 { 2 } else { 7 };
        let mut answer = vec![kind, question[1], question[2], question[3]];
        let mut put = |code: u16, value: &[u8]| {
            answer.extend(code.to_be_bytes());
            answer.extend(u16::try_from(value.len()).expect("short").to_be_bytes());
            answer.extend(value);
        };
        // The client's identifier comes first in its packets.
        let length = usize::from(u16::from_be_bytes([question[6], question[7]]));
        put(1, &question[8..8 + length]);
        put(2, b"server");
        let address: Ipv6Addr = GIVEN.parse().expect("an address");
        let mut group = vec![0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 5, 0, 24];
        group.extend(address.octets());
        group.extend([0, 0, 14, 16, 0, 0, 14, 16]);
        put(3, &group);
        put(23, &"fd00:77::54".parse::<Ipv6Addr>().expect("an address").octets());
        let _ = self.socket.send_to(&answer, to);
    }
}
