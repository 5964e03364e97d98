//! Manages the swarm networks on this machine, following the description that the swarm agent sends through
//! `engine-node-api`.
//!
//! The last description is kept in the exec root, so a restarted engine takes over its overlays without the agent.
//! Outside a swarm, none of this state exists.

mod attach;
mod encryption;
mod failover;
mod filter;
mod ingress;
mod reachability;
mod translate;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use engine_core::{Error, Result};
use engine_data::durable::{self, Survive};
use engine_net::dual_stack::Netns;
use engine_net::dual_stack::model::Endpoint;
use engine_net::dual_stack::overlay::{Overlay, Underlay};
use engine_node_api::encryption::is_encrypted;
use engine_node_api::{Attachments, NETWORK_PENDING, Network, NetworkErrors, Networks};
use engine_options::Config;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::Daemon;
use super::container::Container;
use super::networks::Role;
pub(crate) use attach::task_of;
pub(crate) use ingress::GATEWAY_BRIDGE;
pub(crate) use translate::service_names;

const NETWORKS_FILE: &str = "networks.json";
const STILL_IN_USE: &str = "it is removed once its containers have stopped";

#[derive(Default)]
pub(crate) struct Overlays {
    /// The directory with the state files and the namespaces, which are named by network ID.
    dir: PathBuf,
    /// The overlays' kernel state. Lock it after a container's network lock, and before the container's record and the
    /// list of networks.
    kernel: Mutex<Kernel>,
    /// The last applied description of the swarm's networks. `None` outside a swarm.
    applied: watch::Sender<Option<Arc<Applied>>>,
    pub(crate) attachments: watch::Sender<Attachments>,
    startup: Mutex<attach::Startup>,
    pub(super) filter: filter::Filter,
}

#[derive(Default)]
struct Kernel {
    /// The open overlays, by network ID.
    open: BTreeMap<String, Overlay>,
    underlay: Option<Underlay>,
    ingress: ingress::Ingress,
    reachability: reachability::Reachability,
    /// Whether a change in reachability has yet to be applied to some overlay.
    is_unbalanced: bool,
}

#[derive(Default)]
struct Applied {
    networks: Networks,
    errors: NetworkErrors,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether this machine needs the overlay's namespace.
fn is_used(network: &Network) -> bool {
    network.has_local_containers() || network.services.iter().any(|it| !it.ports.is_empty())
}

impl Overlays {
    pub(super) fn new(config: &Config) -> Result<Self> {
        Ok(Self {
            dir: config.exec_root.join("overlays"),
            filter: filter::Filter::new(config)?,
            ..Self::default()
        })
    }

    /// A network as the agent last described it.
    pub(crate) fn network(&self, id: &str) -> Option<Network> {
        self.applied()?.networks.networks.get(id).cloned()
    }

    /// Returns the agent's last description of the networks, with this machine's tasks removed from the backends.
    pub(crate) fn without_local_backends(&self) -> Option<Networks> {
        let mut all = self.applied()?.networks.clone();
        for Network { endpoints, services, .. } in all.networks.values_mut() {
            let local: Vec<_> = endpoints.iter().filter(|it| it.local).map(|it| it.address).collect();
            for service in services {
                service.backends.retain(|backend| !local.contains(backend));
            }
        }
        Some(all)
    }

    /// Returns the agent's last description of the networks, with the backends of published ports removed.
    pub(crate) fn without_ingress_backends(&self) -> Option<Networks> {
        let mut all = self.applied()?.networks.clone();
        for network in all.networks.values_mut().filter(|network| network.spec.ingress) {
            network.services.iter_mut().for_each(|service| service.backends.clear());
        }
        Some(all)
    }

    /// Gives a container its interface in an overlay. Blocking.
    pub(super) fn connect(&self, container: &Netns, endpoint: &Endpoint) -> Result<()> {
        let kernel = lock(&self.kernel);
        let removed = || Error::missing(format!("network {} not found", endpoint.network));
        Ok(kernel.open.get(&endpoint.network).ok_or_else(removed)?.connect(container, endpoint)?)
    }

