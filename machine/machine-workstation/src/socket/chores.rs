//! Background tasks of the socket server. Each task is triggered by use of the socket, so an unused machine is not
//! disturbed.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::message::Response;
use super::pool::{Connection, MAX_AGE};
use super::server::Server;

/// The delay before spare connections are opened. Most requests return their connection to the pool within this time,
/// which makes a new connection unnecessary.
const REFILL_DELAY: Duration = Duration::from_secs(1);
const COLLECT_DELAY: Duration = Duration::from_secs(30);
const SUBSCRIBE_LIMIT: Duration = Duration::from_secs(20);
/// The HTTP request that subscribes to the events `destroy`, `remove` and `update`. After any of these events, a share
/// may no longer be in use.
const REMOVALS: &[u8] =
    b"GET /events?filters=%7B%22event%22%3A%5B%22destroy%22%2C%22remove%22%2C%22update%22%5D%7D \
      HTTP/1.1\r\nHost: docker\r\n\r\n";

/// Replaces the connections that requests have used up, and closes those that are too old.
pub(super) async fn keep_spare_connections(server: &Server) {
    let mut requests = server.requests.subscribe();
    loop {
        requests.mark_unchanged();
        server.pool.refill().await;
        if timeout(MAX_AGE, requests.changed()).await.is_err() {
            server.pool.prune();
            // This cannot fail, because `server` owns the sender.
            let _ = requests.changed().await;
        }
        sleep(REFILL_DELAY).await;
    }
}

/// Removes the shares that nothing uses any longer.
pub(super) async fn collect_shares(server: Arc<Server>) {
    let mut requests = server.requests.subscribe();
    while server.shares.are_possible() {
        sleep(COLLECT_DELAY).await;
        requests.mark_unchanged();
        let mut removals = None;
        if server.pool.is_connected() && server.shares.exist() {
            // Subscribe before collecting, so that no removal is missed.
            removals = timeout(SUBSCRIBE_LIMIT, subscribe(&server)).await.ok().flatten();
            let is_settled = collect(server.clone()).await;
            if !is_settled || removals.is_none() {
                continue;
            }
        }
        tokio::select! {
            _ = requests.changed() => {}
            () = next_event(removals) => {}
        }
    }
}

/// Removes unused shares. Returns whether all remaining shares are in use.
async fn collect(server: Arc<Server>) -> bool {
    let collected = spawn_blocking(move || server.shares.collect()).await;
    if let Ok(Err(failure)) = &collected {
        tracing::debug!(error = failure.message, "unused shares were not removed");
    }
    matches!(collected, Ok(Ok(true)))
}

async fn subscribe(server: &Server) -> Option<Connection> {
    let mut engine = server.pool.connect().await.ok()?;
    engine.writer.write_all(REMOVALS).await.ok()?;
    engine.writer.flush().await.ok()?;
    let response = engine.reader.head(|bytes| Response::parse(bytes, "GET")).await.ok()?;
    engine.reader.buffer.drain(..response.length);
    Some(engine)
}

/// Waits for the engine's next event. The end of the stream counts as an event.
async fn next_event(events: Option<Connection>) {
    let Some(mut events) = events else { return pending().await };
    if events.reader.buffer.is_empty() {
        let _ = events.reader.fill().await;
    }
}
