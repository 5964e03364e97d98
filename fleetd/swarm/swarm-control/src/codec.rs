//! Translates between [`Change`]s and the keys and values of the store; `swarm_store::keys` shows the layout.

use std::collections::BTreeMap;
use std::fmt::Display;

use kv_client::op;
use kv_client::pb::RequestOp;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swarm_core::homes::Homes;
use swarm_core::volumes::{Catalog, DataChange};
use swarm_core::{Change, FileKind, render};
use swarm_store::keys::{self, MESH, STATE};
use swarm_store::{Entry, encode};

/// The prefix of [`swarm_core::homes`] below [`STATE`].
const HOMES: &str = "home/";
/// The prefix of the volumes that were given up, below [`STATE`].
const FORGOTTEN: &str = "forgotten/";

/// A write to the store: a put, or a deletion if there is no value.
pub(crate) struct Write {
    key: String,
    value: Option<Vec<u8>>,
}

impl Write {
    pub(crate) fn new(key: String, record: &Option<impl Serialize>) -> Self {
        Self { key, value: record.as_ref().map(encode) }
    }

    pub(crate) fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Vec::len)
    }

    pub(crate) fn is_deletion(&self) -> bool {
        self.value.is_none()
    }

    pub(crate) fn into_op(self) -> RequestOp {
        match self.value {
            Some(value) => op::put(self.key, value),
            None => op::delete(self.key),
        }
    }
}

pub(crate) fn endpoint_key(network: &str, address: impl Display) -> String {
    format!("{MESH}endpoint/{network}/{address}")
}

/// Returns the writes for a change. If workers need part of the record, that part is also written under a key that they
/// may read.
pub(crate) fn writes(change: &Change) -> impl Iterator<Item = Write> + use<> {
    let key = |kind: &str, id: &str| format!("{STATE}{kind}/{id}");
    let record = match change {
        Change::Cluster(value) => Write::new(keys::CLUSTER.to_owned(), value),
        Change::Service(id, value) => Write::new(key("service", id), value),
        Change::Progress(id, value) => Write::new(key("progress", id), value),
        Change::Task(id, value) => Write::new(key("task", id), value),
        Change::File(kind, id, value) => Write::new(key(kind.name(), id), value),
        Change::Network(id, value) => Write::new(key("mesh/network", id), value),
        Change::LastVni(value) => Write::new(format!("{STATE}vni"), value),
        Change::Endpoint((network, address), value) => Write::new(endpoint_key(network, address), value),
        Change::Node(machine, value) => Write::new(key("node", machine), value),
        Change::Removed(machine, removed) => Write::new(key("removed", machine), &removed.then_some(true)),
        Change::Health(machine, value) => Write::new(key("health", machine), value),
        Change::Presence(machine, value) => Write::new(keys::presence(machine), value),
        Change::Report((machine, task), value) => Write::new(keys::report(machine, task), value),
        Change::AttachRequest((machine, name), value) => {
            Write::new(keys::attach_request(machine, name), value)
        }
        Change::Grant((machine, name), value) => Write::new(format!("{STATE}grant/{machine}/{name}"), value),
        Change::Assignment((machine, task), value) => Write::new(keys::assignment(machine, task), value),
        Change::Content(id, value) => Write { key: keys::data(id), value: value.clone() },
    };
    let for_workers = match change {
        Change::Service(id, service) => {
            Some(Write::new(key("mesh/frontend", id), &service.as_deref().and_then(render::frontend)))
        }
        Change::Grant((machine, name), record) => {
            Some(Write::new(keys::grant(machine, name), &record.as_ref().map(|record| &record.grant)))
        }
        _ => None,
    };
    [record].into_iter().chain(for_workers)
}

