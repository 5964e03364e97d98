//! Reads the name servers and search domains in router advertisements (RFC 8106). The kernel itself adds the advertised
//! addresses and routes. This module reads the prefixes and routes only so that they can be removed when the link moves
//! to another network.

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv6Addr, SocketAddrV6};
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use nix::sys::socket::sockopt::{BindToDevice, Ipv6MulticastHops, Ipv6RecvHopLimit};
use nix::sys::socket::{
    AddressFamily, ControlMessageOwned, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn6, recvmsg,
    sendto, setsockopt, socket,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

use crate::domains;
use crate::file::Prefix;

const ALL_ROUTERS: Ipv6Addr = Ipv6Addr::new(0xFF02, 0, 0, 0, 0, 0, 0, 2);
const SOLICITATION: u8 = 133;
const ADVERTISEMENT: u8 = 134;
const OPTION_PREFIX: u8 = 3;
const OPTION_ROUTE: u8 = 24;
const OPTION_SERVERS: u8 = 25;
const OPTION_DOMAINS: u8 = 31;

/// The length of an advertisement's header, which the options follow.
const HEADER: usize = 16;

/// The DNS settings in one advertisement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names {
    /// Name servers.
    pub servers: Vec<IpAddr>,
    /// Search domains.
    pub domains: Vec<String>,
    /// How long the servers and domains are valid.
    pub lifetime: Duration,
}

/// The DHCPv6 flags and DNS settings of an advertisement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Advertisement {
    /// Whether addresses are available by DHCPv6.
    pub managed: bool,
    /// Whether settings other than addresses are available by DHCPv6.
    pub other: bool,
    /// Name servers and domains, if any.
    pub names: Option<Names>,
}

impl Advertisement {
    /// Parses an ICMPv6 message, or returns `None` if it is not a router advertisement.
    #[must_use]
    pub fn parse(message: &[u8]) -> Option<Self> {
        if *message.first()? != ADVERTISEMENT {
            return None;
        }
        let flags = *message.get(5)?;
        Some(Self { managed: flags & 0x80 != 0, other: flags & 0x40 != 0, names: parse(message) })
    }
}

/// Parses the DNS settings of an ICMPv6 message. Returns `None` if it is not an advertisement or has no such settings.
#[must_use]
pub fn parse(message: &[u8]) -> Option<Names> {
    if *message.first()? != ADVERTISEMENT {
        return None;
    }
    let mut names = Names::default();
    for (name, lifetime) in entries(message).into_iter().filter(|(_, lifetime)| !lifetime.is_zero()) {
        match name {
            Name::Server(server) => names.servers.push(server.into()),
            Name::Domain(domain) => names.domains.push(domain),
        }
        names.lifetime = names.lifetime.max(lifetime);
    }
    (!names.servers.is_empty() || !names.domains.is_empty()).then_some(names)
}

/// The options of an advertisement, each of eight bytes or more.
fn options(message: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = message.get(HEADER..).unwrap_or_default();
    std::iter::from_fn(move || {
        let length = usize::from(*rest.get(1)?) * 8;
        rest.split_off(..length).filter(|option| !option.is_empty())
    })
}

/// An entry of the resolver's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Name {
    Server(Ipv6Addr),
    Domain(String),
}

/// A route that the kernel takes from an advertisement. A route without a router is an on-link prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Route {
    pub(crate) network: Ipv6Addr,
    pub(crate) bits: u8,
    pub(crate) router: Option<Ipv6Addr>,
}

impl Route {
    /// Returns whether this is the on-link route for the network of `prefix`.
    pub(crate) fn belongs_to(&self, prefix: Prefix) -> bool {
        let IpAddr::V6(address) = prefix.address else { return false };
        let common = (address.to_bits() ^ self.network.to_bits()).leading_zeros();
        self.router.is_none() && self.bits == prefix.bits && common >= self.bits.into()
    }
}

