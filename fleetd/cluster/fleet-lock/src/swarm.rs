//! What a restart needs to know of the swarm. A task that moves or restarts is replaced by another, so a restart follows
//! slots, named `SERVICE.SLOT`. A task with a health check counts as running only once it is healthy.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{Availability, TaskState};
use swarm_core::State;

/// The slots of all services but jobs, at one moment.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Slots(BTreeMap<String, Slot>);

#[derive(Debug, Default)]
struct Slot {
    /// The machine of its present task, if that runs.
    running_on: Option<String>,
    /// Its present task has a machine, and does not run yet.
    is_starting: bool,
    /// Machines that may still have a running container of it.
    occupied: BTreeSet<String>,
    /// Machines on which a task of it was stopped for the machine's sake.
    evicted_from: BTreeSet<String>,
}

impl Slots {
    /// Leaves out those that a user has removed, scaled away or drained.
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
        Self(slots)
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

    /// False for one that has stopped and fits no other machine.
    pub(crate) fn is_moving(&self, name: &str, from: &str) -> bool {
        self.0.get(name).is_some_and(|slot| slot.occupied.contains(from) || slot.is_starting)
    }

    pub(crate) fn is_missing(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|slot| slot.running_on.is_none())
    }

    fn names(&self, holds: impl Fn(&Slot) -> bool) -> Vec<String> {
        self.0.iter().filter(|(_, slot)| holds(slot)).map(|(name, _)| name.clone()).collect()
    }
}
