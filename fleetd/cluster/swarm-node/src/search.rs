//! Finds cluster members on the local networks by sending a UDP broadcast, which each member answers with its id.
//!
//! Nothing here is authenticated. A response only suggests where to try an authenticated connection. It contains no
//! address, so it can point only to its sender. It is also shorter than the request, so it cannot be used for
//! amplification.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use crate::address::networks;

/// The UDP port on which members listen.
pub const PORT: u16 = 23761;

const DATAGRAM_SIZE: usize = 128;
const REQUEST: &[u8] = b"rmachine member?\n";
const ANSWER: &str = "rmachine member\n";
/// How many times the request is sent. Broadcasts can get lost, especially on Wi-Fi.
const ROUNDS: usize = 3;
const ROUND_TIME: Duration = Duration::from_millis(250);
const MAX_ANSWERS: usize = 4096;
/// The pause between answers, which limits the cost of a flood of requests.
const PAUSE: Duration = Duration::from_millis(2);

/// The unverified identity that a host reports in response to a search.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Hint {
    pub machine: String,
    /// Whether the host runs a member of the store.
    pub has_store: bool,
    /// Where the answer came from.
    pub address: Ipv4Addr,
}

/// Searches for cluster members on the network in which this host has the address `own`. If `own` is `None`, searches
/// all of the host's networks. Blocks for under a second.
pub fn members(own: Option<Ipv4Addr>) -> io::Result<BTreeSet<Hint>> {
    let mut networks = networks()?;
    networks.retain(|network| own.is_none_or(|own| own == network.address));
    let targets: BTreeSet<_> = networks.iter().filter_map(|network| network.broadcast).collect();
    let mut hints = BTreeSet::new();
    if targets.is_empty() {
        return Ok(hints);
    }
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.set_broadcast(true)?;
    socket.set_read_timeout(Some(ROUND_TIME / 4))?;
    let mut request = REQUEST.to_vec();
    request.resize(DATAGRAM_SIZE, 0);
    let mut buffer = [0; DATAGRAM_SIZE];
    for _ in 0..ROUNDS {
        for target in &targets {
            if let Err(error) = socket.send_to(&request, (*target, PORT)) {
                tracing::debug!(%error, %target, "search not sent");
            }
        }
        let start = Instant::now();
        while start.elapsed() < ROUND_TIME && hints.len() < MAX_ANSWERS {
            if let Ok((length, SocketAddr::V4(sender))) = socket.recv_from(&mut buffer) {
                hints.extend(parse(&buffer[..length], *sender.ip()));
            }
        }
    }
    Ok(hints)
}

/// Answers searches until it is cancelled, or its socket fails.
pub async fn serve(machine: &str) -> io::Result<()> {
    let socket = tokio::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT)).await?;
    let mut buffer = [0; DATAGRAM_SIZE];
    loop {
        let (length, sender) = socket.recv_from(&mut buffer).await?;
        if let Some(answer) = answer(&buffer[..length], machine, crate::hosted::services::has_store())
            && let Err(error) = socket.send_to(answer.as_bytes(), sender).await
        {
            tracing::debug!(%error, %sender, "search not answered");
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn answer(request: &[u8], machine: &str, has_store: bool) -> Option<String> {
    let answer = format!("{ANSWER}{machine}\n{has_store}\n");
    (request.starts_with(REQUEST) && answer.len() <= request.len()).then_some(answer)
}

/// Parses an answer. Additional lines are allowed, since later releases may add some.
fn parse(datagram: &[u8], address: Ipv4Addr) -> Option<Hint> {
    let mut lines = str::from_utf8(datagram).ok()?.strip_prefix(ANSWER)?.lines();
    Some(Hint { machine: lines.next()?.to_owned(), has_store: lines.next()?.parse().ok()?, address })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_padded_request_is_answered() {
        let request = [REQUEST, &[0; 100]].concat();
        let address = Ipv4Addr::new(192, 0, 2, 1);
        let text = answer(&request, "m1", true).unwrap();
        assert_eq!(
            parse(text.as_bytes(), address),
            Some(Hint { machine: "m1".into(), has_store: true, address })
        );
        assert_eq!(parse(&request, address), None);
        assert_eq!(answer(REQUEST, "m1", true), None);
        assert_eq!(answer(text.as_bytes(), "m1", true), None);
    }
}
