//! Kubernetes' cluster DNS, as a task of kubed on every node.
//!
//! It listens on the node's address at [`PORT`], which leaves port 53 to containers. Pods reach it through the Service
//! `kube-dns`, whose endpoints are the nodes, so it works with any implementation of Services. The code for sockets,
//! the message format and forwarding is shared with the engine's resolver. The records are in `zone`.

mod clients;
#[cfg(test)]
mod tests;
mod zone;

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use engine_net::dual_stack::zone::Answer;
use engine_net::dual_stack::{DnsServer, Names, Reverse, files};
use kube_client::{BoxFuture, Caches};
use kube_core::Settings;
use tokio::net::{TcpListener, UdpSocket};

use crate::clients::Clients;
use crate::zone::Zone;

/// The port on each node's address, for UDP and TCP.
pub const PORT: u16 = 10053;

/// How long the server waits at startup for its caches to fill. Early queries wait in the socket meanwhile, instead of
/// failing.
const FIRST_LISTS: Duration = Duration::from_secs(3);
const BIND_DELAY: Duration = Duration::from_secs(2);
/// The maximum time for which an upstream response is cached, as in kubeadm's configuration of CoreDNS.
const CACHE_LIMIT: Duration = Duration::from_secs(30);

/// Serves DNS on the node's `address` until the future is dropped.
pub fn run(caches: Caches, settings: &Settings, address: Ipv4Addr) -> BoxFuture<'static, ()> {
    let cluster = Arc::new(Cluster::new(caches, settings));
    Box::pin(async move {
        loop {
            let Err(error) = serve(&cluster, address).await;
            tracing::warn!(%error, %address, port = PORT, "could not serve cluster DNS; trying again");
            tokio::time::sleep(BIND_DELAY).await;
        }
    })
}

async fn serve(cluster: &Arc<Cluster>, address: Ipv4Addr) -> io::Result<std::convert::Infallible> {
    let udp = UdpSocket::bind((address, PORT)).await?;
    let tcp = TcpListener::bind((address, PORT)).await?;
    let mut caches = cluster.caches.clone();
    let listed = async {
        let _ = caches.services.wait_for(|it| it.is_synced()).await;
        let _ = caches.endpoint_slices.wait_for(|it| it.is_synced()).await;
    };
    let _ = tokio::time::timeout(FIRST_LISTS, listed).await;
    let _server = DnsServer::on(udp, tcp, cluster.clone())?;
    std::future::pending().await
}

struct Cluster {
    caches: Caches,
    settings: Settings,
    clients: Clients,
    resolv_conf: PathBuf,
    /// The zone, and the caches that it was built from. The zone is rebuilt only when a query arrives, so a node
    /// without DNS traffic does no work when the caches change.
    zone: Mutex<(Option<Zone>, Caches)>,
}

impl Cluster {
    fn new(caches: Caches, settings: &Settings) -> Self {
        let zone = Mutex::new((None, caches.clone()));
        Self {
            caches,
            settings: settings.clone(),
            clients: Clients::new(settings),
            resolv_conf: "/etc/resolv.conf".into(),
            zone,
        }
    }
}

impl Names for Cluster {
    fn zone_answer(&self, name: &str, kind: u16) -> Option<Answer> {
        let (zone, Caches { services, endpoint_slices, .. }) =
            &mut *self.zone.lock().unwrap_or_else(PoisonError::into_inner);
        if services.has_changed().unwrap_or(false) || endpoint_slices.has_changed().unwrap_or(false) {
            *zone = None;
        }
        let build =
            || Zone::new(&self.settings, &services.borrow_and_update(), &endpoint_slices.borrow_and_update());
        zone.get_or_insert_with(build).answer(name, kind)
    }

    fn cache_limit(&self) -> Option<Duration> {
        Some(CACHE_LIMIT)
    }

    fn serves(&self, client: IpAddr) -> bool {
        matches!(client, IpAddr::V4(client) if self.clients.contains(client, &self.caches.nodes))
    }

    fn upstreams(&self) -> Vec<IpAddr> {
        let text = std::fs::read_to_string(&self.resolv_conf).unwrap_or_default();
        let mut servers = files::Resolver::parse(&text).servers;
        // The node may be set up to query us.
        servers.retain(|server| *server != self.settings.dns_address());
        servers
    }

    fn addresses(&self, _name: &str) -> Option<Vec<IpAddr>> {
        None
    }

    fn name_of(&self, _address: IpAddr) -> Reverse {
        Reverse::Foreign
    }
}
