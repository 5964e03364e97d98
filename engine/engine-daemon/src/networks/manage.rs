//! The methods that front ends call to find, create and remove networks.

use std::sync::Arc;

use engine_api::host_config::HostConfig;
use engine_api::network::NetworkCreate;
use engine_core::{Error, Result, names};
use http::StatusCode;

use super::editor::Editor;
use super::{NetRecord, Role};
use crate::{BoxFuture, Daemon, blocking};

impl Daemon {
    /// Finds a network by its ID, then by its name, then by a unique ID prefix.
    pub fn network(&self, name: &str) -> Result<NetRecord> {
        self.networks.find(name)
    }

    /// Returns all networks on this machine, including swarm networks, ordered by ID.
    pub fn networks(&self) -> Vec<NetRecord> {
        self.networks.all().values().cloned().collect()
    }

    /// Replaces the ID of the `host` network with its name, because only the name selects the host's namespace.
    pub(crate) fn name_host_network(&self, host: &mut HostConfig) {
        let mode = &host.network_mode;
        // Require at least the whole short ID. A shorter prefix, such as `db`, may be the name of a network that does
        // not exist yet.
        let is_host =
            |network: NetRecord| network.driver == "host" && mode.starts_with(names::short(&network.id));
        if self.networks.find(mode).is_ok_and(is_host) {
            host.network_mode = "host".into();
        }
    }

    /// Returns warnings for the operator about the security of overlay networks.
    pub fn network_warnings(&self) -> Vec<String> {
        let overlays = &self.networks.overlays;
        overlays.filter.warning().into_iter().chain(overlays.encryption_warning()).collect()
    }

    /// Creates a local bridge network.
    pub fn create_network(self: &Arc<Self>, request: NetworkCreate) -> BoxFuture<'_, Result<NetRecord>> {
        Box::pin(async move {
            self.networks.are_up().await;
            let daemon = self.clone();
            blocking(move || {
                let editor = daemon.edit_networks();
                editor.create(&request).inspect(|made| daemon.emit_network(made, "create", ""))
            })
            .await
        })
    }

    /// Removes a local network that nothing uses.
    pub fn remove_network<'a>(self: &'a Arc<Self>, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.networks.leaving.vacate_network(&self.networks.find(name)?.name).await;
            self.networks.are_up().await;
            let daemon = self.clone();
            let name = name.to_owned();
            blocking(move || {
                let editor = daemon.edit_networks();
                daemon.remove_local(&editor, &editor.find(&name)?)
            })
            .await
        })
    }

    /// Removes the user-defined networks that `wanted` selects and that no running or stopped container uses. Returns
    /// their names.
    pub fn prune_networks<'a>(
        self: &'a Arc<Self>,
        wanted: &'a (dyn Fn(&NetRecord) -> bool + Sync),
    ) -> BoxFuture<'a, Vec<String>> {
        Box::pin(async move {
            let mut candidates = self.networks();
            candidates.retain(|it| it.role == Role::Local && !it.is_predefined() && wanted(it));
            let mut removed = Vec::new();
            for network in candidates {
                self.networks.are_up().await;
                let daemon = self.clone();
                match blocking(move || daemon.prune_network(network)).await {
                    Ok(name) => removed.extend(name),
                    Err(error) => tracing::debug!(%error, "prune leaves a network"),
                }
            }
            removed
        })
    }

    fn prune_network(&self, network: NetRecord) -> Result<Option<String>> {
        let editor = self.edit_networks();
        if self.containers.all().iter().any(|it| it.record().networks.contains_key(&network.name)) {
            return Ok(None);
        }
        self.remove_local(&editor, &network)?;
        Ok(Some(network.name))
    }

    fn remove_local(&self, editor: &Editor<'_>, network: &NetRecord) -> Result<()> {
        let NetRecord { name, id, .. } = network;
        if network.is_predefined() {
            return Err(Error::forbidden(format!("{name} is a pre-defined network and cannot be removed")));
        }
        if network.is_swarm() {
            let message =
                format!("This node is not a swarm manager. Remove network {name} on a manager node.");
            return Err(Error::new(StatusCode::SERVICE_UNAVAILABLE, message));
        }
        if !editor.remove_unused(id)? {
            return Err(Error::forbidden(format!(
                "error while removing network: network {name} id {id} has active endpoints"
            )));
        }
        self.emit_network(network, "destroy", "");
        Ok(())
    }
}
