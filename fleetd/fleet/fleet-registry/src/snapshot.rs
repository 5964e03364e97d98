//! Reads a consistent snapshot of the cluster at one revision of the store.

use std::collections::{BTreeMap, BTreeSet};

use fleet_unit::UnitName;
use kv_client::pb::request_op::Request;
use kv_client::{KeyValue, Txn, op};

use crate::registry::{read, text};
use crate::schedule::pairs;
use crate::{
    Assignment, Key, MachineRecord, Registry, RegistryError, StateRecord, StoredUnit, override_metadata,
};

/// Units and machines as the store has them at one revision.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// The revision of the read. A watch continues from the next revision.
    pub revision: i64,
    /// Units by name.
    pub units: BTreeMap<UnitName, StoredUnit>,
    /// The machines, by id. Each record includes the metadata that was set at run time.
    pub machines: BTreeMap<String, MachineRecord>,
    /// The assignments, by machine and unit.
    pub schedule: BTreeMap<(String, UnitName), Assignment>,
    /// The unit states, by unit and machine.
    pub states: BTreeMap<(UnitName, String), StateRecord>,
    /// Machines that are being drained.
    pub draining: BTreeSet<String>,
}

impl Snapshot {
    /// The machine that a unit is assigned to.
    #[must_use]
    pub fn machine_of(&self, unit: &UnitName) -> Option<&str> {
        self.schedule.keys().find(|(_, name)| name == unit).map(|(machine, _)| machine.as_str())
    }
}

impl Registry {
    /// Reads units, machines, schedule, states and settings at one revision.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn snapshot(&self) -> Result<Snapshot, RegistryError> {
        let (first, end) = self.keys.fleet();
        self.snapshot_of_range(first, end).await
    }

    /// Reads only the machines' own records, which is cheap however many units there are.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn snapshot_of_machines(&self) -> Result<Snapshot, RegistryError> {
        // `0` follows `/` in ASCII, so this range covers the prefix `machine/`.
        self.snapshot_of_range(self.keys.machines(), format!("{}machine0", self.keys.all())).await
    }

    /// Reads the machines and their settings, but no data about units.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn snapshot_without_units(&self) -> Result<Snapshot, RegistryError> {
        let reads = [self.keys.machines(), self.keys.settings()].map(op::get_prefix);
        let answer = self.client.txn(Txn::new().then(reads)).await?;
        Ok(self.decode(answer.header.map_or(0, |header| header.revision), pairs(answer)))
    }

    /// Reads one unit, its assignment, its state on the assigned machine, and the record of `machine`. For all other
    /// units, only the keys of their assignments are read.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn snapshot_of_unit(&self, name: &UnitName, machine: &str) -> Result<Snapshot, RegistryError> {
        let mut places = op::get_prefix(self.keys.schedule());
        if let Some(Request::RequestRange(range)) = &mut places.request {
            range.keys_only = true;
        }
        let answer = self.client.txn(Txn::new().then([places])).await?;
        let revision = answer.header.map_or(0, |header| header.revision);
        let ending = format!("/{name}");
        let mut keys = vec![Key::Unit(name.clone()), Key::Machine(machine.to_owned())];
        for pair in pairs(answer).iter().filter(|pair| pair.key.ends_with(ending.as_bytes())) {
            if let Some(Key::Schedule(on, _)) = self.keys.parse(&pair.key) {
                keys.extend([Key::State(on.clone(), name.clone()), Key::Schedule(on, name.clone())]);
            }
        }
        let mut reads: Vec<_> = keys.iter().map(|key| op::get(self.keys.text(key))).collect();
        for get in &mut reads {
            if let Some(Request::RequestRange(range)) = &mut get.request {
                range.revision = revision;
            }
        }
        Ok(self.decode(revision, pairs(self.client.txn(Txn::new().then(reads)).await?)))
    }

    async fn snapshot_of_range(&self, first: String, end: String) -> Result<Snapshot, RegistryError> {
        let answer = self.client.get_range(first, end).await?;
        Ok(self.decode(answer.header.map_or(0, |header| header.revision), answer.kvs))
    }

    fn decode(&self, revision: i64, found: Vec<KeyValue>) -> Snapshot {
        let mut snapshot = Snapshot { revision, ..Snapshot::default() };
        let mut overrides = Vec::new();
        for pair in found {
            let Some(key) = self.keys.parse(&pair.key) else { continue };
            match key {
                Key::Unit(name) => drop(read(&pair).map(|unit| snapshot.units.insert(name, unit))),
                Key::Machine(id) => drop(read(&pair).map(|machine| snapshot.machines.insert(id, machine))),
                Key::Schedule(machine, name) => {
                    drop(read(&pair).map(|it| snapshot.schedule.insert((machine, name), it)));
                }
                Key::State(machine, name) => {
                    drop(read(&pair).map(|it| snapshot.states.insert((name, machine), it)));
                }
                Key::Drain(id) => drop(snapshot.draining.insert(id)),
                Key::Metadata(id, key) => overrides.push((id, key, text(&pair))),
                Key::Global(_)
                | Key::Previous(_)
                | Key::Removed(_)
                | Key::Token(_)
                | Key::Invitation(_)
                | Key::Member(_)
                | Key::Revoked(_) => {}
            }
        }
        for (id, key, value) in overrides {
            if let Some(machine) = snapshot.machines.get_mut(&id) {
                override_metadata(&mut machine.metadata, key, value);
            }
        }
        snapshot
    }
}
