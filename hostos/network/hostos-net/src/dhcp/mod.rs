//! A DHCPv4 client (RFC 2131): it requests the last address it knows, else discovers one, and keeps
//! it by renewing.
//!
//! [`message`] turns packets into values and back; [`acquire`] and [`keep`] do the talking. Answers
//! are requested as broadcasts, so a plain UDP socket on the interface is enough.

pub mod message;
mod socket;

use std::net::Ipv4Addr;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

use self::message::{Kind, Message, Request};
use self::socket::Socket;
use crate::{Lease, Link};

/// Why there is no lease.
#[derive(Debug, thiserror::Error)]
pub enum DhcpError {
    /// The socket.
    #[error("cannot use the DHCP port on {link}")]
    Socket {
        /// The interface.
        link: String,
        /// Why.
        source: std::io::Error,
    },
    /// No server responds.
    #[error("no DHCP server answered on {link} within {} s", limit.as_secs())]
    NoAnswer {
        /// The interface.
        link: String,
        /// How long it was tried.
        limit: Duration,
    },
}

/// A lease for `link` within `limit`, the address of `known` if the server agrees. The server is sent
/// that the machine is called `name`.
pub async fn acquire(
    link: &Link,
    known: Option<&Lease>,
    name: Option<&str>,
    limit: Duration,
) -> Result<Lease, DhcpError> {
    let end = Instant::now() + limit;
    let socket = open(link, Ipv4Addr::UNSPECIFIED)?;
    if let Some(lease) = known {
        let short = end.min(Instant::now() + Duration::from_secs(2));
        let again = Request::reboot(&link.mac, lease.address).named(name);
        if let Some(Answer::Granted(lease)) = exchange(&socket, &again, short).await {
            return Ok(lease);
        }
    }
    let no_answer = || DhcpError::NoAnswer { link: link.name.clone(), limit };
    while Instant::now() < end {
        let discover = Request::discover(&link.mac).named(name);
        let Some(Answer::Offered { address, server }) = exchange(&socket, &discover, end).await else {
            break;
        };
        let select = Request::select(&link.mac, discover.transaction, address, server).named(name);
        let short = end.min(Instant::now() + Duration::from_secs(4));
        if let Some(Answer::Granted(lease)) = exchange(&socket, &select, short).await {
            return Ok(lease);
        }
    }
    Err(no_answer())
}

/// Waits for the time to renew and renews, for as long as it takes. `age` says how old the lease is
/// already.
///
/// Returns the new lease, which may be of another address; the caller applies it and calls again. A lease that is
/// lost is kept in use until there is another one; [`hold`] says so instead.
pub async fn keep(link: &Link, lease: &Lease, age: Duration, name: Option<&str>) -> Lease {
    if let Ok(fresh) = hold(link, lease, age, name).await {
        return fresh;
    }
    loop {
        match acquire(link, None, name, Duration::from_secs(30)).await {
            Ok(fresh) => return fresh,
            Err(error) => warn!(link = link.name, %error, "no lease yet"),
        }
    }
}

/// Why an address must not be used any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaseLostError {
    /// The server gives it to someone else.
    #[error("the server has taken the address back")]
    Refused,
    /// No server has renewed it in time.
    #[error("the lease has run out")]
    Expired,
}

/// Waits for the time to renew and renews. `age` says how old the lease is already. The new lease may be of another
/// address; the caller applies it and calls again.
///
/// # Errors
/// The address must not be used any more.
pub async fn hold(
    link: &Link,
    lease: &Lease,
    age: Duration,
    name: Option<&str>,
) -> Result<Lease, LeaseLostError> {
    let begun = Instant::now();
    sleep(lease.renew_after.saturating_sub(age)).await;
    loop {
        let now = age + begun.elapsed();
        let left = lease.duration.saturating_sub(now);
        if left.is_zero() {
            return Err(LeaseLostError::Expired);
        }
        let limit = left.min(Duration::from_secs(10));
        let answer = if now < lease.rebind_after {
            // The server that granted it.
            let request = Request::renew(&link.mac, lease.address, lease.server).named(name);
            send_request(link, lease.address, &request, limit).await
        } else {
            // Any server.
            let request = Request::reboot(&link.mac, lease.address).named(name);
            send_request(link, Ipv4Addr::UNSPECIFIED, &request, limit).await
        };
        match answer {
            Ok(Some(Answer::Granted(fresh))) => {
                info!(link = link.name, address = %fresh.address, "lease renewed");
                return Ok(fresh);
            }
            Ok(Some(Answer::Refused)) => return Err(LeaseLostError::Refused),
            Ok(_) => warn!(link = link.name, "lease not renewed yet: no server answered"),
            Err(error) => warn!(link = link.name, %error, "lease not renewed yet"),
        }
        let left = lease.duration.saturating_sub(age + begun.elapsed());
        sleep((left / 4).clamp(Duration::from_secs(10), Duration::from_secs(600)).min(left)).await;
    }
}

async fn send_request(
    link: &Link,
    from: Ipv4Addr,
    request: &Request,
    limit: Duration,
) -> Result<Option<Answer>, DhcpError> {
    let socket = open(link, from)?;
    Ok(exchange(&socket, request, Instant::now() + limit).await)
}

enum Answer {
    Offered { address: Ipv4Addr, server: Ipv4Addr },
    Granted(Lease),
    Refused,
}

/// Sends `request` again and again, ever more slowly, until an answer to it comes or `end`.
async fn exchange(socket: &Socket, request: &Request, end: Instant) -> Option<Answer> {
    let mut pause = Duration::from_millis(500);
    let start = Instant::now();
    loop {
        let packet = request.encode(start.elapsed());
        if let Err(error) = socket.send(&packet, request.to()).await {
            warn!(%error, "DHCP packet not sent");
        }
        let until = end.min(Instant::now() + pause);
        while let Ok(received) = timeout_at(until, socket.receive()).await {
            if let Some(answer) = received.ok().and_then(|packet| answer(&packet, request)) {
                return Some(answer);
            }
        }
        if Instant::now() >= end {
            return None;
        }
        pause = (pause * 2).min(Duration::from_secs(8));
    }
}

/// What `packet` says to `request`; nothing if it is meant for someone else.
fn answer(packet: &[u8], request: &Request) -> Option<Answer> {
    let message = Message::decode(packet)?;
    if message.transaction != request.transaction || message.mac != request.mac {
        return None;
    }
    match (message.kind, request.wants()) {
        (Kind::Offer, Kind::Offer) => {
            Some(Answer::Offered { address: message.address, server: message.server? })
        }
        (Kind::Ack, Kind::Ack) => Some(Answer::Granted(Lease { granted: now(), ..message.lease()? })),
        (Kind::Nak, Kind::Ack) => Some(Answer::Refused),
        _ => None,
    }
}

/// Seconds since 1970.
pub(crate) fn now() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs())
}

fn open(link: &Link, address: Ipv4Addr) -> Result<Socket, DhcpError> {
    Socket::open(&link.name, address).map_err(|source| DhcpError::Socket { link: link.name.clone(), source })
}
