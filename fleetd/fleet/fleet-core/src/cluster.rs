//! The scheduler's index of the cluster. It tracks machines, units, their assignments, and the changes since the last
//! pass.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use fleet_unit::{Placement, Resources, TargetState, UnitName};

use crate::globs::{GlobIndex, Slot};
use crate::load::ByLoad;
use crate::{Machine, MachineId};

/// A unit as the scheduler sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitSpec {
    /// The unit's name.
    pub name: UnitName,
    /// The unit's placement constraints.
    pub placement: Placement,
    /// The unit's target state.
    pub target: TargetState,
}

#[derive(Debug)]
pub(crate) struct MachineEntry {
    pub(crate) machine: Machine,
    pub(crate) units: BTreeSet<UnitName>,
    pub(crate) reserved: Resources,
}

impl MachineEntry {
    /// Returns the reserved fraction of the machine's memory or CPU, whichever is larger, in thousandths.
    pub(crate) fn share(&self) -> u64 {
        let Some(capacity) = self.machine.capacity else { return 0 };
        let part = |used: u64, all: u64| used.saturating_mul(1000).checked_div(all).unwrap_or(0);
        part(self.reserved.memory, capacity.memory).max(part(self.reserved.milli_cpus, capacity.milli_cpus))
    }
}

#[derive(Debug)]
pub(crate) struct UnitEntry {
    pub(crate) spec: UnitSpec,
    pub(crate) slot: Option<Slot>,
    /// The machine to which the store still assigns the unit, if that machine is no longer in the cluster.
    pub(crate) lost_machine: Option<MachineId>,
}

/// The scheduler's knowledge of the cluster. The caller must apply every change to it, and then call
/// [`crate::reconcile`] to get the resulting actions.
#[derive(Debug, Default)]
pub struct Cluster {
    pub(crate) slots: Vec<Option<MachineEntry>>,
    pub(crate) by_id: BTreeMap<MachineId, Slot>,
    pub(crate) units: BTreeMap<UnitName, UnitEntry>,
    pub(crate) by_load: ByLoad,
    /// The machines, indexed by metadata key and value.
    pub(crate) by_pair: HashMap<(String, String), ByLoad>,
    pub(crate) conflicts: GlobIndex,
    pub(crate) replaces: GlobIndex,
    /// The global units that machines should load. They have no assignments.
    pub(crate) globals: BTreeSet<UnitName>,
    /// Maps a unit's name to the units that name it in `MachineOf`.
    pub(crate) followers: BTreeMap<String, BTreeSet<UnitName>>,
    /// Units to look at in the next pass.
    pub(crate) dirty: BTreeSet<UnitName>,
    /// The units for which no machine was found. Any change in the cluster may make them schedulable.
    pub(crate) unschedulable: BTreeSet<UnitName>,
    /// The resources that swarm tasks and plain containers reserve on each machine.
    pub(crate) reserved_by_tasks: BTreeMap<MachineId, Resources>,
    /// The units that run once and finish.
    jobs: BTreeSet<UnitName>,
    free_slots: Vec<Slot>,
}

impl Cluster {
    /// The machines, by id.
    pub fn machines(&self) -> impl Iterator<Item = &Machine> {
        self.by_id.values().filter_map(|&slot| Some(&self.slots[slot].as_ref()?.machine))
    }

    /// A unit that the cluster knows.
    #[must_use]
    pub fn unit(&self, name: &UnitName) -> Option<&UnitSpec> {
        Some(&self.units.get(name)?.spec)
    }

    /// Returns the machine that a unit is assigned to, even if that machine is no longer in the cluster.
    #[must_use]
    pub fn machine_of(&self, name: &UnitName) -> Option<&MachineId> {
        let unit = self.units.get(name)?;
        unit.slot.map(|slot| &self.entry(slot).machine.id).or(unit.lost_machine.as_ref())
    }

    /// The units assigned to a machine.
    pub fn units_on(&self, id: &MachineId) -> impl Iterator<Item = &UnitName> {
        self.by_id.get(id).into_iter().flat_map(|&slot| &self.entry(slot).units)
    }

    /// Returns the resources that units reserve on each machine, omitting machines without reservations.
    pub fn reservations(&self) -> impl Iterator<Item = (&MachineId, Resources)> {
        let entries = self.slots.iter().flatten().filter(|entry| entry.reserved != Resources::default());
        entries.map(|entry| (&entry.machine.id, entry.reserved))
    }

    /// Sets the resources that swarm tasks and plain containers reserve. These reservations can keep new units off a
    /// machine, but never evict a unit.
    pub fn set_reserved_by_tasks(&mut self, reserved: BTreeMap<MachineId, Resources>) {
        if self.reserved_by_tasks != reserved {
            self.reserved_by_tasks = reserved;
            self.wake_unschedulable();
        }
    }

