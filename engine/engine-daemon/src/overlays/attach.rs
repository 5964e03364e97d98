//! Attaches standalone containers to swarm networks. Each container needs an address from the cluster, which the swarm
//! agent obtains.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use engine_api::network::EndpointSettings;
use engine_core::record::Record;
use engine_core::{Error, Result, names};
use engine_host::random;
use engine_node_api::{Attachment, Attachments, Network, Owner, TASK_LABEL};
use tokio::time::timeout;

use super::{Applied, Overlays, lock};
use crate::Daemon;
use crate::container::Container;
use crate::networks::NetRecord;

const FILE: &str = "attachments.json";
const TIMEOUT: Duration = Duration::from_secs(20);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait before treating a denied attachment as final. A network that was just created may not have reached
/// the agent yet.
const SETTLE: Duration = Duration::from_millis(500);

/// Tracks the containers whose restart must wait for the swarm agent. These containers need addresses from the agent.
/// The agent cannot deliver the addresses in time, because the engine applies restart policies before it begins to
/// serve requests.
#[derive(Default)]
pub(super) struct Startup {
    finished: bool,
    /// The containers to start when the agent first calls.
    deferred: BTreeSet<String>,
}

pub(crate) fn task_of(record: &Record) -> Option<Owner> {
    record.config.labels.as_ref()?.get(TASK_LABEL).cloned().map(Owner::Task)
}

impl Applied {
    /// Returns the outcome of an attachment once it is known: the ID of the network to join, or an error.
    fn outcome(&self, key: &str, called: &str) -> Option<Result<String, String>> {
        if let Some(reason) = self.networks.denied.get(key) {
            return Some(Err(reason.clone()));
        }
        let is_ready = |(id, network): &(&String, &Network)| match network.is_overlay() {
            true => network.admits(&Owner::Attachment(key.to_owned())),
            false => network.spec.attachable && (network.spec.name == called || id.starts_with(called)),
        };
        let (id, _) = self.networks.networks.iter().find(is_ready)?;
        Some(self.errors.get(id).cloned().map_or_else(|| Ok(id.clone()), Err))
    }
}

impl Overlays {
    /// The address that the cluster has given a container in an overlay.
    pub(crate) fn address(&self, network: &str, record: &Record) -> Option<Ipv4Addr> {
        let applied = self.applied()?;
        let network = applied.networks.networks.get(network)?;
        let attachments = self.attachments.borrow();
        let own = attachments.iter().filter(|(_, attachment)| attachment.container_id == record.id);
        let mut owners = own.map(|(key, _)| Owner::Attachment(key.clone())).chain(task_of(record));
        owners.find_map(|owner| network.local_address(&owner))
    }

    /// Releases the addresses that a container no longer uses, and reports the container's current name.
    pub(crate) fn update_attachments(&self, container: &Container) {
        if self.attachments.borrow().is_empty() {
            return;
        }
        let record = container.record().clone();
        let is_used =
            |it: &Attachment| record.endpoints.iter().any(|endpoint| endpoint.network == it.network);
        self.change_attachments(|all| {
            all.retain(|_, it| it.container_id != record.id || is_used(it));
            all.values_mut()
                .filter(|it| it.container_id == record.id)
                .for_each(|it| it.name.clone_from(&record.name));
        });
    }

    /// Waits until the cluster knows which containers have left their networks, so that those networks can be removed
    /// immediately afterwards.
    pub(crate) async fn wait_for_releases(&self) {
        let is_released = |owner: &Owner| matches!(owner, Owner::Attachment(key) if !self.attachments.borrow().contains_key(key));
        let is_settled = |applied: &Option<Arc<Applied>>| {
            let networks = applied.iter().flat_map(|applied| applied.networks.networks.values());
            !networks.flat_map(|network| &network.endpoints).any(|it| it.local && is_released(&it.owner))
        };
        let _ = timeout(RELEASE_TIMEOUT, self.applied.subscribe().wait_for(is_settled)).await;
    }

    pub(super) fn load_attachments(&self) {
        self.attachments.send_replace(self.load(FILE).unwrap_or_default());
    }

    fn change_attachments(&self, change: impl FnOnce(&mut Attachments)) {
        self.attachments.send_if_modified(|all| {
            let before = all.clone();
            change(all);
            let changed = *all != before;
            if changed {
                self.store(FILE, all);
            }
            changed
        });
    }

