//! The DHCPv6 client port of one interface.

use std::io;
use std::net::{Ipv6Addr, SocketAddrV6};
use std::os::fd::AsRawFd as _;

use nix::sys::socket::sockopt::{BindToDevice, Ipv6V6Only, ReuseAddr};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockType, SockaddrIn6, bind, sendto, setsockopt, socket,
};
use tokio::net::UdpSocket;

use crate::Link;

const CLIENT_PORT: u16 = 546;
const SERVER_PORT: u16 = 547;
/// The multicast address of all servers and relays on a link.
const SERVERS: Ipv6Addr = Ipv6Addr::new(0xFF02, 0, 0, 0, 0, 0, 1, 2);

/// The DHCPv6 client's socket, which is opened with the first request.
#[derive(Default)]
pub(crate) struct Socket {
    udp: Option<UdpSocket>,
}

impl Socket {
    pub(crate) fn send(&mut self, link: &Link, packet: &[u8]) -> io::Result<()> {
        let udp = match &self.udp {
            Some(udp) => udp,
            None => self.udp.insert(open(link)?),
        };
        let to = SockaddrIn6::from(SocketAddrV6::new(SERVERS, SERVER_PORT, 0, link.index));
        sendto(udp.as_raw_fd(), packet, &to, MsgFlags::empty())?;
        Ok(())
    }

    /// The next packet, or an empty one after an error. Never returns while the socket is closed.
    pub(crate) async fn receive(&self) -> Vec<u8> {
        let Some(udp) = &self.udp else { return std::future::pending().await };
        let mut packet = vec![0; 2048];
        let length = udp.recv(&mut packet).await.unwrap_or(0);
        packet.truncate(length);
        packet
    }

    pub(crate) fn close(&mut self) {
        self.udp = None;
    }
}

fn open(link: &Link) -> io::Result<UdpSocket> {
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    let fd = socket(AddressFamily::Inet6, SockType::Datagram, flags, None)?;
    setsockopt(&fd, Ipv6V6Only, &true)?;
    setsockopt(&fd, ReuseAddr, &true)?;
    setsockopt(&fd, BindToDevice, &link.name.as_str().into())?;
    let own = SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, CLIENT_PORT, 0, 0);
    bind(fd.as_raw_fd(), &SockaddrIn6::from(own))?;
    UdpSocket::from_std(fd.into())
}