    /// Adds or updates a machine.
    pub fn set_machine(&mut self, machine: Machine) {
        self.wake_unschedulable();
        match self.by_id.get(&machine.id) {
            Some(&slot) => self.change_machine(slot, machine),
            None => self.add_machine(machine),
        }
    }

    fn change_machine(&mut self, slot: Slot, machine: Machine) {
        if self.entry(slot).machine == machine {
            return;
        }
        self.unindex_load(slot);
        self.entry_mut(slot).machine = machine;
        self.index_load(slot);
        self.dirty.extend(self.entry(slot).units.clone());
    }

    fn add_machine(&mut self, machine: Machine) {
        let id = machine.id.clone();
        let entry = MachineEntry { machine, units: BTreeSet::new(), reserved: Resources::default() };
        let slot = match self.free_slots.pop() {
            Some(slot) => {
                self.slots[slot] = Some(entry);
                slot
            }
            None => {
                self.slots.push(Some(entry));
                self.slots.len() - 1
            }
        };
        self.by_id.insert(id.clone(), slot);
        self.index_load(slot);
        // A unit whose machine is lost stays dirty until a pass takes it off that machine. A job may never leave.
        let returning: Vec<UnitName> = self
            .dirty
            .union(&self.jobs)
            .filter_map(|name| self.units.get(name))
            .filter(|unit| unit.lost_machine.as_ref() == Some(&id))
            .map(|unit| unit.spec.name.clone())
            .collect();
        for name in returning {
            self.set_assignment(&name, Some(&id));
        }
    }

    /// Removes a machine. Its units stay assigned to it until a pass decides otherwise.
    pub fn remove_machine(&mut self, id: &MachineId) {
        let Some(&slot) = self.by_id.get(id) else { return };
        for name in self.entry(slot).units.clone() {
            self.detach(&name);
            if let Some(unit) = self.units.get_mut(&name) {
                unit.lost_machine = Some(id.clone());
            }
        }
        self.unindex_load(slot);
        self.by_id.remove(id);
        self.slots[slot] = None;
        self.free_slots.push(slot);
        self.wake_unschedulable();
    }

    /// Adds a unit, or updates its options and target state.
    pub fn set_unit(&mut self, spec: UnitSpec) {
        let name = spec.name.clone();
        if self.units.get(&name).is_some_and(|unit| unit.spec == spec) {
            return;
        }
        let (machine, lost) = self.units.get(&name).map_or((None, None), |unit| {
            (unit.slot.map(|slot| self.entry(slot).machine.id.clone()), unit.lost_machine.clone())
        });
        let is_job = self.jobs.contains(&name);
        self.remove_unit(&name);
        self.jobs.extend(is_job.then(|| name.clone()));
        for glob in &spec.placement.conflicts {
            if self.conflicts.declare(glob) {
                Self::index_matches(&mut self.conflicts, &self.units, glob);
            }
        }
        for glob in &spec.placement.replaces {
            if self.replaces.declare(glob) {
                Self::index_matches(&mut self.replaces, &self.units, glob);
            }
        }
        for peer in &spec.placement.machine_of {
            self.followers.entry(peer.clone()).or_default().insert(name.clone());
        }
        if spec.placement.global && spec.target != TargetState::Inactive && !name.is_template() {
            self.globals.insert(name.clone());
        }
        self.units.insert(name.clone(), UnitEntry { spec, slot: None, lost_machine: lost });
        if let Some(machine) = machine {
            self.set_assignment(&name, Some(&machine));
        }
        self.touch(&name);
    }

    /// Records whether a known unit runs once and finishes.
    pub fn set_is_job(&mut self, name: &UnitName, is_job: bool) {
        let has_changed = if is_job { self.jobs.insert(name.clone()) } else { self.jobs.remove(name) };
        if has_changed {
            self.dirty.insert(name.clone());
        }
    }

    /// Returns whether a unit is a job that stays assigned to its lost machine. The job can run nowhere else, and a new
    /// assignment would make the machine run it a second time.
    #[must_use]
    pub fn awaits_lost_machine(&self, name: &UnitName) -> bool {
        let Some(UnitEntry { spec, lost_machine: Some(machine), .. }) = self.units.get(name) else {
            return false;
        };
        self.jobs.contains(name)
            && spec.placement.machine_id.is_some()
            && spec.placement.wants_machine(&machine.0)
    }

