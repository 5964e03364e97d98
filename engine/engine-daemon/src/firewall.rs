//! Manages the firewall openings of containers.
//!
//! Each container opens and closes its own ports and links, so the cost of a start does not depend on the number of
//! other containers.

use engine_core::Result;
use engine_core::network::firewall;
use engine_core::record::Record;

use super::Daemon;
use super::container::Container;
use super::sandbox::Sandbox;

impl Daemon {
    /// Opens the firewall for a container's current ports and links, and closes its obsolete openings.
    pub(crate) fn open_firewall(&self, record: &Record, sandbox: &mut Sandbox) -> Result<()> {
        let bridge = self.networks.find("bridge").map(|network| network.net.bridge).unwrap_or_default();
        let wanted = firewall::openings(&self.config, record, &bridge, &self.links(record));
        if wanted == sandbox.openings {
            return Ok(());
        }
        self.networks.firewall.change(&sandbox.openings, &wanted)?;
        let old = std::mem::replace(&mut sandbox.openings, wanted);
        self.networks.moved.add(old.ports.iter().chain(&sandbox.openings.ports));
        Ok(())
    }

    /// Updates the firewall rules of a running container after its links have changed.
    pub(crate) fn refresh_link_rules(&self, container: &Container) -> Result<()> {
        let mut slot = container.network.lock().expect("no code panics holding it");
        let record = container.record().clone();
        slot.as_mut().map_or(Ok(()), |sandbox| self.open_firewall(&record, sandbox))
    }
}
