//! The swarm state that a machine's restart depends on.
//!
//! To move or restart a task, swarm replaces it with a new task. This module therefore tracks the tasks' slots, which
//! are stable and are named `SERVICE.SLOT`. A task with a health check counts as running only once it is healthy.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::volumes::Volume;
use swarm_api::{Availability, TaskState};
use swarm_core::State;

/// A snapshot of the slots of all services except jobs.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Slots {
    by_name: BTreeMap<String, Slot>,
    /// The replicated volumes that have their last current copy on each machine.
    last_copies: BTreeMap<String, Vec<Volume>>,
}

#[derive(Debug, Default)]
struct Slot {
    /// The machine of the slot's current task, if the task is running.
    running_on: Option<String>,
    /// Whether the slot's current task has a machine but is not running yet.
    is_starting: bool,
    /// The machines that may still run a container of this slot.
    occupied: BTreeSet<String>,
    /// The machines from which a task of this slot was evicted.
    evicted_from: BTreeSet<String>,
}

impl Slots {
    /// Collects the swarm's slots, except those that a user has removed, scaled away or drained.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let mut slots = BTreeMap::<String, Slot>::new();
        let is_active = |machine: &String| {
            state.nodes.get(machine).is_some_and(|node| node.spec.availability == Availability::Active)
        };
        for task in state.tasks.values().filter(|task| task.desired != TaskState::Remove) {
            let is_service = state.services.get(&task.service_id).is_some_and(|it| !it.mode().is_job());
            let is_drained = matches!(&task.slot, swarm_core::Slot::Machine(machine) if !is_active(machine));
            if !is_service || is_drained {
                continue;
            }
            let slot = slots.entry(format!("{}.{}", task.service_name, task.slot)).or_default();
            let Some(machine) = &task.machine else { continue };
            slot.evicted_from.extend(task.evicted.then(|| machine.clone()));
            if !state.occupies_machine(task) {
                continue;
            }
            slot.occupied.insert(machine.clone());
            match (task.is_live(), state.status(task).state) {
                (true, TaskState::Running) => slot.running_on = Some(machine.clone()),
                (true, _) => slot.is_starting = true,
                (false, _) => {}
            }
        }
        Self { by_name: slots, last_copies: BTreeMap::new() }
    }

    /// Adds the replicated volumes that have their last current copy on each machine.
    #[must_use]
    pub fn with_last_copies(self, last_copies: BTreeMap<String, Vec<Volume>>) -> Self {
        Self { last_copies, ..self }
    }

    /// Returns the name of a volume in use whose last current copy is on a machine.
    pub(crate) fn last_copy_on(&self, machine: &str) -> Option<&String> {
        self.last_copies
            .get(machine)?
            .iter()
            .find(|volume| !volume.users.is_empty())
            .map(|volume| &volume.name)
    }

    /// The slots that may still have a running container on a machine.
    #[must_use]
    pub fn occupying(&self, machine: &str) -> Vec<String> {
        self.names(|slot| slot.occupied.contains(machine))
    }

    pub(crate) fn running_on(&self, machine: &str) -> Vec<String> {
        self.names(|slot| slot.running_on.as_deref() == Some(machine))
    }

    pub(crate) fn evicted_from(&self, machine: &str) -> Vec<String> {
        self.names(|slot| slot.evicted_from.contains(machine))
    }

    /// Returns whether a slot is still moving off the machine `from`. A stopped slot that fits no other machine is not
    /// moving.
    pub(crate) fn is_moving(&self, name: &str, from: &str) -> bool {
        self.by_name.get(name).is_some_and(|slot| slot.occupied.contains(from) || slot.is_starting)
    }

    pub(crate) fn is_missing(&self, name: &str) -> bool {
        self.by_name.get(name).is_some_and(|slot| slot.running_on.is_none())
    }

    fn names(&self, holds: impl Fn(&Slot) -> bool) -> Vec<String> {
        self.by_name.iter().filter(|(_, slot)| holds(slot)).map(|(name, _)| name.clone()).collect()
    }
}
