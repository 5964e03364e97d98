//! Completes or undoes a `network connect` or `disconnect` that the engine's death interrupted.
//!
//! The kernel changes before the record is saved. Meanwhile a file lists the interfaces that the container had, which
//! tells an interface of the engine's from one that the user has added.

use std::collections::BTreeSet;
use std::io;

use engine_core::Result;
use engine_data::durable::{self, Survive};
use engine_net::dual_stack::Netns;
use engine_net::dual_stack::model::Endpoint;

use super::Daemon;
use super::container::Container;

const FILE: &str = "network-change.json";

pub(crate) fn begin_change(container: &Container, namespace: &Netns) -> io::Result<()> {
    durable::write(&container.dir.join(FILE), &interfaces(namespace)?, Survive::Crash)
}

/// For when the saved record describes the namespace again.
pub(crate) fn end_change(container: &Container) {
    let _ = std::fs::remove_file(container.dir.join(FILE));
}

fn interfaces(namespace: &Netns) -> io::Result<BTreeSet<String>> {
    namespace.run(|| {
        let all = nix::net::if_::if_nameindex()?;
        Ok(all.iter().map(|it| it.name().to_string_lossy().into_owned()).collect())
    })
}

impl Daemon {
    /// Leaves an adopted container in the networks that both its record and its namespace have.
    pub(crate) fn repair_sandbox(&self, container: &Container) -> Result<()> {
        let before: Option<BTreeSet<String>> = durable::read(&container.dir.join(FILE))?;
        let mut slot = container.network.lock().expect("no code panics holding it");
        let (Some(before), Some(sandbox)) = (before, slot.as_mut()) else { return Ok(()) };
        let (mut record, present) = (container.record().clone(), interfaces(&sandbox.ns)?);
        for added in present.difference(&before) {
            if record.endpoints.iter().all(|endpoint| endpoint.interface != *added) {
                sandbox.ns.disconnect(&Endpoint { interface: added.clone(), ..Endpoint::default() })?;
            }
        }
        for endpoint in record.endpoints.clone().iter().filter(|it| !present.contains(&it.interface)) {
            sandbox.unplug(&mut record, endpoint)?;
            self.release_addresses(endpoint);
        }
        record.networks.retain(|name, _| sandbox.endpoints.iter().any(|(own, _)| own == name));
        let routed = self.choose_gateways(sandbox, &mut record);
        container.record().set_network(&record);
        drop(slot);
        routed?;
        self.update_files(container, &record)?;
        container.save(Survive::PowerCut)?;
        end_change(container);
        Ok(())
    }
}
