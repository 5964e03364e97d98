//! Connects containers to networks and disconnects them, including while they run.
//!
//! A failed connect is rolled back. A disconnect cannot be rolled back once the interface is gone, so it is completed
//! as far as possible, and the first error is reported.

use std::sync::Arc;

use engine_api::network::EndpointSettings;
use engine_core::network::endpoint;
use engine_core::{Error, Result};
use engine_data::durable::Survive;

use super::container::Container;
use super::networks::NetRecord;
use super::sandbox_repair::Journal;
use super::{BoxFuture, Daemon, blocking};

const HOST_NETWORK: &str = "container cannot be disconnected from host network or connected to host network";

impl Container {
    /// Saves the record to complete a change of the container's networks.
    pub(crate) fn save_networks(&self) -> Result<()> {
        self.save(Survive::PowerCut)?;
        Journal::end(self);
        Ok(())
    }
}

impl Daemon {
    /// Resolves a network's ID or name to its name.
    pub(crate) fn network_name(&self, called: &str) -> String {
        self.networks.find(called).map_or_else(|_| called.to_owned(), |network| network.name)
    }

    /// Validates a container's endpoint settings for a network.
    pub(crate) fn check_endpoint(&self, name: &str, settings: &EndpointSettings) -> Result<()> {
        if let Some(ipam) = &settings.ipam_config {
            endpoint::check_addresses(ipam)?;
        }
        endpoint::check_sysctls(settings)?;
        let network = self.networks.find(name)?;
        let ipam = settings.ipam_config.clone().unwrap_or_default();
        let wants4 = !ipam.ipv4_address.is_empty();
        let wants6 = !ipam.ipv6_address.is_empty();
        let wants_address = wants4 || wants6;
        let has_subnets = (!wants4 || network.own_subnet) && (!wants6 || network.own_subnet6);
        let has_aliases = settings.aliases.as_ref().is_some_and(|a| !a.is_empty());
        if wants_address && network.net.embedded_dns && !has_subnets {
            return Err(Error::bad(
                "user specified IP address is supported only when connecting to networks with user configured subnets",
            ));
        }
        if network.net.embedded_dns {
            return Ok(());
        }
        if wants_address {
            return Err(Error::bad("user specified IP address is supported on user defined networks only"));
        }
        if has_aliases {
            return Err(Error::bad(
                "network-scoped alias is supported only for containers in user defined networks",
            ));
        }
        Ok(())
    }

