//! Finds leftover tasks: tasks that are being removed but may still run, and so may still write to the volumes of their
//! successors.
//!
//! Leftovers arise in two ways: a service is removed and its name is reused, or a service is scaled down and then up
//! again. A slot's own earlier tasks do not count as leftovers.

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

    /// Returns a leftover task that must stop before a task of this service starts. A leftover from a scale-down delays
    /// only tasks in new slots.
    pub(crate) fn ahead_of(&self, service: &ServiceRecord, is_new_slot: bool) -> Option<&'a TaskRecord> {
        let own_count = is_new_slot && matches!(service.mode(), Mode::Replicated(_));
        let tasks = self.by_name.get(&service.spec.name.to_ascii_lowercase())?;
        tasks.iter().copied().find(|task| own_count || task.service_id != service.id)
    }
}
