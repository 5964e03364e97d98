//! Connects a node to the store, whose members change over time. A client's endpoints are fixed, so each endpoint is a
//! numbered slot that is resolved to an address on every connection. This node's own kvd comes first, followed by the
//! other members.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use kv_client::{Client, Config, ConfigError, Dialer, Tls};
use net_transport::{Stream, dial};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::kvd::Ports;

/// The largest number of endpoints: the node's own store member and six other members. With up to eleven managers, any six
/// include at least one member of every majority. So as long as there is a quorum, at least one endpoint works.
const SLOTS: u16 = 7;
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay after each refused connection, which applies only until a member has been reached for the first time.
/// Without this delay, every caller would try all endpoints five times a second at boot, and take CPU time from the
/// local member that is trying to start.
const STARTUP_DELAY: Duration = Duration::from_millis(100);

/// Creates a client whose endpoints track the current values of `own` and `others`.
pub fn client(
    tls: Tls,
    request_timeout: Duration,
    own: watch::Receiver<Option<Ports>>,
    others: watch::Receiver<Vec<SocketAddr>>,
) -> Result<Client, ConfigError> {
    // The scheme is `http` because the dialer handles TLS itself.
    let slots = Config::new((0..SLOTS).map(|slot| format!("http://manager:{slot}")));
    let mut config = Config { request_timeout, ..slots.with_tls(tls.clone()) };
    // The connect timeout includes the TLS handshake. It is short enough for a request to try two more members.
    config.connect_timeout = config.connect_timeout.max(request_timeout * 2 / 5);
    let was_reached = Arc::new(AtomicBool::new(false));
    let members = others.clone();
    config.dialer = Some(Dialer::new(move |_, slot| {
        let own = own.borrow().map(|ports| ports.clients);
        let other = slot.checked_sub(1).and_then(|at| others.borrow().iter().cycle().nth(at.into()).copied());
        let connecting = connect(other.or(own), tls.clone());
        let was_reached = was_reached.clone();
        Box::pin(async move {
            let outcome = connecting.await;
            was_reached.fetch_or(outcome.is_ok(), Ordering::Relaxed);
            let is_refused =
                outcome.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused);
            if is_refused && !was_reached.load(Ordering::Relaxed) {
                tokio::time::sleep(STARTUP_DELAY).await;
            }
            outcome
        })
    }));
    let client = Client::new(config)?;
    // The count never falls, because the only connection to a remaining member may be in the last slot.
    let most = AtomicUsize::new(0);
    client.count_endpoints_with(move || {
        let count = 1 + members.borrow().len();
        most.fetch_max(count, Ordering::Relaxed).max(count)
    });
    Ok(client)
}

/// Directs the client to the node's own member if that member is serving, so that requests never wait for a lost
/// manager.
pub async fn prefer_own(client: &Client) {
    if let Ok(Ok(_)) = tokio::time::timeout(PROBE_TIMEOUT, client.pinned(0).get("health")).await {
        client.prefer_first();
    }
}

async fn connect(address: Option<SocketAddr>, tls: Tls) -> io::Result<Stream> {
    let address = address.ok_or_else(|| io::Error::other("this node is not a member of the store"))?;
    let named = |error: io::Error| io::Error::new(error.kind(), format!("{address}: {error}"));
    let stream = TcpStream::connect(address).await.map_err(named)?;
    stream.set_nodelay(true)?;
    dial::tls_to_store(stream, tls.for_protocol(b"h2"), address.ip().into()).await.map_err(named)
}
