//! The editor through which all networks must be added and removed.
//!
//! Only one [`Editor`] exists at a time, so a name, subnet or bridge that the editor finds free stays free until the
//! editor uses it.
//!
//! Containers start and stop without taking the editor. That is safe for two reasons. A network is listed only while
//! its bridge and firewall rules exist. Also, a single atomic step both checks that a network has no addresses in use
//! and removes that network from the list.

use std::ops::Deref;
use std::sync::{MutexGuard, PoisonError};

use engine_core::network::firewall;
use engine_core::{Error, Result};
use engine_net::dual_stack::bridge;
use engine_options::Config;

use super::{NetRecord, Networks};
use crate::Daemon;

/// Holds the lock for changing networks. Take this lock after a container's network lock and the overlays' kernel lock,
/// and before locking any record. All methods of the editor block.
pub(crate) struct Editor<'a> {
    networks: &'a Networks,
    pub(super) config: &'a Config,
    _turn: MutexGuard<'a, ()>,
}

impl Daemon {
    /// Returns the network editor, waiting for any change in progress. Blocking.
    pub(crate) fn edit_networks(&self) -> Editor<'_> {
        let turn = self.networks.editing.lock().unwrap_or_else(PoisonError::into_inner);
        Editor { networks: &self.networks, config: &self.config, _turn: turn }
    }
}

impl Editor<'_> {
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.all().values().any(|network| network.name == name)
    }

    /// Adds a network to the list, first setting it up if it is a bridge. A failure is rolled back.
    pub(crate) fn add(&self, record: &NetRecord) -> Result<()> {
        if record.is_bridge()
            && let Err(error) = self.set_up_bridge(record)
        {
            // Ignore errors in these two steps. They may have nothing to undo, and the original error is more useful.
            let _ = record.remove_bridge();
            let _ = self.remove_record(record);
            if let Err(error) = self.write_firewall() {
                tracing::warn!(%error, "could not remove a failed network from the firewall");
            }
            return Err(error);
        }
        self.table().insert(record.id.clone(), record.clone());
        Ok(())
    }

    fn set_up_bridge(&self, record: &NetRecord) -> Result<()> {
        // Save the record first. A restart adds a missing bridge, but a bridge without a record would keep its subnet
        // for ever.
        self.save(std::slice::from_ref(record))?;
        bridge::ensure(&record.net)?;
        self.write_firewall_with(Some(record))
    }

    /// Removes a network. If a container, a build step or the routing mesh has an address in the network, keeps it and
    /// returns false.
    pub(crate) fn remove_unused(&self, id: &str) -> Result<bool> {
        self.remove_if(id, |network| network.net.pools().all(|pool| pool.taken.is_empty()))
    }

    /// Removes a network, even if running containers are connected to it.
    pub(crate) fn remove(&self, id: &str) -> Result<()> {
        self.remove_if(id, |_| true).map(drop)
    }

    fn remove_if(&self, id: &str, may_go: impl FnOnce(&NetRecord) -> bool) -> Result<bool> {
        let mut table = self.table();
        if table.get(id).is_some_and(|network| !may_go(network)) {
            return Ok(false);
        }
        let record = table.remove(id).ok_or_else(|| Error::missing(format!("network {id} not found")))?;
        drop(table);
        if !record.is_bridge() {
            return Ok(true);
        }
        if let Err(error) = record.remove_bridge().and_then(|()| self.remove_record(&record)) {
            self.table().insert(id.to_owned(), record);
            return Err(error);
        }
        self.write_firewall().map(|()| true)
    }

    /// Writes the firewall rules for all networks and for the containers' openings.
    pub(crate) fn write_firewall(&self) -> Result<()> {
        self.write_firewall_with(None)
    }

    fn write_firewall_with(&self, new: Option<&NetRecord>) -> Result<()> {
        if !self.config.firewall {
            return Ok(());
        }
        let mut bridges: Vec<_> =
            self.all().values().chain(new).filter(|it| it.is_bridge()).cloned().collect();
        bridges.sort_by(|a, b| a.id.cmp(&b.id));
        let source =
            |it: &NetRecord| Some((it.net.bridge.clone(), firewall::source_address(&it.options).ok()??));
        self.firewall.set_sources(bridges.iter().filter_map(source).collect());
        let mut networks: Vec<_> = bridges.into_iter().map(|record| record.net).collect();
        if !self.config.firewall6 {
            networks.iter_mut().for_each(|network| network.pool6 = None);
        }
        Ok(self.firewall.set_networks(networks)?)
    }
}

impl Deref for Editor<'_> {
    type Target = Networks;

    fn deref(&self) -> &Networks {
        self.networks
    }
}