/// The entries of an advertisement that are added and withdrawn individually.
#[derive(Debug)]
pub(crate) struct Contents {
    /// The DNS entries with their lifetimes. A lifetime of zero withdraws an entry.
    pub(crate) names: Vec<(Name, Duration)>,
    pub(crate) routes: Vec<Route>,
}

fn entries(message: &[u8]) -> Vec<(Name, Duration)> {
    let mut entries = Vec::new();
    for option in options(message) {
        let seconds = u32::from_be_bytes([option[4], option[5], option[6], option[7]]);
        let names = match option[0] {
            OPTION_SERVERS => option[8..]
                .as_chunks::<16>()
                .0
                .iter()
                .copied()
                .map(Ipv6Addr::from)
                .map(Name::Server)
                .collect(),
            OPTION_DOMAINS => domains::decode(&option[8..]).into_iter().map(Name::Domain).collect(),
            _ => Vec::new(),
        };
        entries.extend(names.into_iter().map(|name| (name, Duration::from_secs(seconds.into()))));
    }
    entries
}

fn routes(message: &[u8], sender: Ipv6Addr) -> Vec<Route> {
    let router = Some(sender);
    let listed = options(message).filter_map(|option| match *option {
        [OPTION_PREFIX, 4, bits @ ..=128, ..] => {
            Some(Route { network: padded(&option[16..]), bits, router: None })
        }
        [OPTION_ROUTE, 1..=3, bits @ ..=128, ..] => {
            Some(Route { network: padded(&option[8..]), bits, router })
        }
        _ => None,
    });
    let default = Route { network: Ipv6Addr::UNSPECIFIED, bits: 0, router };
    listed.filter(|route| !route.network.is_unicast_link_local()).chain([default]).collect()
}

/// Builds an IPv6 address from its leading bytes, filling the rest with zeros.
fn padded(bytes: &[u8]) -> Ipv6Addr {
    std::array::from_fn::<u8, 16, _>(|index| bytes.get(index).copied().unwrap_or(0)).into()
}

/// Receives the router advertisements on one link.
#[derive(Debug)]
pub struct Listener {
    /// A raw socket, wrapped as a `UdpSocket` for reading.
    socket: UdpSocket,
}

impl Listener {
    /// Starts listening on `link`. Call it inside a tokio runtime, and preferably before the link is up, since the
    /// first advertisement arrives at once.
    ///
    /// # Errors
    /// Fails if IPv6 is unavailable, or if the process lacks permission to listen.
    pub fn open(link: &str) -> io::Result<Self> {
        let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
        let fd = socket(AddressFamily::Inet6, SockType::Raw, flags, SockProtocol::IcmpV6)?;
        setsockopt(&fd, BindToDevice, &link.into())?;
        setsockopt(&fd, Ipv6RecvHopLimit, &true)?;
        setsockopt(&fd, Ipv6MulticastHops, &255)?;
        Ok(Self { socket: UdpSocket::from_std(fd.into())? })
    }

    /// Waits for the next advertisement that has DNS settings.
    ///
    /// # Errors
    /// The socket has failed permanently.
    pub async fn next(&self) -> io::Result<Names> {
        loop {
            if let Some(names) = self.receive().await?.names {
                return Ok(names);
            }
        }
    }

    /// The next advertisement.
    ///
    /// # Errors
    /// The socket has failed permanently.
    pub async fn receive(&self) -> io::Result<Advertisement> {
        Ok(self.receive_with_contents().await?.0)
    }

    /// Requests an advertisement from every router.
    pub(crate) fn solicit(&self) -> io::Result<()> {
        let to = SockaddrIn6::from(SocketAddrV6::new(ALL_ROUTERS, 0, 0, 0));
        sendto(self.socket.as_raw_fd(), &[SOLICITATION, 0, 0, 0, 0, 0, 0, 0], &to, MsgFlags::empty())?;
        Ok(())
    }

