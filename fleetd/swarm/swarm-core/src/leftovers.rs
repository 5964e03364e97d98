//! Finds leftover tasks: tasks that are being removed but may still run, and so may still write to the volumes of their
//! successors.
//!
//! Leftovers are the tasks of a removed service whose name is in use again, and the replicas that a service dropped in
//! a scale-down before it was scaled up again. A slot's own earlier tasks do not count as leftovers.

use std::collections::BTreeMap;

use swarm_api::TaskState;

use crate::{Mode, ServiceRecord, State, TaskRecord};

/// The leftover tasks, by lower-case service name.
pub(crate) struct Leftovers<'a> {
    by_name: BTreeMap<String, Vec<&'a TaskRecord>>,
}

impl<'a> Leftovers<'a> {
    pub(crate) fn of(state: &'a State) -> Self {
        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        for task in state.tasks.values().map(Box::as_ref) {
            let is_removed =
                task.desired == TaskState::Remove || !state.services.contains_key(&task.service_id);
            if is_removed && state.occupies_machine(task) {
                by_name.entry(task.service_name.to_ascii_lowercase()).or_default().push(task);
            }
        }
        Self { by_name }
    }

    /// Returns a leftover task that a task of this service must wait for. Replicas removed by scaling down block only
    /// new slots.
    pub(crate) fn ahead_of(&self, service: &ServiceRecord, is_new_slot: bool) -> Option<&'a TaskRecord> {
        let own_count = is_new_slot && matches!(service.mode(), Mode::Replicated(_));
        let tasks = self.by_name.get(&service.spec.name.to_ascii_lowercase())?;
        tasks.iter().copied().find(|task| own_count || task.service_id != service.id)
    }
}