/// Decodes an entry of the store. Returns `None` for an unknown key or an unreadable value.
pub(crate) fn change(entry: &Entry) -> Option<Change> {
    // A key that is not UTF-8 could never be deleted under the name that it has here.
    if entry.key.contains(char::REPLACEMENT_CHARACTER) {
        return None;
    }
    let parts: Vec<_> = entry.key.split('/').collect();
    Some(match parts[..] {
        ["cluster"] => Change::Cluster(value(entry)?),
        ["service", id] => Change::Service(id.into(), value(entry)?),
        ["progress", id] => Change::Progress(id.into(), value(entry)?),
        ["task", id] => Change::Task(id.into(), value(entry)?),
        ["secret", id] => Change::File(FileKind::Secret, id.into(), value(entry)?),
        ["config", id] => Change::File(FileKind::Config, id.into(), value(entry)?),
        ["mesh", "network", id] => Change::Network(id.into(), value(entry)?),
        ["vni"] => Change::LastVni(value(entry)?),
        ["mesh", "endpoint", network, address] => {
            Change::Endpoint((network.into(), address.parse().ok()?), value(entry)?)
        }
        ["node", machine] => Change::Node(machine.into(), value(entry)?),
        ["removed", machine] => Change::Removed(machine.into(), entry.value.is_some()),
        ["health", machine] => Change::Health(machine.into(), value(entry)?),
        ["grant", machine, ref name @ ..] => Change::Grant((machine.into(), name.join("/")), value(entry)?),
        ["machine", ..] if is_oversized(entry) => return None,
        ["machine", machine, "presence"] => Change::Presence(machine.into(), value(entry)?),
        ["machine", machine, "report", task] => Change::Report((machine.into(), task.into()), value(entry)?),
        ["machine", machine, "attach", ref name @ ..] if !name.is_empty() => {
            Change::AttachRequest((machine.into(), name.join("/")), value(entry)?)
        }
        _ => return None,
    })
}

/// Returns the write for a change to the records about data.
pub(crate) fn data_write(change: &DataChange) -> Option<Write> {
    Some(match change {
        DataChange::Volume(id, value) => Write::new(format!("{}{id}", keys::VOLUMES), value),
        DataChange::Forgotten(id, value) => Write::new(format!("{STATE}{FORGOTTEN}{id}"), value),
        DataChange::Replicated(id, value) => Write::new(format!("{}{id}", keys::REPLICATED), value),
        DataChange::Home(slot, value) => Write::new(format!("{STATE}{HOMES}{slot}"), value),
        _ => return None,
    })
}

/// Applies an entry of the store to the records about data, if it is one of them.
pub(crate) fn absorb_data(entry: &Entry, homes: &mut Homes, catalog: &mut Catalog) {
    fn set<T: DeserializeOwned>(map: &mut BTreeMap<(String, String), T>, key: [&str; 2], entry: &Entry) {
        let key = (key[0].to_owned(), key[1].to_owned());
        match entry.record() {
            Some(record) => map.insert(key, record),
            None => map.remove(&key),
        };
    }
    let parts: Vec<_> = entry.key.split('/').collect();
    match parts[..] {
        ["home", slot] => entry.apply_to(homes, slot),
        ["kubernetes-volume", name] => entry.apply_to(&mut catalog.kubernetes, name),
        ["forgotten", id] => entry.apply_to(&mut catalog.forgotten, id),
        ["mesh", "volume", id] => entry.apply_to(&mut catalog.volumes, id),
        ["mesh", "replicated", id] => entry.apply_to(&mut catalog.replicated, id),
        ["machine", ..] if is_oversized(entry) => {}
        ["machine", machine, "copy", id] => {
            entry.apply_to(catalog.copies.entry(id.to_owned()).or_default(), machine);
            catalog.copies.retain(|_, reports| !reports.is_empty());
        }
        ["machine", machine, "room"] => entry.apply_to(&mut catalog.room, machine),
        ["machine", machine, "volumes"] => entry.apply_to(&mut catalog.inventories, machine),
        ["machine", machine, "transfer", id] => set(&mut catalog.transfers, [machine, id], entry),
        ["machine", machine, "backup", id] => set(&mut catalog.backups, [machine, id], entry),
        _ => {}
    }
}

/// Returns whether a record written by a worker is too large. The leader copies parts of such records into its own
/// writes, so without a limit a worker could make those writes fail.
pub(crate) fn is_oversized(entry: &Entry) -> bool {
    entry.key.len() > 1024 || entry.value.as_ref().is_some_and(|value| value.len() > 256 << 10)
}

fn value<T: DeserializeOwned>(entry: &Entry) -> Option<Option<T>> {
    if entry.value.is_some() { entry.record().map(Some) } else { Some(None) }
}
