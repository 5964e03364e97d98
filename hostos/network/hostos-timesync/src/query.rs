//! Sends one query to one server.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant, SystemTime};

use tokio::net::UdpSocket;
use tokio::time::{sleep_until, timeout_at};

use crate::clock::Clock;
use crate::kiss::Kisses;
use crate::packet::{self, BadReply};

const PORT: u16 = 123;

/// A measurement of the clock's offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// The server that was queried.
    pub server: SocketAddr,
    /// How far the clock is from the right time.
    pub offset: Duration,
    /// Whether the clock is ahead, and must go back.
    pub ahead: bool,
    /// The round-trip delay, which bounds the error.
    pub delay: Duration,
    /// The right time when the answer came.
    pub time: SystemTime,
}

/// Why a query failed.
#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// The socket failed.
    #[error("cannot query {server}")]
    Socket {
        /// The server that was queried.
        server: SocketAddr,
        /// The error of the socket.
        source: io::Error,
    },
    /// The server did not respond.
    #[error("{server} does not answer")]
    Silent {
        /// The server that did not respond.
        server: SocketAddr,
    },
    /// The server's reply was rejected.
    #[error("{server} answers nothing useful: {reason}")]
    Bad {
        /// The server that sent the reply.
        server: SocketAddr,
        /// Why the reply was rejected.
        reason: BadReply,
    },
    /// The server reported an impossibly early time.
    #[error("{server} says a time before this machine was built")]
    Early {
        /// The server that reported the time.
        server: SocketAddr,
    },
    /// The server has requested fewer queries, or none.
    #[error("{server} rejects queries for now")]
    Resting {
        /// The server that was skipped.
        server: SocketAddr,
    },
    /// The server's name does not resolve.
    #[error("the time server `{0}` has no address")]
    Name(String),
}

/// Queries the server called `name`, at each of its addresses in turn. `HOST:PORT` is understood too.
///
/// # Errors
/// None of the server's addresses gave a valid reply.
pub async fn query_name(
    name: &str,
    clock: &impl Clock,
    floor: SystemTime,
    limit: Duration,
) -> Result<Sample, QueryError> {
    query_rate_limited(name, clock, floor, limit, &mut Kisses::default()).await
}

/// Queries a server at each of its addresses in turn, respecting their rate limits.
pub(crate) async fn query_rate_limited(
    name: &str,
    clock: &impl Clock,
    floor: SystemTime,
    limit: Duration,
    kisses: &mut Kisses,
) -> Result<Sample, QueryError> {
    let deadline = Instant::now() + limit;
    let servers: Vec<SocketAddr> = match name.parse::<SocketAddr>() {
        Ok(server) => vec![server],
        Err(_) => {
            let host = name.to_owned();
            let lookup = tokio::task::spawn_blocking(move || hostos_names::lookup(&host, deadline));
            let found = lookup.await.ok().and_then(Result::ok).unwrap_or_default();
            found.into_iter().map(|address| SocketAddr::new(address, PORT)).collect()
        }
    };
    let mut last = QueryError::Name(name.to_owned());
    // A pool has many servers. Trying three is enough to show whether the pool is reachable.
    for server in servers.into_iter().take(3) {
        if !kisses.may_query(server, Instant::now()) {
            last = QueryError::Resting { server };
            continue;
        }
        let left = deadline.saturating_duration_since(Instant::now());
        match query(server, clock, floor, left.min(Duration::from_secs(3))).await {
            Ok(sample) => return Ok(sample),
            Err(error) => {
                if let QueryError::Bad { reason: BadReply::Refused(code), .. } = error {
                    kisses.note(server, code, Instant::now());
                }
                last = error;
            }
        }
    }
    Err(last)
}

/// Queries one server, and retries once if the request is lost.
///
/// # Errors
/// The server gave no valid reply.
pub async fn query(
    server: SocketAddr,
    clock: &impl Clock,
    floor: SystemTime,
    limit: Duration,
) -> Result<Sample, QueryError> {
    let failed = |source| QueryError::Socket { server, source };
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await.map_err(failed)?;
    socket.connect(server).await.map_err(failed)?;
    let end = tokio::time::Instant::now() + limit;
    for _ in 0..2 {
        let until = end.min(tokio::time::Instant::now() + limit / 2);
        let cookie = rand::random();
        let wall = clock.now();
        let start = Instant::now();
        if let Err(error) = socket.send(&packet::question(cookie)).await {
            // A router's ICMP error about the previous request may be reported only by this `send`.
            tracing::debug!(%server, %error, "time query failed");
            sleep_until(until).await;
            continue;
        }
        let mut buffer = [0; 512];
        while let Ok(received) = timeout_at(until, socket.recv(&mut buffer)).await {
            let round = start.elapsed();
            let Ok(length) = received else {
                sleep_until(until).await;
                break;
            };
            match packet::reply(&buffer[..length], cookie, floor) {
                // The reply belongs to an earlier request, or is forged.
                Err(BadReply::Foreign) => {}
                Err(reason) => return Err(QueryError::Bad { server, reason }),
                Ok(reply) => return evaluate(server, reply, wall, round, floor),
            }
        }
    }
    Err(QueryError::Silent { server })
}

/// Computes a sample from a reply. `wall` is the clock's time when the request was sent, and `round` is the time that
/// has passed since then.
fn evaluate(
    server: SocketAddr,
    reply: packet::Reply,
    wall: SystemTime,
    round: Duration,
    floor: SystemTime,
) -> Result<Sample, QueryError> {
    let inside = reply.sent.duration_since(reply.received).unwrap_or_default().min(round);
    let delay = round - inside;
    // Assume that the delay is the same in both directions.
    let time = reply.sent + delay / 2;
    if time < floor {
        return Err(QueryError::Early { server });
    }
    let shown = wall + round;
    let (offset, ahead) = match time.duration_since(shown) {
        Ok(behind) => (behind, false),
        Err(ahead) => (ahead.duration(), true),
    };
    Ok(Sample { server, offset, ahead, delay, time })
}