    /// Connects a container to a network. For a running container, this takes effect immediately.
    pub fn connect<'a>(
        self: &'a Arc<Self>,
        name: &'a str,
        container: &'a Arc<Container>,
        settings: EndpointSettings,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let _lock = container.lock_existing().await?;
            let mut planned = container.record().clone();
            let work = async {
                let network = self.obtain_network(name, &planned, &settings).await?;
                planned.networks.insert(network.name.clone(), settings.clone());
                self.networks.leaving.make_way_for(&planned).await;
                let daemon = self.clone();
                let own = container.clone();
                blocking(move || daemon.connect_to(&network, &own, settings)).await
            };
            let done = work.await;
            self.networks.overlays.update_attachments(container);
            done
        })
    }

    /// Connects a container to a network. Blocking.
    fn connect_to(
        &self,
        network: &NetRecord,
        container: &Container,
        mut settings: EndpointSettings,
    ) -> Result<()> {
        let (mode, connected, alive) = {
            let record = container.record();
            (
                record.host.network_mode.clone(),
                record.networks.contains_key(&network.name),
                record.state.is_alive(),
            )
        };
        self.check_endpoint(&network.name, &settings)?;
        if network.name == "host" && mode != "host" {
            return Err(Error::bad(HOST_NETWORK));
        }
        if mode.starts_with("container:") || (mode == "host" && network.name != "host") {
            return Err(Error::bad(
                "container sharing network namespace with another container or host cannot be connected to any other network",
            ));
        }
        let others = container.record().networks.keys().any(|other| *other != network.name);
        let has_none = container.record().networks.contains_key("none");
        if !connected && others && (network.name == "none" || has_none) {
            return Err(Error::bad(
                "container cannot be connected to multiple networks with one of the networks in private (none) mode",
            ));
        }
        if network.net.embedded_dns {
            endpoint::add_own_name(&container.id, &mut settings);
        }
        if connected && alive {
            return Err(Error::forbidden(format!(
                "endpoint with name {} already exists in network {}",
                container.name(),
                network.name
            )));
        }
        settings.network_id.clone_from(&network.id);
        let (previous, alive) = {
            // Hold the network editor, so that a concurrent prune either finishes first or sees that the container uses
            // the network.
            let editor = self.edit_networks();
            editor.find(&network.id)?;
            let mut record = container.record();
            (record.networks.insert(network.name.clone(), settings), record.state.is_alive())
        };
        let joined = match alive {
            true => self.join_running(container, &network.name).and_then(|()| self.refresh_files(container)),
            false => Ok(()),
        };
        if let Err(error) = joined.and_then(|()| container.save_networks()) {
            if let Some(previous) = previous {
                container.record().networks.insert(network.name.clone(), previous);
            } else if let Err(error) = self.leave(container, network, alive) {
                tracing::warn!(container = %container.id, %error, "could not undo all of a failed connect");
            }
            return Err(error);
        }
        if alive {
            self.emit_network(network, "connect", &container.id);
        }
        Ok(())
    }

    /// Disconnects a container from a network. For a running container, this takes effect immediately.
    pub fn disconnect<'a>(
        self: &'a Arc<Self>,
        name: &'a str,
        container: &'a Arc<Container>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let _lock = container.lock_existing().await?;
            let found = self.networks.find(name);
            let record = container.record().clone();
            let listed = record.networks.iter().find(|(own, it)| *own == name || it.network_id == name);
            if let (Err(_), Some((own, _)), false) = (&found, listed, record.state.is_alive()) {
                // The network was removed, or is an overlay that this machine does not use at present.
                container.record().networks.remove(own);
                return Ok(container.save(Survive::PowerCut)?);
            }
            let network = found?;
            if record.host.network() == "host" && network.name == "host" {
                return Err(Error::bad(HOST_NETWORK));
            }
            if !record.networks.contains_key(&network.name) {
                // Docker has two versions of this message. The version for a stopped container includes "the".
                let the = if record.state.is_alive() { "" } else { "the " };
                return Err(Error::internal(format!(
                    "container {} is not connected to {the}network {}",
                    container.id, network.name
                )));
            }
            let daemon = self.clone();
            let container = container.clone();
            let alive = record.state.is_alive();
            blocking(move || {
                let left = daemon.leave(&container, &network, alive);
                if alive && !container.record().networks.contains_key(&network.name) {
                    daemon.emit_network(&network, "disconnect", &container.id);
                    daemon.networks.overlays.update_attachments(&container);
                }
                left
            })
            .await
        })
    }

    /// Removes a container from a network. If this fails, the container stays in the network only if its interface
    /// still exists. Blocking.
    fn leave(&self, container: &Container, network: &NetRecord, alive: bool) -> Result<()> {
        let left = if alive { self.leave_running(container, &network.name) } else { Ok(()) };
        let mut record = container.record();
        if left.is_ok() || record.endpoints.iter().all(|endpoint| endpoint.network != network.id) {
            record.networks.remove(&network.name);
        }
        drop(record);
        let written = if alive { self.refresh_files(container) } else { Ok(()) };
        left.and(written).and(container.save_networks())
    }

    /// Updates the network files of a running container from its current record. Also called, without this container's
    /// lifecycle lock, when a linked container starts.
    pub(crate) fn refresh_files(&self, container: &Container) -> Result<()> {
        let _turn = container.network.lock().expect("no code panics holding it");
        let record = container.record().clone();
        self.update_files(container, &record)
    }

    /// Removes everything that a deleted container left in its networks.
    pub(crate) fn forget_endpoints(&self, container: &Container) {
        let endpoints = std::mem::take(&mut container.record().endpoints);
        for endpoint in endpoints {
            self.release_addresses(&endpoint);
        }
    }

    /// Passes a new name on to the resolver, the swarm and the hosts files of linked containers.
    pub(crate) fn renamed_in_networks(&self, container: &Container) {
        let record = container.record().clone();
        if let Err(error) = self.publish_names(&record) {
            tracing::warn!(container = %container.id, %error, "the new name does not resolve");
        }
        self.networks.overlays.update_attachments(container);
        self.refresh_linked(container);
    }

    /// The containers with an endpoint in a network.
    pub fn members(&self, network: &str) -> Vec<Arc<Container>> {
        let all = self.containers.all().into_iter();
        all.filter(|c| c.record().endpoints.iter().any(|endpoint| endpoint.network == network)).collect()
    }
}