    /// Takes down the interface of an endpoint, if it still exists. Blocking.
    pub(super) fn close_port(&self, endpoint: &Endpoint) -> Result<()> {
        let kernel = lock(&self.kernel);
        let Some(overlay) = kernel.open.get(&endpoint.network) else { return Ok(()) };
        Ok(overlay.close_port(&endpoint.host_interface)?)
    }

    fn applied(&self) -> Option<Arc<Applied>> {
        self.applied.borrow().clone()
    }

    /// Writes a state file. A failure is not fatal, because only the next engine process reads the file.
    fn store(&self, file: &str, value: &impl Serialize) {
        let written = std::fs::create_dir_all(&self.dir)
            .and_then(|()| durable::write(&self.dir.join(file), value, Survive::Crash));
        if let Err(error) = written {
            tracing::error!(%file, %error, "could not store the state of swarm networks");
        }
    }

    fn load<T: DeserializeOwned>(&self, file: &str) -> Option<T> {
        let read = durable::read(&self.dir.join(file));
        read.inspect_err(|error| tracing::error!(%file, %error, "could not read the state of swarm networks"))
            .ok()?
    }
}

impl Daemon {
    /// Takes over the previous engine's overlays. Call it before containers are adopted.
    pub(super) fn restore_overlays(&self) {
        if let Some(networks) = self.networks.overlays.load(NETWORKS_FILE) {
            self.networks.overlays.load_attachments();
            self.set_swarm_networks(networks);
        }
    }

    /// Updates the machine's swarm networks to match `desired`, as far as possible. Blocking.
    pub(crate) fn set_swarm_networks(&self, mut desired: Networks) -> NetworkErrors {
        let overlays = &self.networks.overlays;
        let kernel = &mut *lock(&overlays.kernel);
        let previous = overlays.applied().unwrap_or_default();
        let mut errors = self.remove_obsolete(kernel, &previous.networks, &mut desired);
        overlays.store(NETWORKS_FILE, &desired);
        overlays.filter.update(&desired);
        overlays.remove_unused_underlay(kernel, &desired);
        let in_use = desired.networks.iter().filter(|(id, it)| is_used(it) || kernel.open.contains_key(*id));
        kernel.reachability.watch(&Vec::from_iter(in_use));
        for (id, network) in &desired.networks {
            if let Err(error) = self.set_up_swarm_network(kernel, id, network, &mut errors) {
                errors.insert(id.clone(), error.message);
            }
        }
        let failures =
            errors.iter().filter(|(_, error)| ![STILL_IN_USE, NETWORK_PENDING].contains(&error.as_str()));
        for (id, error) in failures.filter(|(id, error)| previous.errors.get(*id) != Some(error)) {
            tracing::warn!(%id, %error, "could not set up a swarm network or port");
        }
        overlays.applied.send_replace(Some(Arc::new(Applied { networks: desired, errors: errors.clone() })));
        errors
    }

    /// Removes all swarm networking, even from running containers. Blocking.
    pub(crate) fn clear_swarm_networks(&self) -> Result<()> {
        let overlays = &self.networks.overlays;
        let kernel = &mut *lock(&overlays.kernel);
        overlays.applied.send_replace(None);
        kernel.reachability.watch(&[]);
        overlays.attachments.send_replace(Attachments::new());
        let mut results: Vec<_> =
            self.swarm_network_ids().iter().map(|id| self.remove_swarm_network(kernel, id)).collect();
        overlays.filter.update(&Networks::default());
        overlays.remove_unused_underlay(kernel, &Networks::default());
        results.push(self.remove_gateway_bridge());
        if overlays.dir.exists() {
            results.push(std::fs::remove_dir_all(&overlays.dir).map_err(Error::from));
        }
        results.into_iter().collect()
    }

    fn swarm_network_ids(&self) -> Vec<String> {
        self.networks
            .all()
            .values()
            .filter(|network| network.is_swarm())
            .map(|network| network.id.clone())
            .collect()
    }

