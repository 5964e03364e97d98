//! Legacy links on the default bridge. Each link adds host names, variables and firewall rules for one target
//! container.
//!
//! Links are stored as `ID:ALIAS`, so that the target can be renamed. In the API, the target gains the name
//! `/PARENT/ALIAS`.

use std::sync::Arc;

use engine_api::host_config::HostConfig;
use engine_core::network::links::{KnownLink, are_legacy, split, targets};
use engine_core::record::Record;
use engine_core::{Error, Result, settings};
use engine_data::durable::Survive;

use super::container::Container;
use super::{BoxFuture, Daemon};

impl Daemon {
    /// Resolves the link targets of a new container.
    pub(crate) fn resolve_links(&self, host: &mut HostConfig) -> Result<()> {
        if !are_legacy(host) {
            return Ok(());
        }
        for link in host.links.iter_mut().flatten() {
            let (name, alias) = split(link);
            let missing = |e: Error| Error::bad(format!("could not get container for {name}: {}", e.message));
            let mut other = self.containers.find(name).map_err(missing)?;
            // If the target shares another container's network, link to the network's owner. The limit guarantees that
            // the loop ends.
            for _ in 0..16 {
                let Some(next) = other.record().host.network_of().map(str::to_owned) else { break };
                other = self.containers.find(&next).map_err(missing)?;
            }
            if other.record().host.network() == "host" {
                return Err(Error::bad(settings::LINKS_ON_HOST));
            }
            *link = format!("{}:{alias}", other.id);
        }
        Ok(())
    }

    /// Returns the containers that a container links to, each with the link's alias.
    pub fn linked(&self, record: &Record) -> Vec<(Arc<Container>, String)> {
        targets(&record.host)
            .filter_map(|(name, alias)| Some((self.containers.find(name).ok()?, alias.to_owned())))
            .collect()
    }

    /// Finds a container, also accepting a link name of the form `PARENT/ALIAS`.
    pub fn find_linked(&self, text: &str) -> Result<Arc<Container>> {
        let found = self.containers.find(text);
        let Some((parent, alias)) = text.trim_start_matches('/').split_once('/') else { return found };
        let Ok(parent) = self.containers.find(parent) else { return found };
        let record = parent.record().clone();
        let linked = self.linked(&record);
        linked.into_iter().find(|(_, name)| name == alias).map(|(other, _)| other).map_or(found, Ok)
    }

    /// Removes the link that gives a container the name `PARENT/ALIAS`.
    pub fn unlink<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let (parent, alias) = self.parent_and_alias(name)?;
            let _lock = parent.lock_existing().await?;
            self.cut_link(&parent, alias)
        })
    }

    /// Removes a link like [`Daemon::unlink`]. The caller must ensure that no other request changes the parent
    /// container, which owns the link.
    pub fn remove_link(&self, name: &str) -> Result<()> {
        let (parent, alias) = self.parent_and_alias(name)?;
        self.cut_link(&parent, alias)
    }

    fn parent_and_alias<'a>(&self, name: &'a str) -> Result<(Arc<Container>, &'a str)> {
        self.find_linked(name)?;
        let Some((parent, alias)) = name.trim_start_matches('/').split_once('/') else {
            return Err(Error::internal("Conflict, cannot remove the default link name of the container"));
        };
        Ok((self.containers.find(parent)?, alias))
    }

    fn cut_link(&self, parent: &Container, alias: &str) -> Result<()> {
        let mut record = parent.record();
        if !targets(&record.host).any(|(_, name)| name == alias) {
            return Err(Error::missing(format!("No such container: {}/{alias}", record.name)));
        }
        if let Some(links) = &mut record.host.links {
            links.retain(|link| split(link).1 != alias);
        }
        drop(record);
        parent.save(Survive::PowerCut)?;
        self.refresh_links_of(parent)
    }

    /// Checks that a container's link targets are running. If the container is on the default bridge, the targets must
    /// be on that bridge too. The container cannot start otherwise.
    pub(crate) fn check_linked_run(&self, record: &Record) -> Result<()> {
        for (other, alias) in self.linked(record) {
            let other = other.record();
            if !other.state.is_alive() {
                return Err(Error::internal(format!(
                    "Cannot link to a non running container: /{} AS /{}/{alias}",
                    other.name, record.name
                )));
            }
            if record.networks.contains_key("bridge") && !other.networks.contains_key("bridge") {
                return Err(Error::internal(format!(
                    "Cannot link to /{}, as it does not belong to the default network",
                    other.name
                )));
            }
        }
        Ok(())
    }
}

impl Daemon {
    /// Returns a container's links whose targets are running.
    pub(crate) fn links(&self, record: &Record) -> Vec<KnownLink> {
        let mut known = Vec::new();
        let Ok(bridge) = self.networks.find("bridge") else { return known };
        for (other, alias) in self.linked(record) {
            if other.id == record.id {
                continue;
            }
            let target = other.record().clone();
            let address = target.endpoints.iter().find(|e| e.network == bridge.id).and_then(|e| e.address);
            if let Some(address) = address {
                known.push(KnownLink { address, alias, target });
            }
        }
        known
    }

    /// Updates the containers that link to `container`, after its address or name has changed.
    pub(crate) fn refresh_linked(&self, container: &Container) {
        for other in self.containers.linking_to(&container.id) {
            if let Err(error) = self.refresh_links_of(&other) {
                tracing::warn!(container = %other.id, %error, "could not update the links");
            }
        }
    }

    fn refresh_links_of(&self, container: &Container) -> Result<()> {
        if !container.record().state.is_alive() {
            return Ok(());
        }
        self.refresh_files(container)?;
        self.refresh_link_rules(container)
    }

    /// Closes the firewall openings for links to `container`, which has lost its address. Otherwise, the linked
    /// containers could reach the next owner of that address.
    pub(crate) fn close_links_to(&self, container: &Container) {
        if !self.config.icc {
            self.refresh_linked(container);
        }
    }
}
