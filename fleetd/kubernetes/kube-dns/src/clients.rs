//! Restricts DNS queries to pods and nodes. A node may have a public address, and must not act as an open resolver.

use std::net::Ipv4Addr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use kube_client::Cache;
use kube_client::objects::Node;
use kube_core::{Network, Range, Settings};

/// How long the list of this node's addresses is kept.
const KEEP: Duration = Duration::from_secs(5);

pub(crate) struct Clients {
    pods: Range,
    /// Whether all private addresses may query, since a CNI plugin may use any private range.
    all_private: bool,
    own: Mutex<Option<(Instant, Vec<Ipv4Addr>)>>,
}

impl Clients {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            pods: settings.pod_range,
            all_private: settings.network == Network::Cni,
            own: Mutex::default(),
        }
    }

    pub(crate) fn contains(&self, client: Ipv4Addr, nodes: &Cache<Node>) -> bool {
        let shared = Range { address: Ipv4Addr::new(100, 64, 0, 0), prefix: 10 };
        self.pods.contains(client)
            || (self.all_private && (client.is_private() || shared.contains(client)))
            || self.is_own(client)
            || nodes.borrow().iter().any(|node| node.internal_ip() == Some(client))
    }

    /// Returns whether `client` is one of this machine's addresses. Comparing it with the node's address is not enough,
    /// because a pod in the host's network sends from the source address of the default route.
    fn is_own(&self, client: Ipv4Addr) -> bool {
        let mut own = self.own.lock().unwrap_or_else(PoisonError::into_inner);
        own.take_if(|(read, _)| read.elapsed() > KEEP);
        let read = || {
            let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
            (Instant::now(), interfaces.filter_map(|it| Some(it.address?.as_sockaddr_in()?.ip())).collect())
        };
        own.get_or_insert_with(read).1.contains(&client)
    }
}