    /// Removes the swarm networks that are not in `desired`.
    ///
    /// An obsolete network may still be in use, because `docker stack rm` deletes networks while their tasks are still
    /// stopping. In that case, the network is added back to `desired` and reported as an error, which makes the agent
    /// try again. The ingress network is an exception: its removal is never delayed.
    ///
    /// If a new network needs the old network's name or VNI, the new network is postponed until the old network is
    /// gone. The removal then waits only for tasks, not for standalone containers.
    fn remove_obsolete(
        &self,
        kernel: &mut Kernel,
        previous: &Networks,
        desired: &mut Networks,
    ) -> NetworkErrors {
        let mut errors = NetworkErrors::new();
        for id in self.swarm_network_ids() {
            if desired.networks.contains_key(&id) {
                continue;
            }
            if let Some(old) = previous.networks.get(&id).filter(|old| !old.spec.ingress) {
                let collides = |new: &Network| {
                    new.spec.name == old.spec.name || (old.is_overlay() && new.vni == old.vni)
                };
                let successors = desired.networks.iter().filter(|(_, new)| collides(new));
                let successors: Vec<_> = successors.map(|(id, _)| id.clone()).collect();
                // Only swarm tasks may delay the network's replacement, because a plain container might never stop.
                let holds =
                    |member: &Arc<Container>| successors.is_empty() || task_of(&member.record()).is_some();
                if self.members(&id).iter().any(holds) {
                    desired.networks.retain(|id, _| !successors.contains(id));
                    errors.extend(successors.into_iter().map(|id| (id, NETWORK_PENDING.into())));
                    desired.networks.insert(id.clone(), old.clone());
                    errors.insert(id, STILL_IN_USE.into());
                    continue;
                }
            }
            if let Err(error) = self.remove_swarm_network(kernel, &id) {
                errors.insert(id, error.message);
            }
        }
        errors
    }

    fn remove_swarm_network(&self, kernel: &mut Kernel, id: &str) -> Result<()> {
        let record = self.networks.find(id)?;
        if record.is_bridge() {
            return self.edit_networks().remove(id);
        }
        if record.role == Role::Ingress {
            self.close_ingress(&mut kernel.ingress, kernel.open.get(id))?;
        }
        kernel.open.remove(id);
        Overlay::remove(&self.networks.overlays.dir.join(id))?;
        self.edit_networks().remove(id)?;
        Ok(self.networks.names.set(id, None)?)
    }

    fn set_up_swarm_network(
        &self,
        kernel: &mut Kernel,
        id: &str,
        network: &Network,
        errors: &mut NetworkErrors,
    ) -> Result<()> {
        self.register_swarm_network(id, network)?;
        if !network.is_overlay() {
            return Ok(());
        }
        let path = self.networks.overlays.dir.join(id);
        let reachable = kernel.reachability.reachable(network);
        let network = &*reachable;
        if !kernel.open.contains_key(id) && (is_used(network) || path.exists()) {
            let settings = translate::settings(network)?;
            let overlay = Overlay::open(&path, settings).or_else(|_| Overlay::create(&path, settings))?;
            kernel.open.insert(id.to_owned(), overlay);
        }
        let Some(overlay) = kernel.open.get_mut(id) else { return Ok(()) };
        let underlay = match is_encrypted(network.vni) {
            true => Some(self.networks.overlays.underlay(&mut kernel.underlay, network)?),
            false => None,
        };
        overlay.update_over(underlay, &translate::topology(network))?;
        if network.spec.ingress {
            return self.open_ingress(&mut kernel.ingress, overlay, network, errors);
        }
        Ok(self.networks.names.set(id, Some(translate::names(id, network)))?)
    }

    /// Adds a swarm network to the engine's list, unless it is already listed.
    fn register_swarm_network(&self, id: &str, network: &Network) -> Result<()> {
        if self.networks.all().contains_key(id) {
            return Ok(());
        }
        if id.len() < 12 || !id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Err(Error::bad(format!("invalid network id {id:?}")));
        }
        let name = &network.spec.name;
        let editor = self.edit_networks();
        if editor.has_name(name) {
            return Err(Error::conflict(format!(
                "a local network with name {name} already exists on this node; remove it"
            )));
        }
        if network.is_overlay() {
            return editor.add(&translate::record(id, network)?);
        }
        editor.create_as(id.to_owned(), Role::Swarm, &network.spec).map(drop)
    }
}
