//! The DHCP client port of one interface, which need not have an address.
//!
//! A packet socket receives replies that the IP stack would drop, because they are sent to another address or fail
//! `rp_filter`. Such a socket adds a small cost to every packet on the link, so it is open only during an exchange.
#![allow(unsafe_code, reason = "nix has no safe constructor for a link-layer address")]

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsRawFd;

use libc::{BPF_ALU, BPF_AND, BPF_B, BPF_H, BPF_IND, BPF_LD, BPF_LDX, BPF_MSH, sock_filter};
use nix::sys::socket::sockopt::{BindToDevice, ReuseAddr};
use nix::sys::socket::{
    AddressFamily, LinkAddr, MsgFlags, SockFlag, SockType, SockaddrIn, SockaddrLike as _, bind, sendto,
    setsockopt, socket,
};
use tokio::net::UdpSocket;

use super::client::Outgoing;
use super::frame::{self, CLIENT_PORT, SERVER_PORT, UDP};
use crate::Link;
use crate::filter::{self, ACCEPT, DROP, compare, load, statement};

/// The size of the receive buffer, which is larger than any reply that fits an Ethernet frame.
const MAX_PACKET: usize = 2048;

const FLAGS: SockFlag = SockFlag::SOCK_NONBLOCK.union(SockFlag::SOCK_CLOEXEC);

/// The BPF filter that accepts only unfragmented UDP to the client's port.
const ANSWERS: [sock_filter; 10] = [
    load(BPF_B, 9),
    compare(UDP as u32, 0, 7),
    load(BPF_H, 6),
    statement(BPF_ALU | BPF_AND, 0x3FFF),
    compare(0, 0, 4),
    statement(BPF_LDX | BPF_B | BPF_MSH, 0),
    statement(BPF_LD | BPF_H | BPF_IND, 2),
    compare(CLIENT_PORT as u32, 0, 1),
    ACCEPT,
    DROP,
];

/// The DHCP client's socket, which is opened with the first request.
#[derive(Default)]
pub(crate) struct Socket {
    /// A packet socket, wrapped as a `UdpSocket` for reading.
    packets: Option<UdpSocket>,
    /// The UDP socket for renewals, which are unicast and so must be routed. Keeping the socket open also stops the
    /// kernel from rejecting the server's replies with ICMP.
    unicast: Option<std::net::UdpSocket>,
}

impl Socket {
    pub(crate) fn send(&mut self, link: &Link, request: &Outgoing) -> io::Result<()> {
        let everyone = broadcast_address(link.index);
        let packets = match &self.packets {
            Some(packets) => packets,
            None => self.packets.insert(open_packets(&everyone)?),
        };
        if request.to.is_broadcast() {
            sendto(packets.as_raw_fd(), &frame::broadcast(&request.packet), &everyone, MsgFlags::empty())?;
        } else {
            let unicast = self.unicast.insert(open_unicast(&link.name, request.from)?);
            unicast.send_to(&request.packet, (request.to, SERVER_PORT))?;
        }
        Ok(())
    }

    /// The next DHCP packet. Never returns while the socket is closed.
    pub(crate) async fn receive(&self) -> Vec<u8> {
        let Some(packets) = &self.packets else { return std::future::pending().await };
        let mut datagram = vec![0; MAX_PACKET];
        loop {
            // Errors are ignored: the socket reports a single error when the link goes down.
            if let Ok(length) = packets.recv(&mut datagram).await
                && let Some(payload) = frame::payload(&datagram[..length])
            {
                return payload.to_vec();
            }
        }
    }

    pub(crate) fn close(&mut self) {
        self.unicast = None;
        if let Some(packets) = self.packets.take() {
            // Closing a packet socket waits for an RCU grace period in the kernel, which must not delay the boot.
            tokio::task::spawn_blocking(move || drop(packets));
        }
    }
}

fn open_packets(address: &LinkAddr) -> io::Result<UdpSocket> {
    // The socket receives nothing until it is bound to a protocol, so no packet arrives before the filter is attached.
    let fd = socket(AddressFamily::Packet, SockType::Datagram, FLAGS, None)?;
    filter::attach(&fd, &ANSWERS)?;
    bind(fd.as_raw_fd(), address)?;
    UdpSocket::from_std(fd.into())
}

fn open_unicast(link: &str, address: Ipv4Addr) -> io::Result<std::net::UdpSocket> {
    let fd = socket(AddressFamily::Inet, SockType::Datagram, FLAGS, None)?;
    setsockopt(&fd, ReuseAddr, &true)?;
    setsockopt(&fd, BindToDevice, &link.into())?;
    bind(fd.as_raw_fd(), &SockaddrIn::from(SocketAddrV4::new(address, CLIENT_PORT)))?;
    Ok(fd.into())
}

fn broadcast_address(index: u32) -> LinkAddr {
    let address = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: (libc::ETH_P_IP as u16).to_be(),
        sll_ifindex: index.cast_signed(),
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 6,
        sll_addr: [255; 8],
    };
    // SAFETY: the pointer is to a whole `sockaddr_ll`, which is copied.
    unsafe { LinkAddr::from_raw((&raw const address).cast(), None) }.expect("its family is AF_PACKET")
}
