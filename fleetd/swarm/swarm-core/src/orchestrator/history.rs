//! Releases the addresses of stopped tasks, and deletes the records that are no longer needed, such as old tasks in a
//! slot's history.

use std::borrow::Cow;

use swarm_api::TaskState;

use super::draft::{Draft, Task, status};
use super::{Pass, rollout};
use crate::{Change, State, TaskRecord, defaults, homes, volumes};

pub(super) fn prune<'a>(pass: &mut Pass<'a>, draft: &mut Draft<'a>) {
    let state = pass.state;
    for (service, slots) in &mut draft.services {
        let limit = limit(state, service);
        for tasks in slots.values_mut() {
            tasks.iter_mut().for_each(|task| release(pass, task));
            prune_slot(pass, tasks, limit, &mut draft.deleted);
        }
    }
    for service in state.progress.keys().filter(|service| !state.services.contains_key(*service)) {
        pass.write(Change::Progress(service.clone(), None));
    }
    for (machine, reports) in &state.reports {
        let is_stray =
            |id: &&String| state.tasks.get(*id).is_none_or(|task| task.machine.as_ref() != Some(machine));
        for id in reports.keys().filter(is_stray) {
            pass.write(Change::Report((machine.clone(), id.clone()), None));
        }
    }
}

/// Returns the number of tasks to keep per slot, including the live task.
fn limit(state: &State, service: &str) -> usize {
    let policy =
        state.services.get(service).and_then(|service| service.spec.task_template.restart_policy.as_ref());
    if let Some(policy) = policy.filter(|policy| policy.max_attempts > 0) {
        return (policy.max_attempts as usize).saturating_add(1);
    }
    let configured =
        state.cluster.as_ref().and_then(|cluster| cluster.spec.orchestration.task_history_retention_limit);
    configured.unwrap_or(defaults::HISTORY_LIMIT).try_into().unwrap_or(usize::MAX)
}

fn release(pass: &Pass<'_>, task: &mut Task<'_>) {
    let state = pass.state;
    if !task.addresses.is_empty() && !state.occupies_machine(task) {
        task.to_mut().addresses.clear();
    }
    if task.is_live() || state.status(task).state.is_terminal() {
        return;
    }
    match &task.machine {
        None => task.to_mut().status = status(pass.date, TaskState::Shutdown, "shutdown"),
        Some(machine) if !state.nodes.contains_key(machine) => {
            task.to_mut().status = status(pass.date, TaskState::Orphaned, "node removed");
        }
        Some(_) => {}
    }
}

/// Deletes old tasks from a slot's history. It deletes only tasks that are already stored as ended, oldest first, so
/// the state stays valid if only some of the deletions are applied.
fn prune_slot<'a>(
    pass: &Pass<'_>,
    tasks: &mut Vec<Task<'a>>,
    limit: usize,
    deleted: &mut Vec<&'a TaskRecord>,
) {
    let state = pass.state;
    let mut newer = tasks.len();
    tasks.retain(|task| {
        newer -= 1;
        let Cow::Borrowed(task) = *task else { return true };
        let never_placed = task.status.state == TaskState::Shutdown;
        // Keep the last task of a slot, because it is the evidence that the slot is not to be restarted.
        let is_surplus = newer > 0
            && (newer >= limit || never_placed)
            && !task.is_live()
            && !is_on_trial(state, task)
            && !may_hold_volumes(pass, task)
            && !pass.mismatches.contains(task);
        let goes = (is_surplus || task.desired == TaskState::Remove) && !state.occupies_machine(task);
        deleted.extend(goes.then_some(task));
        !goes
    });
}

/// Returns whether a task may still use its volumes. This includes a task on a node that is down: the task may still be
/// running, so when the node returns, a successor on that node must wait for the task to stop.
fn may_hold_volumes(pass: &Pass<'_>, task: &TaskRecord) -> bool {
    let state = pass.state;
    !state.status(task).state.is_terminal()
        && (homes::has_data(state, task) || !volumes::all_mounted(state, &pass.volumes, task).is_empty())
}

/// Whether an update in progress still depends on this task's result.
fn is_on_trial(state: &State, task: &TaskRecord) -> bool {
    let progress = state.progress.get(&task.service_id);
    task.trial.is_some()
        && progress.is_some_and(|progress| {
            progress.generation == task.generation && rollout::is_active(&progress.status)
        })
}
