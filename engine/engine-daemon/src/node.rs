//! The operations that the machine's swarm agent calls, as defined by `engine-node-api`.

use std::sync::Arc;

use engine_core::Result;
use engine_node_api::encryption::PublicKeys;
use engine_node_api::{Attachments, File, IngressPort, Network, NetworkErrors, Networks};
use tokio::sync::watch;

use super::{BoxFuture, Daemon, blocking};

impl Daemon {
    /// Updates the machine's swarm networks to match `desired`, and starts the containers that waited for them.
    pub fn apply_swarm_networks(self: &Arc<Self>, desired: Networks) -> BoxFuture<'_, Result<NetworkErrors>> {
        Box::pin(async move {
            self.networks.are_up().await;
            let daemon = self.clone();
            let errors = blocking(move || Ok(daemon.set_swarm_networks(desired))).await?;
            self.start_deferred();
            Ok(errors)
        })
    }

    /// Removes all swarm networks, even if running containers are connected to them. Also lets users remove the
    /// volumes that the swarm's services used.
    pub fn leave_swarm_networks(self: &Arc<Self>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.networks.are_up().await;
            let daemon = self.clone();
            blocking(move || {
                let lapsed = daemon.lapse_volume_claims();
                daemon.clear_swarm_networks().and(lapsed)
            })
            .await
        })
    }

    /// Removes this machine's tasks from this machine's load balancers. The load balancers keep running after the swarm
    /// agent stops. Without this call, they would keep sending connections to those tasks.
    pub fn drain_swarm_tasks(self: &Arc<Self>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.networks.are_up().await;
            let Some(drained) = self.networks.overlays.without_local_backends() else { return Ok(()) };
            let daemon = self.clone();
            // `set_swarm_networks` logs its own failures.
            blocking(move || Ok(daemon.set_swarm_networks(drained))).await.map(drop)
        })
    }

    /// Makes the ports of the routing mesh refuse new connections, until the agent describes the networks again.
    pub fn close_routing_mesh(self: &Arc<Self>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.networks.are_up().await;
            let Some(closed) = self.networks.overlays.without_ingress_backends() else { return Ok(()) };
            let daemon = self.clone();
            // `set_swarm_networks` logs its own failures.
            blocking(move || Ok(daemon.set_swarm_networks(closed))).await.map(drop)
        })
    }

    /// A swarm network as the agent last described it.
    pub fn swarm_network(&self, id: &str) -> Option<Network> {
        self.networks.overlays.network(id)
    }

    /// Sets the public keys of the nodes that share an encrypted network with this node. Returns this node's public
    /// key, if it has one. Blocking.
    pub fn set_public_keys(&self, keys: &PublicKeys) -> Result<Option<String>> {
        self.networks.overlays.set_public_keys(keys)
    }

    /// Subscribes to the set of standalone containers that need an address from the cluster.
    pub fn attachments(&self) -> watch::Receiver<Attachments> {
        self.networks.overlays.attachments.subscribe()
    }

    /// Waits until the cluster knows which standalone containers have left their networks, so that those networks can
    /// be removed.
    pub fn wait_for_releases(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.networks.overlays.wait_for_releases())
    }

    /// Returns the routing mesh ports that are open on this machine. This call blocks.
    pub fn ingress_ports(&self) -> Vec<IngressPort> {
        self.networks.overlays.ingress_ports()
    }

    /// Replaces the secrets and configs for a container's next start.
    pub fn provide_files<'a>(
        self: &'a Arc<Self>,
        name: &'a str,
        files: Vec<File>,
    ) -> BoxFuture<'a, Result<()>> {
        self.provide_files_with_writable(name, files, Vec::new())
    }

    /// Like [`Daemon::provide_files`], but lets the container change the files whose targets are in `writable`.
    pub fn provide_files_with_writable<'a>(
        self: &'a Arc<Self>,
        name: &'a str,
        files: Vec<File>,
        writable: Vec<String>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let container = self.containers.find(name)?;
            let _lock = container.lock_existing().await?;
            let daemon = self.clone();
            let id = container.id.clone();
            blocking(move || daemon.set_task_files(&id, &files, &writable)).await
        })
    }
}
