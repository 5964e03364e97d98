//! Removes connection tracking entries whose destination is no longer valid.
//!
//! When a published UDP port moves to another container, an active client's conntrack entry would keep directing its
//! packets to the old container. The entry must therefore be deleted. Deleting takes a few milliseconds, so a
//! background task handles all moved ports in one batch.

use std::collections::BTreeSet;
use std::net::{IpAddr, UdpSocket};
use std::sync::{Arc, Mutex};

use engine_net::dual_stack::conntrack::{self, Connection};
use engine_net::dual_stack::model::{Protocol, PublishedPort};
use engine_types::error::chain;
use tokio::sync::Notify;

use super::Daemon;
use super::networks::Networks;

/// The IPv4 and IPv6 UDP ports of the host whose destination has changed.
#[derive(Default)]
pub(crate) struct Moved {
    ports: Mutex<BTreeSet<(bool, u16)>>,
    changed: Notify,
}

impl Moved {
    pub(crate) fn add<'a>(&self, ports: impl IntoIterator<Item = &'a PublishedPort>) {
        let udp = ports.into_iter().filter(|port| port.protocol == Protocol::Udp);
        let mut moved = self.ports.lock().expect("no code panics holding it");
        let before = moved.len();
        moved.extend(udp.map(|port| (port.host_ip.is_ipv6(), port.host_port)));
        if moved.len() > before {
            self.changed.notify_one();
        }
    }
}

impl Daemon {
    /// Starts the task that deletes stale conntrack entries. It runs until the process exits.
    pub(crate) fn forget_stale_connections(self: Arc<Self>) {
        tokio::spawn(async move {
            loop {
                self.networks.moved.changed.notified().await;
                let daemon = self.clone();
                let done = tokio::task::spawn_blocking(move || daemon.networks.forget_stale()).await;
                if let Err(error) = done {
                    tracing::error!(%error, "stale connections are not looked for any more");
                    return;
                }
            }
        });
    }
}

impl Networks {
    /// Deletes the stale conntrack entries. Blocking.
    fn forget_stale(&self) {
        let ports = std::mem::take(&mut *self.moved.ports.lock().expect("no code panics holding it"));
        for ipv6 in [false, true] {
            if ports.iter().any(|(family, _)| *family == ipv6)
                && let Err(error) = conntrack::forget(ipv6, |connection| self.is_stale(connection, &ports))
            {
                tracing::debug!(error = %chain(&error), "the kernel keeps its connections");
            }
        }
    }

    fn is_stale(&self, connection: &Connection, ports: &BTreeSet<(bool, u16)>) -> bool {
        let Connection { client, called, server } = *connection;
        if ports.contains(&(called.is_ipv6(), called.port())) {
            let leads = self.firewall.leads(called).unwrap_or(called);
            // A connection that was not redirected may be to the same port on another host, so it counts only if its
            // destination is local.
            if leads != server && (called != server || is_local(called.ip())) {
                return true;
            }
        }
        self.is_abandoned(client.ip()) || self.is_abandoned(server.ip())
    }

    /// Whether an address belonged to a container and is now unassigned.
    fn is_abandoned(&self, address: IpAddr) -> bool {
        let all = self.all();
        let mut pools =
            all.values().filter(|n| n.is_bridge() && !n.net.foreign_bridge).flat_map(|n| n.net.pools());
        pools.any(|pool| pool.subnet.contains(address) && pool.is_free(address))
    }
}

/// Whether an address belongs to this host, which is tested by binding to it.
fn is_local(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}
