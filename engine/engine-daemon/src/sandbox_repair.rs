//! Completes or undoes a `network connect` or `disconnect` whose result was never saved.
//!
//! The kernel's state changes before the record is saved. In between, a [`Journal`] lists the added and deleted
//! interfaces by name and MAC address, and a repair touches only those interfaces. A journal may be left behind if the
//! record cannot be written. If the user later adds an interface with the same name, the leftover journal does not
//! match that interface, because the MAC address differs.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use engine_core::Result;
use engine_data::durable::{self, Survive};
use engine_net::dual_stack::Netns;
use engine_net::dual_stack::model::Endpoint;
use serde::{Deserialize, Serialize};

use super::Daemon;
use super::container::Container;

const FILE: &str = "network-change.json";
/// The prefix of the MAC addresses that the engine generates.
const OWN_MAC: &str = "0242";

/// The file that lists a container's unsaved changes.
pub(crate) struct Journal {
    path: PathBuf,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Stored {
    Changed(BTreeSet<Interface>),
    /// The format of release 0.3.0: the names of all interfaces before the change.
    Before(BTreeSet<String>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Interface {
    name: String,
    /// The MAC address, as twelve lower-case hex digits.
    mac: String,
}

impl Journal {
    /// Starts a journal, or continues the journal of an earlier change that could not be saved.
    pub(crate) fn begin(container: &Container) -> io::Result<Journal> {
        let path = container.dir.join(FILE);
        if !path.exists() {
            durable::write(&path, &Stored::Changed(BTreeSet::new()), Survive::Crash)?;
        }
        Ok(Journal { path })
    }

    pub(crate) fn add(&self, endpoint: &Endpoint) -> io::Result<()> {
        let mut changed = BTreeSet::from([Interface::of(endpoint)]);
        if let Some(Stored::Changed(earlier)) = durable::read(&self.path)? {
            changed.extend(earlier);
        }
        durable::write(&self.path, &Stored::Changed(changed), Survive::Crash)
    }

    /// Deletes the journal, once the saved record matches the namespace again.
    pub(crate) fn end(container: &Container) {
        // A leftover journal is harmless, because a repair would find nothing to do.
        let _ = std::fs::remove_file(container.dir.join(FILE));
    }
}

impl Daemon {
    /// Repairs an adopted container, keeping only the networks that are in both its record and its namespace.
    pub(crate) fn repair_sandbox(&self, container: &Container) -> Result<()> {
        let stored: Option<Stored> = durable::read(&container.dir.join(FILE))?;
        let mut slot = container.network.lock().expect("no code panics holding it");
        let (Some(stored), Some(sandbox)) = (stored, slot.as_mut()) else { return Ok(()) };
        sandbox.journal = Some(Journal::begin(container)?);
        let mut record = container.record().clone();
        let recorded = record.endpoints.iter().map(Interface::of).collect();
        for interface in stored.unsaved(&recorded, &interfaces(&sandbox.ns)?) {
            match record.endpoints.iter().find(|it| Interface::of(it) == interface).cloned() {
                Some(deleted) => {
                    sandbox.forget(&mut record, &deleted);
                    self.release_addresses(&deleted);
                }
                None => {
                    sandbox.ns.disconnect(&Endpoint { interface: interface.name, ..Endpoint::default() })?
                }
            }
        }
        record.networks.retain(|name, _| sandbox.endpoints.iter().any(|(own, _)| own == name));
        let routed = self.choose_gateways(sandbox, &mut record);
        container.record().set_network(&record);
        drop(slot);
        let written = self.refresh_files(container);
        routed.and(written).and(container.save_networks())
    }
}

impl Stored {
    /// Returns the interfaces whose change was not saved: the engine added or deleted them, and the record (`recorded`)
    /// and the namespace (`present`) disagree about whether they exist.
    fn unsaved(&self, recorded: &BTreeSet<Interface>, present: &BTreeSet<Interface>) -> Vec<Interface> {
        let is_changed = |interface: &&Interface| match self {
            Stored::Changed(changed) => changed.contains(*interface),
            Stored::Before(_) if recorded.contains(*interface) => {
                present.iter().all(|it| it.name != interface.name)
            }
            Stored::Before(names) => !names.contains(&interface.name) && interface.mac.starts_with(OWN_MAC),
        };
        recorded.symmetric_difference(present).filter(is_changed).cloned().collect()
    }
}

impl Interface {
    fn of(endpoint: &Endpoint) -> Interface {
        let digits: String = endpoint.mac.chars().filter(char::is_ascii_hexdigit).collect();
        Interface { name: endpoint.interface.clone(), mac: digits.to_ascii_lowercase() }
    }
}

fn interfaces(namespace: &Netns) -> io::Result<BTreeSet<Interface>> {
    namespace.run(|| {
        let links = nix::ifaddrs::getifaddrs()?.filter_map(|entry| {
            let mac = entry.address?.as_link_addr()?.addr()?;
            Some(Interface { name: entry.interface_name, mac: hex::encode(mac) })
        });
        Ok(links.collect())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journals_of_both_formats_name_only_the_engines_interfaces() {
        let [kept, deleted, added, users] = [
            ("eth0", "0242ac110002"),
            ("eth1", "0242ac120002"),
            ("eth2", "0242ac130002"),
            ("eth3", "5e0000000001"),
        ]
        .map(|(name, mac)| Interface { name: name.into(), mac: mac.into() });
        let recorded = [kept.clone(), deleted.clone()].into();
        let present = [kept, added.clone(), users].into();
        let current = r#"[{"name":"eth1","mac":"0242ac120002"}, {"name":"eth2","mac":"0242ac130002"},
            {"name":"eth3","mac":"0242ac140002"}]"#;
        for text in [current, r#"["eth0","eth1","lo"]"#] {
            let stored: Stored = serde_json::from_str(text).unwrap();
            assert_eq!(stored.unsaved(&recorded, &present), [deleted.clone(), added.clone()], "{text}");
        }
    }
}
