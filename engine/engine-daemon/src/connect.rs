//! Connecting containers to networks and taking them off, also while they run.

use std::sync::Arc;

use engine_api::network::EndpointSettings;
use engine_core::network::endpoint;
use engine_core::{Error, Result};
use engine_data::durable::Survive;

use super::container::Container;
use super::networks::NetRecord;
use super::{BoxFuture, Daemon, sandbox_repair};

const HOST_NETWORK: &str = "container cannot be disconnected from host network or connected to host network";

fn save(container: &Container) -> Result<()> {
    container.save(Survive::PowerCut)?;
    sandbox_repair::end_change(container);
    Ok(())
}

impl Daemon {
    /// The name of a network that may be called by its id.
    pub(crate) fn network_name(&self, called: &str) -> String {
        self.networks.find(called).map_or_else(|_| called.to_owned(), |network| network.name)
    }

    /// Checks what a container requests of a network.
    pub(crate) fn check_endpoint(&self, name: &str, settings: &EndpointSettings) -> Result<()> {
        if let Some(ipam) = &settings.ipam_config {
            endpoint::check_addresses(ipam)?;
        }
        endpoint::check_sysctls(settings)?;
        let network = self.networks.find(name)?;
        let ipam = settings.ipam_config.clone().unwrap_or_default();
        let (wants4, wants6) = (!ipam.ipv4_address.is_empty(), !ipam.ipv6_address.is_empty());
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

    /// Adds a container to a network, at once if it runs.
    pub fn connect<'a>(
        self: &'a Arc<Self>,
        name: &'a str,
        container: &'a Arc<Container>,
        settings: EndpointSettings,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let _alive = container.lifecycle.lock().await;
            let record = container.record().clone();
            let done = match self.obtain_network(name, &record, &settings).await {
                Ok(network) => self.connect_to(network, container, settings).await,
                Err(error) => Err(error),
            };
            self.networks.overlays.update_attachments(container);
            done
        })
    }

    async fn connect_to(
        self: &Arc<Self>,
        network: NetRecord,
        container: &Arc<Container>,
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
        container.record().networks.insert(network.name.clone(), settings);
        if alive {
            let (daemon, own, net) = (self.clone(), container.clone(), network.name.clone());
            let joined = tokio::task::spawn_blocking(move || daemon.join_running(&own, &net)).await;
            let joined = joined.map_err(|e| Error::internal(format!("connecting failed: {e}")))?;
            if let Err(error) = joined {
                container.record().networks.remove(&network.name);
                return save(container).and(Err(error));
            }
            let record = container.record().clone();
            self.update_files(container, &record)?;
            self.emit_network(&network, "connect", &container.id);
        }
        save(container)
    }

    /// Takes a container off a network, at once if it runs.
    pub fn disconnect<'a>(
        self: &'a Arc<Self>,
        name: &'a str,
        container: &'a Arc<Container>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let found = self.networks.find(name);
            let _alive = container.lifecycle.lock().await;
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
                // Two places of Docker's say it, one with an article.
                let the = if record.state.is_alive() { "" } else { "the " };
                return Err(Error::internal(format!(
                    "container {} is not connected to {the}network {}",
                    container.id, network.name
                )));
            }
            if record.state.is_alive() {
                let (daemon, own, net) = (self.clone(), container.clone(), network.clone());
                let left = tokio::task::spawn_blocking(move || daemon.leave_running(&own, &net)).await;
                left.map_err(|e| Error::internal(format!("disconnecting failed: {e}")))??;
            }
            container.record().networks.remove(&network.name);
            if record.state.is_alive() {
                let record = container.record().clone();
                self.update_files(container, &record)?;
                self.emit_network(&network, "disconnect", &container.id);
                self.networks.overlays.update_attachments(container);
            }
            save(container)
        })
    }

    /// Nothing of it stays in networks once a container is gone.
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
