//! A DHCPv6 client (RFC 8415) for networks whose routers say that addresses, or names, come that way.
//!
//! One group of addresses, no prefixes to delegate, no authentication.

pub(crate) mod message;

use std::io;
use std::net::Ipv6Addr;
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use nix::sys::socket::sockopt::{BindToDevice, Ipv6V6Only, ReuseAddr};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrIn6, bind, setsockopt, socket};
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout_at};

use self::message::{Answer, Kind, Question};
use crate::Link;

const CLIENT_PORT: u16 = 546;
const SERVER_PORT: u16 = 547;
/// All servers and relays on a link.
const SERVERS: Ipv6Addr = Ipv6Addr::new(0xFF02, 0, 0, 0, 0, 0, 1, 2);

/// How long to wait between two tries: as RFC 8415 has it, but for its longest, which is two minutes.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

/// Requests addresses until a server has granted some.
pub(crate) async fn acquire(link: &Link) -> io::Result<Answer> {
    let socket = open(link)?;
    loop {
        let question = new(Kind::Solicit, link);
        let offer = send_request(&socket, link, &question, Kind::Advertise, None).await;
        let Some(offer) = offer.filter(|offer| !offer.addresses.is_empty()) else { continue };
        let addresses: Vec<Ipv6Addr> = offer.addresses.iter().map(|granted| granted.address).collect();
        let question =
            Question { server: Some(&offer.server), addresses: &addresses, ..new(Kind::Request, link) };
        let end = Instant::now() + Duration::from_secs(30);
        let granted = send_request(&socket, link, &question, Kind::Reply, Some(end)).await;
        if let Some(granted) = granted.filter(|granted| !granted.addresses.is_empty()) {
            return Ok(granted);
        }
    }
}

/// Requests more time for the addresses in `last`, of which `server` says whom: the one that granted them, or any.
/// Nothing if none agrees before `end`.
pub(crate) async fn extend(
    link: &Link,
    last: &Answer,
    any: bool,
    end: Instant,
) -> io::Result<Option<Answer>> {
    let socket = open(link)?;
    let addresses: Vec<Ipv6Addr> = last.addresses.iter().map(|granted| granted.address).collect();
    let (kind, server) = if any { (Kind::Rebind, None) } else { (Kind::Renew, Some(last.server.as_slice())) };
    let question = Question { server, addresses: &addresses, ..new(kind, link) };
    Ok(send_request(&socket, link, &question, Kind::Reply, Some(end)).await)
}

/// Requests name and time servers only.
pub(crate) async fn inform(link: &Link) -> io::Result<Answer> {
    let socket = open(link)?;
    loop {
        let question = new(Kind::InformationRequest, link);
        if let Some(answer) = send_request(&socket, link, &question, Kind::Reply, None).await {
            return Ok(answer);
        }
    }
}

fn new(kind: Kind, link: &Link) -> Question<'_> {
    let transaction = rand::random::<u32>() >> 8;
    Question { kind, transaction, mac: &link.mac, server: None, addresses: &[] }
}

/// Sends the question again and again, ever more slowly, until a good answer comes or `end`.
async fn send_request(
    socket: &UdpSocket,
    link: &Link,
    question: &Question<'_>,
    kind: Kind,
    end: Option<Instant>,
) -> Option<Answer> {
    let start = Instant::now();
    let to = std::net::SocketAddrV6::new(SERVERS, SERVER_PORT, 0, link.index);
    let mut pause = FIRST_RETRY_DELAY;
    while end.is_none_or(|end| Instant::now() < end) {
        // A link whose own address is still being probed cannot send; there is a next time.
        if let Err(error) = socket.send_to(&question.encode(start.elapsed()), to).await {
            tracing::debug!(link = link.name, %error, "DHCPv6 packet not sent");
        }
        let until = Instant::now() + pause;
        let until = end.map_or(until, |end| end.min(until));
        let mut packet = [0; 2048];
        while let Ok(received) = timeout_at(until, socket.recv(&mut packet)).await {
            let answer = received.ok().and_then(|length| Answer::decode(&packet[..length], kind, question));
            if answer.is_some() {
                return answer;
            }
        }
        pause = (pause * 2).min(MAX_RETRY_DELAY);
    }
    None
}

fn open(link: &Link) -> io::Result<UdpSocket> {
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    let fd = socket(AddressFamily::Inet6, SockType::Datagram, flags, None)?;
    setsockopt(&fd, Ipv6V6Only, &true)?;
    setsockopt(&fd, ReuseAddr, &true)?;
    setsockopt(&fd, BindToDevice, &link.name.as_str().into())?;
    let own = std::net::SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, CLIENT_PORT, 0, 0);
    bind(fd.as_raw_fd(), &SockaddrIn6::from(own))?;
    UdpSocket::from_std(fd.into())
}