    /// Publishes an attachment request for the swarm agent, and waits for the outcome. Returns the ID of the network to
    /// join.
    async fn request(&self, attachment: Attachment) -> Result<String, String> {
        let key = random::id();
        let called = attachment.network.clone();
        self.change_attachments(|all| drop(all.insert(key.clone(), attachment.clone())));
        let mut applied = self.applied.subscribe();
        let outcome = |applied: &Option<Arc<Applied>>| applied.as_ref()?.outcome(&key, &called);
        let _ = timeout(SETTLE, applied.wait_for(|it| matches!(outcome(it), Some(Ok(_))))).await;
        let _ = timeout(TIMEOUT, applied.wait_for(|it| outcome(it).is_some())).await;
        let id = outcome(&applied.borrow())
            .ok_or("the swarm's managers do not answer; check `docker node ls`")??;
        self.change_attachments(|all| {
            drop(all.insert(key, Attachment { network: id.clone(), ..attachment }))
        });
        Ok(id)
    }
}

impl Daemon {
    /// Finds a network for a container, on this machine or in its swarm. The caller must hold the lifecycle lock. If
    /// the container does not go on to join the network, the caller must call [`Overlays::update_attachments`].
    pub(crate) async fn obtain_network(
        &self,
        called: &str,
        record: &Record,
        settings: &EndpointSettings,
    ) -> Result<NetRecord> {
        let overlays = &self.networks.overlays;
        let found = self.networks.find(called);
        let is_ready = |network: &NetRecord| match network.is_overlay() {
            true => overlays.address(&network.id, record).is_some(),
            false => !network.is_swarm() || task_of(record).is_some(),
        };
        if found.as_ref().is_ok_and(is_ready) {
            return found;
        }
        if let Startup { finished: false, deferred } = &mut *lock(&overlays.startup) {
            deferred.insert(record.id.clone());
            return Err(Error::missing(format!("network {called} not found")));
        }
        // Query the swarm state too, because just after this node joins a swarm, the agent has not yet sent any
        // networks.
        if overlays.applied().is_none() && !self.swarm_state().await.starts_with("active") {
            return found;
        }
        let own = [names::short(&record.id).to_owned(), record.config.hostname.clone()];
        let attachment = Attachment {
            network: called.to_owned(),
            container_id: record.id.clone(),
            name: record.name.clone(),
            aliases: settings.aliases.iter().flatten().cloned().chain(own).collect(),
            address: settings.ipam_config.as_ref().and_then(|ipam| ipam.ipv4_address.parse().ok()),
        };
        let id = overlays.request(attachment).await.map_err(|reason| {
            // The swarm agent reports a gRPC status in the text form that grpc-go defines.
            let status = if reason.contains("code = NotFound") { 404 } else { 500 };
            Error::with_code(status, format!("Could not attach to network {called}: {reason}"))
        })?;
        self.networks.find(&id)
    }

    /// Obtains all networks of a container that is about to start. Afterwards, the record lists these networks by name.
    pub(crate) async fn obtain_networks(&self, record: &mut Record) -> Result<()> {
        for (called, settings) in std::mem::take(&mut record.networks) {
            let network = self.obtain_network(&called, record, &settings).await?;
            record.networks.insert(network.name, settings);
        }
        Ok(())
    }

    /// Ends the startup phase of overlays. Call it after all containers are adopted or restarted.
    pub(crate) fn finish_restoring_overlays(&self) {
        let overlays = &self.networks.overlays;
        overlays.change_attachments(|all| all.retain(|_, it| self.containers.find(&it.container_id).is_ok()));
        self.containers.all().iter().for_each(|container| overlays.update_attachments(container));
        lock(&overlays.startup).finished = true;
    }

    /// Starts the containers that could not be restarted earlier because the swarm agent was unavailable.
    pub(crate) fn start_deferred(self: &Arc<Self>) {
        let deferred = std::mem::take(&mut lock(&self.networks.overlays.startup).deferred);
        for container in deferred.iter().filter_map(|id| self.containers.find(id).ok()) {
            let daemon = self.clone();
            tokio::spawn(async move {
                if let Err(error) = daemon.start(&container).await {
                    tracing::error!(container = %container.id, %error, "could not restart the container");
                }
            });
        }
    }
}
