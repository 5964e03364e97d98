//! A DHCPv4 client (RFC 2131). It requests its previous address if it knows one, and otherwise discovers a new address.
//! It then keeps renewing the lease.
//!
//! [`message`] turns packets into values and back, and `client` decides what to send when. [`acquire`], [`hold`] and
//! [`keep`] run that client for callers that manage a link themselves.

pub(crate) mod client;
mod frame;
pub mod message;
pub(crate) mod socket;

use std::time::{Duration, Instant};

use tokio::time::timeout;
use tracing::warn;

use self::client::{Client, Output};
use self::socket::Socket;
use crate::{Lease, Link, sleep_until};

/// Why there is no lease.
#[derive(Debug, thiserror::Error)]
pub enum DhcpError {
    /// The DHCP socket failed.
    #[error("cannot use the DHCP port on {link}")]
    Socket {
        /// The interface.
        link: String,
        /// The error of the socket.
        source: std::io::Error,
    },
    /// No server responds.
    #[error("no DHCP server answered on {link} within {} s", limit.as_secs())]
    NoAnswer {
        /// The interface.
        link: String,
        /// How long the client waited for a response.
        limit: Duration,
    },
}

/// Acquires a lease for `link` within `limit`, preferring the address of `known`. `name` is sent to the server as the
/// host name.
pub async fn acquire(
    link: &Link,
    known: Option<&Lease>,
    name: Option<&str>,
    limit: Duration,
) -> Result<Lease, DhcpError> {
    let last = known.map(|lease| lease.address);
    let mut client = Client::new(name.map(str::to_owned), last, rand::random(), Instant::now());
    client.connect(&link.mac, Instant::now());
    let mut failure = None;
    let granted = timeout(limit, async {
        loop {
            if let Ok(lease) = run(&mut client, link, &mut failure).await {
                return lease;
            }
        }
    });
    granted.await.map_err(|_| match failure {
        Some(source) => DhcpError::Socket { link: link.name.clone(), source },
        None => DhcpError::NoAnswer { link: link.name.clone(), limit },
    })
}

/// Waits until renewal is due and renews the lease, however long that takes. `age` is the lease's current age.
///
/// Returns the new lease, which may have another address. The caller applies it and calls again. A lost lease stays in
/// use until there is a new one; use [`hold`] to get an error instead.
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
    /// The server refused to renew the lease.
    #[error("the server has taken the address back")]
    Refused,
    /// No server renewed the lease in time.
    #[error("the lease has run out")]
    Expired,
}

/// Waits until renewal is due and renews the lease. `age` is the lease's current age. The new lease may have another
/// address; the caller applies it and calls again.
///
/// # Errors
/// Fails when the lease is lost, after which the address must not be used.
pub async fn hold(
    link: &Link,
    lease: &Lease,
    age: Duration,
    name: Option<&str>,
) -> Result<Lease, LeaseLostError> {
    let mut client = Client::new(name.map(str::to_owned), None, rand::random(), Instant::now());
    client.hold(lease.clone().into(), age, Instant::now());
    client.resume(&link.mac);
    run(&mut client, link, &mut None).await
}

/// Runs the client until it gains or loses a lease. If the last request could not be sent, `failure` is set to the
/// error.
async fn run(
    client: &mut Client,
    link: &Link,
    failure: &mut Option<std::io::Error>,
) -> Result<Lease, LeaseLostError> {
    let mut socket = Socket::default();
    loop {
        let output = tokio::select! {
            packet = socket.receive() => client.receive(&packet, Instant::now()),
            () = sleep_until(client.deadline()) => client.poll(Instant::now()),
        };
        match output {
            Some(Output::Send(request)) => *failure = socket.send(link, &request).err(),
            Some(Output::Granted(grant)) => return Ok(Lease { granted: now(), ..grant.lease }),
            Some(Output::Lost(_, reason)) => return Err(reason),
            None => {}
        }
    }
}

/// Returns the current time in seconds since 1970.
pub(crate) fn now() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs())
}