    fn index_matches(index: &mut GlobIndex, units: &BTreeMap<UnitName, UnitEntry>, glob: &str) {
        for (name, unit) in units {
            if let Some(slot) = unit.slot
                && fleet_unit::glob_matches(glob, name.as_str())
            {
                index.note_match(glob, name.as_str(), slot);
            }
        }
    }

    /// Removes a destroyed unit.
    pub fn remove_unit(&mut self, name: &UnitName) {
        self.detach(name);
        let Some(unit) = self.units.remove(name) else { return };
        for glob in &unit.spec.placement.conflicts {
            self.conflicts.withdraw(glob);
        }
        for glob in &unit.spec.placement.replaces {
            self.replaces.withdraw(glob);
        }
        for peer in &unit.spec.placement.machine_of {
            if let Some(followers) = self.followers.get_mut(peer) {
                followers.remove(name);
            }
        }
        self.globals.remove(name);
        self.jobs.remove(name);
        self.dirty.remove(name);
        self.unschedulable.remove(name);
        self.wake_followers(name);
        self.wake_unschedulable();
    }

    /// Records a unit's assignment as read from the store.
    pub fn set_assignment(&mut self, name: &UnitName, machine: Option<&MachineId>) {
        if !self.units.contains_key(name)
            || (self.machine_of(name) == machine && self.is_attached_if(machine, name))
        {
            return;
        }
        self.detach(name);
        let slot = machine.and_then(|id| self.by_id.get(id).copied());
        if let Some(unit) = self.units.get_mut(name) {
            unit.lost_machine = if slot.is_none() { machine.cloned() } else { None };
        }
        if let Some(slot) = slot {
            self.attach(name, slot);
        }
        self.touch(name);
    }

    fn is_attached_if(&self, machine: Option<&MachineId>, name: &UnitName) -> bool {
        let known = machine.is_some_and(|id| self.by_id.contains_key(id));
        known == self.units.get(name).is_some_and(|unit| unit.slot.is_some())
    }

    fn attach(&mut self, name: &UnitName, slot: Slot) {
        self.unindex_load(slot);
        let Some(unit) = self.units.get_mut(name) else { return };
        unit.slot = Some(slot);
        let placement = &unit.spec.placement;
        self.conflicts.place(name.as_str(), &placement.conflicts, slot);
        self.replaces.place(name.as_str(), &placement.replaces, slot);
        let resources = placement.resources;
        let entry = self.entry_mut(slot);
        entry.units.insert(name.clone());
        entry.reserved = entry.reserved.plus(resources);
        self.index_load(slot);
        self.wake_followers(name);
    }

    fn detach(&mut self, name: &UnitName) {
        let Some(unit) = self.units.get_mut(name) else { return };
        unit.lost_machine = None;
        let Some(slot) = unit.slot.take() else { return };
        let placement = &unit.spec.placement;
        self.conflicts.displace(name.as_str(), &placement.conflicts, slot);
        self.replaces.displace(name.as_str(), &placement.replaces, slot);
        let resources = placement.resources;
        self.unindex_load(slot);
        let entry = self.entry_mut(slot);
        entry.units.remove(name);
        entry.reserved = entry.reserved.minus(resources);
        self.index_load(slot);
        self.dirty.insert(name.clone());
        self.wake_followers(name);
        self.wake_unschedulable();
    }

    fn touch(&mut self, name: &UnitName) {
        self.dirty.insert(name.clone());
        self.wake_followers(name);
        self.wake_unschedulable();
    }

    fn wake_followers(&mut self, name: &UnitName) {
        if let Some(followers) = self.followers.get(name.as_str()) {
            self.dirty.extend(followers.iter().cloned());
        }
    }

    fn wake_unschedulable(&mut self) {
        self.dirty.append(&mut self.unschedulable);
    }

    pub(crate) fn entry(&self, slot: Slot) -> &MachineEntry {
        self.slots[slot].as_ref().expect("a slot in use")
    }

    fn entry_mut(&mut self, slot: Slot) -> &mut MachineEntry {
        self.slots[slot].as_mut().expect("a slot in use")
    }

    fn index_load(&mut self, slot: Slot) {
        let entry = self.slots[slot].as_ref().expect("a slot in use");
        self.by_load.insert(entry);
        for pair in entry.machine.metadata.clone() {
            self.by_pair.entry(pair).or_default().insert(entry);
        }
    }

    fn unindex_load(&mut self, slot: Slot) {
        let entry = self.slots[slot].as_ref().expect("a slot in use");
        self.by_load.remove(entry);
        for pair in entry.machine.metadata.clone() {
            if let Some(machines) = self.by_pair.get_mut(&pair) {
                machines.remove(entry);
                if machines.len() == 0 {
                    self.by_pair.remove(&pair);
                }
            }
        }
    }
}