    pub(crate) async fn receive_with_contents(&self) -> io::Result<(Advertisement, Contents)> {
        let mut buffer = [0; 2048];
        loop {
            let received = self.socket.async_io(Interest::READABLE, || {
                let mut control = nix::cmsg_space!(i32);
                let mut parts = [IoSliceMut::new(&mut buffer)];
                let fd = self.socket.as_raw_fd();
                let message = recvmsg::<SockaddrIn6>(fd, &mut parts, Some(&mut control), MsgFlags::empty())?;
                let hops = message.cmsgs()?.find_map(|control| match control {
                    ControlMessageOwned::Ipv6HopLimit(hops) => Some(hops),
                    _ => None,
                });
                Ok((message.bytes, message.address.map(|from| from.ip()), hops))
            });
            match received.await {
                Ok((length, from, hops)) => {
                    let message = &buffer[..length];
                    if is_from_the_link(from, hops)
                        && let Some((parsed, sender)) = Advertisement::parse(message).zip(from)
                    {
                        return Ok((
                            parsed,
                            Contents { names: entries(message), routes: routes(message, sender) },
                        ));
                    }
                }
                // The socket reports this error once when the link goes down.
                Err(error) if error.raw_os_error() == Some(libc::ENETDOWN) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Whether an advertisement was not forwarded and has a link-local source (RFC 4861, section 6.1.2).
fn is_from_the_link(from: Option<Ipv6Addr>, hops: Option<i32>) -> bool {
    hops == Some(255) && from.is_some_and(|from| from.is_unicast_link_local())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advertisement() -> Vec<u8> {
        let mut message = vec![ADVERTISEMENT, 0, 0, 0, 64, 0, 7, 8, 0, 0, 0, 0, 0, 0, 0, 0];
        message.extend([1, 1, 2, 0, 0, 0, 0, 1]);
        message.extend([OPTION_SERVERS, 3, 0, 0, 0, 0, 4, 176]);
        message.extend("fd00::53".parse::<Ipv6Addr>().expect("an address").octets());
        message.extend([OPTION_DOMAINS, 3, 0, 0, 0, 0, 4, 176]);
        message.extend(b"\x03lan\x04test\x00\x01a\x00\x00\x00\x00\x00");
        message
    }

    #[test]
    fn servers_and_domains_are_found_among_other_options() {
        let names = parse(&advertisement()).expect("it says something");
        assert_eq!(names.servers, ["fd00::53".parse::<IpAddr>().expect("an address")]);
        assert_eq!(names.domains, ["lan.test", "a"]);
        assert_eq!(names.lifetime, Duration::from_secs(1200));
    }

    #[test]
    fn only_routers_on_the_link_are_believed() {
        let near = Some("fe80::1".parse().expect("an address"));
        assert!(is_from_the_link(near, Some(255)));
        assert!(!is_from_the_link(near, Some(254)));
        assert!(!is_from_the_link(near, None));
        assert!(!is_from_the_link(Some("fd00::1".parse().expect("an address")), Some(255)));
    }

    #[test]
    fn an_advertisement_says_whether_there_is_a_server() {
        let mut message = advertisement();
        assert_eq!(Advertisement::parse(&message).map(|it| (it.managed, it.other)), Some((false, false)));
        message[5] = 0xC0;
        assert_eq!(Advertisement::parse(&message).map(|it| (it.managed, it.other)), Some((true, true)));
        message[0] = 133;
        assert_eq!(Advertisement::parse(&message), None);
    }

    #[test]
    fn every_cut_and_every_changed_byte_is_survived() {
        let whole = advertisement();
        for end in 0..whole.len() {
            let _ = parse(&whole[..end]);
            for byte in [0, 1, OPTION_PREFIX, OPTION_ROUTE, 255] {
                let mut changed = whole.clone();
                changed[end] = byte;
                let _ = parse(&changed);
                routes(&changed, Ipv6Addr::LOCALHOST);
            }
        }
    }
}
