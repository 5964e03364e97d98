//! The kernel's notifications about links and IPv6 addresses.
//!
//! An event only identifies the link that changed, and the receiver then queries that link. Filters make the kernel
//! drop the events of containers' links.

use std::io;
use std::os::fd::AsRawFd as _;

use libc::{BPF_B, BPF_IMM, BPF_LD, BPF_LDX, BPF_W, sock_filter};
use nix::sys::socket::{AddressFamily, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, socket};
use tokio::net::UdpSocket;

use crate::filter::{self, ACCEPT, DROP, compare, load, statement};

// Offsets in a link message. `TYPE`, `FAMILY` and `INDEX` are also valid for address messages.
const TYPE: usize = 4;
const FAMILY: usize = 16;
const INDEX: usize = 20;
const FLAGS: usize = 24;
const ATTRIBUTES: usize = 32;
/// The offset of a link's name, which the kernel writes as the first attribute.
const NAME: usize = ATTRIBUTES + 4;

/// The maximum number of link names that the socket filter tests for, since a filter's size is limited. With more
/// names, the filter accepts every event.
const MAX_NAMES: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// A link is new or has changed.
    Link {
        index: u32,
        is_up: bool,
    },
    Removed {
        index: u32,
    },
    Address,
    /// The queue overflowed, so anything may have happened.
    Lost,
}

#[derive(Debug)]
pub(crate) struct Events {
    /// A netlink socket, wrapped as a `UdpSocket` for reading.
    socket: UdpSocket,
}

impl Events {
    /// Subscribes to the events of one link and its IPv6 addresses.
    pub(crate) fn of_link(index: u32) -> io::Result<Self> {
        let program = [load(BPF_W, INDEX as u32), compare(index.to_be(), 0, 1), ACCEPT, DROP];
        Self::open(libc::RTMGRP_LINK | libc::RTMGRP_IPV6_IFADDR, &program)
    }

    /// Subscribes to the events of all physical links.
    pub(crate) fn of_cards() -> io::Result<Self> {
        Self::open(libc::RTMGRP_LINK, &cards_filter(&[]))
    }

    /// Makes [`Events::of_cards`] include the virtual links with these names.
    pub(crate) fn set_names(&self, names: &[&str]) -> io::Result<()> {
        filter::attach(&self.socket, &cards_filter(names))
    }

    fn open(groups: i32, program: &[sock_filter]) -> io::Result<Self> {
        let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
        let fd = socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)?;
        filter::attach(&fd, program)?;
        bind(fd.as_raw_fd(), &NetlinkAddr::new(0, groups.cast_unsigned()))?;
        Ok(Self { socket: UdpSocket::from_std(fd.into())? })
    }

    pub(crate) async fn next(&self) -> Event {
        loop {
            // Each notification is a separate datagram. Only its header is read, and the kernel discards the rest.
            let mut head = [0; ATTRIBUTES];
            if self.socket.recv(&mut head).await.is_err() {
                // Drain the queue: after an overflow, the kernel silently drops further events until the queue is
                // empty.
                while self.socket.try_recv(&mut head).is_ok() {}
                return Event::Lost;
            }
            if let Some(event) = parse(&head) {
                return event;
            }
        }
    }
}

fn parse(head: &[u8; ATTRIBUTES]) -> Option<Event> {
    let index = u32::from_ne_bytes(*head[INDEX..].first_chunk()?);
    let flags = i32::from_ne_bytes(*head[FLAGS..].first_chunk()?);
    // Link events must have `AF_UNSPEC`, because a bridge reports its ports with the same message types and
    // `AF_BRIDGE`.
    match (u16::from_ne_bytes(*head[TYPE..].first_chunk()?), i32::from(head[FAMILY])) {
        (libc::RTM_NEWLINK, libc::AF_UNSPEC) => Some(Event::Link { index, is_up: flags & libc::IFF_UP != 0 }),
        (libc::RTM_DELLINK, libc::AF_UNSPEC) => Some(Event::Removed { index }),
        (libc::RTM_NEWADDR, _) => Some(Event::Address),
        _ => None,
    }
}

fn cards_filter(names: &[&str]) -> Vec<sock_filter> {
    if names.len() > MAX_NAMES {
        return vec![ACCEPT];
    }
    let mut program = vec![load(BPF_B, FAMILY as u32), compare(0, 1, 0), DROP];
    // Accept links without `IFLA_INFO_KIND`, which are hardware. Each attribute search yields the attribute's offset,
    // or zero if it is absent.
    program.push(statement(BPF_LD | BPF_IMM, ATTRIBUTES as u32));
    for (attribute, search) in
        [(libc::IFLA_LINKINFO, libc::SKF_AD_NLATTR), (libc::IFLA_INFO_KIND, libc::SKF_AD_NLATTR_NEST)]
    {
        program.push(statement(BPF_LDX | BPF_IMM, attribute.into()));
        program.extend([load(BPF_W, (libc::SKF_AD_OFF + search).cast_unsigned()), compare(0, 0, 1), ACCEPT]);
    }
    for name in names.iter().filter(|name| name.len() < libc::IFNAMSIZ) {
        let padded = [name.as_bytes(), &[0; 4]].concat();
        let words = padded.as_chunks::<4>().0;
        for (at, word) in words.iter().enumerate() {
            let to_next_name = 2 * (words.len() - at) - 1;
            program.push(load(BPF_W, (NAME + 4 * at) as u32));
            program.push(compare(u32::from_be_bytes(*word), 0, to_next_name as u8));
        }
        program.push(ACCEPT);
    }
    program.push(DROP);
    program
}
