//! What the election for a floating address needs to know of this node.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use tokio::net::UnixStream;

use super::Node;

impl Node {
    /// Returns whether the node's published ports are up to date: its engine runs, and its agent reaches the store.
    pub(crate) async fn follows_swarm(&self) -> bool {
        UnixStream::connect(self.membership.engine_socket()).await.is_ok()
            && swarm_agent::is_registered(self.machine(), self.membership.cluster.client())
                .await
                .unwrap_or(false)
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.removed.load(Ordering::Relaxed)
    }

    /// Returns the path of a file beside the node's sockets, which lasts until the next boot.
    pub(crate) fn runtime_file(&self, name: &str) -> PathBuf {
        self.membership.setup.directory.join(name)
    }

    /// Returns whether this node is the only manager. It is false until the store has answered.
    pub(crate) fn is_only_manager(&self) -> bool {
        self.membership.managers.borrow().keys().eq([self.machine()])
    }

    /// Returns the other managers' addresses, as last read from the store.
    pub(crate) fn other_managers(&self) -> Vec<Ipv4Addr> {
        let managers = self.membership.managers.borrow();
        let others = managers.iter().filter(|(machine, _)| *machine != self.machine());
        others
            .filter_map(|(_, address)| match address.ip() {
                IpAddr::V4(address) => Some(address),
                IpAddr::V6(_) => None,
            })
            .collect()
    }
}
