//! What front ends do with networks: find, create and remove them.

use std::sync::Arc;

use engine_api::network::NetworkCreate;
use engine_core::{Error, Result};
use http::StatusCode;

use super::NetRecord;
use crate::{BoxFuture, Daemon, blocking};

impl Daemon {
    /// By its ID, else by its name, else by the unambiguous start of an ID.
    pub fn network(&self, name: &str) -> Result<NetRecord> {
        self.networks.find(name)
    }

    /// All on this machine, also those of its swarm, in the order of their IDs.
    pub fn networks(&self) -> Vec<NetRecord> {
        self.networks.all().values().cloned().collect()
    }

    /// What the operator should know about the safety of overlay networks.
    pub fn network_warnings(&self) -> Vec<String> {
        let overlays = &self.networks.overlays;
        overlays.filter.warning().into_iter().chain(overlays.encryption_warning()).collect()
    }

    /// Creates a local bridge network.
    pub fn create_network(self: &Arc<Self>, request: NetworkCreate) -> BoxFuture<'_, Result<NetRecord>> {
        Box::pin(async move {
            self.networks.are_up().await;
            let daemon = self.clone();
            let made = blocking(move || {
                let made = daemon.networks.create(&request, &daemon.config)?;
                daemon.apply_firewall()?;
                Ok(made)
            })
            .await?;
            self.emit_network(&made, "create", "");
            Ok(made)
        })
    }

    /// Removes a local network that nothing uses.
    pub fn remove_network<'a>(self: &'a Arc<Self>, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let network = self.networks.find(name)?;
            self.check_removable(&network)?;
            self.networks.are_up().await;
            let (daemon, gone) = (self.clone(), network.clone());
            blocking(move || {
                daemon.networks.remove(&gone)?;
                daemon.apply_firewall()
            })
            .await?;
            self.emit_network(&network, "destroy", "");
            Ok(())
        })
    }

    fn check_removable(&self, network: &NetRecord) -> Result<()> {
        let NetRecord { name, id, .. } = network;
        if network.is_predefined() {
            return Err(Error::forbidden(format!("{name} is a pre-defined network and cannot be removed")));
        }
        if network.is_swarm() {
            let message =
                format!("This node is not a swarm manager. Remove network {name} on a manager node.");
            return Err(Error::new(StatusCode::SERVICE_UNAVAILABLE, message));
        }
        if !self.members(id).is_empty() || self.networks.overlays.routes_through(id) {
            return Err(Error::forbidden(format!(
                "error while removing network: network {name} id {id} has active endpoints"
            )));
        }
        Ok(())
    }
}
