//! The loopback port through which a node's programs reach an API server that is ready.
//!
//! All connections go to one server, and only that server is probed. If that server fails or is slow, the forwarder
//! switches to another ready server. It then closes the open connections, because watches would hang if the old server
//! has lost power. While no other server is ready, the connections stay open.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result};
use connection_limit::Limit;
use kube_client::{BoxFuture, Client};
use kube_core::layout::{API_PORT, FORWARDER_PORT};
use net_transport::accept::{self, OnStop};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::{certificates, emulation};

const INTERVAL: Duration = Duration::from_secs(3);
/// How long to wait for a server's answer before the next server is probed too.
const HEAD_START: Duration = Duration::from_secs(4);
/// How long to wait for the current server's answer before the next server is probed too. It is long because switching
/// servers ends all watches, and their clients add to the load when they reconnect.
const CURRENT_HEAD_START: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
const CONNECTIONS: usize = 1024;

#[derive(Default)]
pub(crate) struct Forwarder {
    /// The API servers, in order of preference.
    servers: Mutex<Vec<Ipv4Addr>>,
    clients: Mutex<BTreeMap<Ipv4Addr, Client>>,
    /// The server in use. Every send on this channel closes the open connections.
    route: watch::Sender<Option<Ipv4Addr>>,
    /// Whether the API server in use is ready.
    pub(crate) ready: watch::Sender<bool>,
    probe_now: Notify,
}

impl Forwarder {
    /// Sets the API servers to choose from. A manager prefers its own server, and workers spread over all servers.
    pub(crate) fn set_servers(&self, managers: &[Ipv4Addr], own: Ipv4Addr) {
        let mut servers = managers.to_vec();
        let spread = own.to_bits() as usize % servers.len().max(1);
        servers.rotate_left(managers.iter().position(|it| *it == own).unwrap_or(spread));
        *self.servers.lock().unwrap_or_else(PoisonError::into_inner) = servers;
    }

    /// Closes the open connections. This is needed after a certificate renewal, because a connection keeps using the
    /// certificate that it was opened with.
    pub(crate) fn reconnect(&self) {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner).clear();
        self.route.send_modify(|_| ());
    }

    /// Switches to `server`, which must be ready. A manager calls this once its own API server is ready. Managers start
    /// their API servers one after another, so without this switch they would all keep using the server that started
    /// first.
    pub(crate) fn choose(&self, server: Ipv4Addr) {
        self.route.send_if_modified(|route| route.replace(server) != Some(server));
        self.ready.send_if_modified(|ready| !std::mem::replace(ready, true));
    }

    /// Whether the API server of a manager is ready now.
    pub(crate) fn probe(&self, server: Ipv4Addr) -> BoxFuture<'static, bool> {
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if !clients.contains_key(&server)
            && let Ok(client) = certificates::client(&format!("https://{server}:{API_PORT}"), "kubed")
        {
            clients.insert(server, client.with_timeout(PROBE_TIMEOUT));
        }
        let client = clients.get(&server).cloned();
        Box::pin(async move {
            let Some(client) = client else { return false };
            client.text("/readyz").await.is_ok()
        })
    }

    /// Opens the port, and returns the task that serves it.
    pub(crate) async fn listen(self: Arc<Self>) -> Result<BoxFuture<'static, ()>> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, FORWARDER_PORT)).await;
        let listener = listener.with_context(|| format!("could not listen on 127.0.0.1:{FORWARDER_PORT}"))?;
        Ok(Box::pin(async move {
            let relay = |client: TcpStream, _: SocketAddr| self.clone().relay(client);
            let limit = Limit::new("forwarder", CONNECTIONS);
            tokio::join!(accept::each(limit, OnStop::Close, || listener.accept(), relay), self.monitor());
        }))
    }

    async fn relay(self: Arc<Self>, mut client: TcpStream) {
        let mut route = self.route.subscribe();
        // A connection that arrives during a failover gets the next server.
        for _ in 0..2 {
            let Some(server) = *route.borrow_and_update() else { return };
            if let Ok(Ok(mut server)) = timeout(HEAD_START, TcpStream::connect((server, API_PORT))).await {
                let _ = (client.set_nodelay(true), server.set_nodelay(true));
                tokio::select! {
                    _ = tokio::io::copy_bidirectional(&mut client, &mut server) => return,
                    _ = route.changed() => return,
                }
            }
            self.probe_now.notify_one();
            if timeout(HEAD_START, route.changed()).await.is_err() {
                return;
            }
        }
    }

    async fn monitor(&self) {
        loop {
            let current = *self.route.borrow();
            let mut servers = self.servers.lock().unwrap_or_else(PoisonError::into_inner).clone();
            if let Some(at) = servers.iter().position(|server| Some(*server) == current) {
                servers[..=at].rotate_right(1);
            }
            let head_start = if current.is_some() { CURRENT_HEAD_START } else { HEAD_START };
            let found = first_ready(&servers, head_start, &|server| self.probe(server)).await;
            if *self.route.borrow() != current {
                continue;
            }
            if let Some(server) = found
                && found != current
            {
                tracing::info!(%server, "API server chosen");
                self.route.send_replace(found);
            }
            self.ready.send_if_modified(|ready| std::mem::replace(ready, found.is_some()) != found.is_some());
            sleep(INTERVAL / 3).await;
            let _ = timeout(emulation::pause(INTERVAL * 2 / 3), self.probe_now.notified()).await;
        }
    }
}

/// Probes the servers in order, and returns the first to answer as ready. Each probe gets a head start: the next probe
/// begins when that time is up, or when a probe fails. `head_start` is the time for the first server.
async fn first_ready(
    servers: &[Ipv4Addr],
    mut head_start: Duration,
    probe: &(dyn Fn(Ipv4Addr) -> BoxFuture<'static, bool> + Sync),
) -> Option<Ipv4Addr> {
    let mut probes = JoinSet::new();
    let mut waiting = servers.iter().copied();
    loop {
        if let Some(server) = waiting.next() {
            let is_ready = probe(server);
            probes.spawn(async move { is_ready.await.then_some(server) });
        }
        match timeout(std::mem::replace(&mut head_start, HEAD_START), probes.join_next()).await {
            Ok(None) => return None,
            Ok(Some(Ok(Some(server)))) => return Some(server),
            Ok(Some(_)) | Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_server_that_is_ready_wins_and_a_silent_one_only_delays() {
        let [silent, failing, ready, other] = [1, 2, 3, 4].map(Ipv4Addr::from_bits);
        let probe = move |server: Ipv4Addr| -> BoxFuture<'static, bool> {
            if server == silent {
                Box::pin(std::future::pending())
            } else {
                Box::pin(std::future::ready(server != failing))
            }
        };
        assert_eq!(
            first_ready(&[failing, ready, other], Duration::from_millis(50), &probe).await,
            Some(ready)
        );
        assert_eq!(first_ready(&[failing], Duration::from_millis(50), &probe).await, None);
        assert_eq!(first_ready(&[], Duration::from_millis(50), &probe).await, None);
        assert_eq!(
            first_ready(&[silent, other, ready], Duration::from_millis(50), &probe).await,
            Some(other)
        );
    }
}
