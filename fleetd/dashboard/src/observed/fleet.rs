//! A mirror of fleet's registry that remembers lost machines. It maintains the scheduler's index too, to explain
//! placements.

use std::collections::{BTreeMap, BTreeSet};

use fleet_core::{Cluster, Machine, MachineId, UnitSpec};
use fleet_registry::{Change, MachineRecord, Snapshot, StateRecord, StoredUnit, override_metadata};
use fleet_unit::{Placement, Resources, UnitName};

use crate::Millis;

#[derive(Default)]
pub(crate) struct Fleet {
    pub(crate) loaded: bool,
    /// Why the registry cannot be read.
    pub(crate) error: Option<String>,
    pub(crate) index: Cluster,
    /// All machines by id, including lost machines.
    pub(crate) machines: BTreeMap<String, MachineRecord>,
    /// When each lost machine's registration ended.
    pub(crate) lost: BTreeMap<String, Millis>,
    /// The machines that hold a certificate, registered or not.
    pub(crate) joined: BTreeMap<String, fleet_join::Member>,
    pub(crate) draining: BTreeSet<String>,
    /// Every unit, with its description.
    pub(crate) units: BTreeMap<UnitName, String>,
    /// The unit states, by unit and machine.
    pub(crate) states: BTreeMap<UnitName, BTreeMap<String, StateRecord>>,
    pub(crate) schedule: BTreeMap<UnitName, String>,
    /// The former machine of each unit that lost its machine and has not been placed again.
    pub(crate) displaced: BTreeMap<UnitName, String>,
    /// The name of the container that a unit's `ExecStart=` runs.
    pub(crate) containers: BTreeMap<UnitName, String>,
    /// The metadata set at run time, by machine and key. An empty value removes a configured value.
    metadata: BTreeMap<String, BTreeMap<String, String>>,
}

impl Fleet {
    pub(super) fn reset(&mut self, snapshot: Snapshot, now: Millis) {
        let Self { machines, lost, joined, .. } = std::mem::take(self);
        let lost = machines.keys().map(|id| (id.clone(), lost.get(id).copied().unwrap_or(now))).collect();
        *self = Self { loaded: true, machines, lost, joined, draining: snapshot.draining, ..Self::default() };
        let machines = snapshot.machines.into_iter().map(|(id, it)| Change::Machine(id, Some(it)));
        let units = snapshot.units.into_iter().map(|(name, it)| Change::Unit(name, Some(it)));
        let schedule =
            snapshot.schedule.into_iter().map(|((id, name), it)| Change::Schedule(id, name, Some(it)));
        let states = snapshot.states.into_iter().map(|((name, id), it)| Change::State(id, name, Some(it)));
        machines.chain(units).chain(schedule).chain(states).for_each(|change| self.apply(change, now));
    }

    pub(crate) fn is_registered(&self, id: &str) -> bool {
        self.machines.contains_key(id) && !self.lost.contains_key(id)
    }

    pub(super) fn apply(&mut self, change: Change, now: Millis) {
        match change {
            Change::Unit(name, unit) => self.set_unit(name, unit),
            Change::Schedule(id, name, Some(_)) => {
                self.index.set_assignment(&name, Some(&id.as_str().into()));
                self.displaced.remove(&name);
                self.schedule.insert(name, id);
            }
            Change::Schedule(id, name, None) if self.schedule.get(&name) == Some(&id) => {
                self.index.set_assignment(&name, None);
                self.schedule.remove(&name);
                if self.units.contains_key(&name) {
                    self.displaced.insert(name, id);
                }
            }
            Change::State(id, name, state) => self.set_state(id, name, state),
            Change::Machine(id, Some(mut record)) => {
                for (key, value) in self.metadata.get(&id).cloned().unwrap_or_default() {
                    override_metadata(&mut record.metadata, key, value);
                }
                self.lost.remove(&id);
                self.machines.insert(id.clone(), record);
                self.index_machine(&id);
            }
            Change::Machine(id, None) => {
                self.lost.insert(id.clone(), now);
                self.index.remove_machine(&MachineId(id));
            }
            Change::Metadata(id, key, value) => {
                let known = self.metadata.entry(id.clone()).or_default();
                known.remove(&key);
                known.extend(value.clone().map(|value| (key.clone(), value)));
                if let Some(record) = self.machines.get_mut(&id) {
                    override_metadata(&mut record.metadata, key, value.unwrap_or_default());
                }
                self.index_machine(&id);
            }
            Change::Drain(id, draining) => {
                self.draining.remove(&id);
                self.draining.extend(draining.then(|| id.clone()));
                self.index_machine(&id);
            }
            Change::Removed(id, true) => {
                self.machines.remove(&id);
                self.joined.remove(&id);
                self.metadata.remove(&id);
            }
            Change::Schedule(..) | Change::Global(..) | Change::Removed(..) => {}
        }
    }

    fn set_state(&mut self, id: String, name: UnitName, state: Option<StateRecord>) {
        let states = self.states.entry(name.clone()).or_default();
        states.remove(&id);
        states.extend(state.map(|state| (id, state)));
        if states.is_empty() {
            self.states.remove(&name);
        }
    }

    fn set_unit(&mut self, name: UnitName, unit: Option<StoredUnit>) {
        self.index.remove_unit(&name);
        self.units.remove(&name);
        self.containers.remove(&name);
        self.displaced.remove(&name);
        let Some(unit) = unit else { return };
        let container = unit.options.values("Service", "ExecStart").find_map(container_of);
        self.containers.extend(container.map(|it| (name.clone(), name.expand(it))));
        if let Ok(placement) = Placement::of(&name, &unit.options) {
            self.index.set_unit(UnitSpec { name: name.clone(), placement, target: unit.target });
            self.index.set_assignment(&name, self.schedule.get(&name).cloned().map(MachineId).as_ref());
        }
        self.units.insert(name.clone(), name.expand(unit.options.description()));
    }

    fn index_machine(&mut self, id: &str) {
        if !self.is_registered(id) {
            return;
        }
        let Some(record) = self.machines.get(id) else { return };
        let capacity = Resources { memory: record.memory, milli_cpus: record.milli_cpus };
        self.index.set_machine(Machine {
            id: id.into(),
            metadata: record.metadata.clone(),
            capacity: Some(capacity).filter(|it| *it != Resources::default()),
            draining: self.draining.contains(id),
        });
    }
}

/// Returns the name of the container that a command line attaches to, even if the command is inside `sh -c`.
fn container_of(line: &str) -> Option<&str> {
    let words: Vec<_> = line.split_whitespace().map(|word| word.trim_matches(['"', '\''])).collect();
    let start = words.iter().position(|word| word.rsplit('/').next() == Some("docker"))?;
    metrics_api::attached_container(&words[start..]).filter(|name| !name.is_empty())
}
