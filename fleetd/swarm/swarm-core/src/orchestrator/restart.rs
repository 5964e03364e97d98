//! Replaces tasks that ended or lost their machine, and starts replacements once their slot is free.

use swarm_api::agent::FINISHED_UNWATCHED;
use swarm_api::{Availability, Nanos, RestartCondition, SECOND, TaskState, Timestamp};

use super::draft::{Task, create, desire};
use super::{Pass, drain};
use crate::placement::Constraint;
use crate::{ServiceRecord, Slot, State, TaskRecord, Trial, defaults, platforms};

/// The minimum time before a task is replaced. Without this minimum, tasks that fail at once and have no restart delay
/// would flood the store.
const SHORTEST_LIFE: Nanos = SECOND / 10;

pub(super) fn replace_ended(
    pass: &mut Pass<'_>,
    service: &ServiceRecord,
    constraints: &[Constraint],
    tasks: &mut Vec<Task<'_>>,
) {
    for index in 0..tasks.len() {
        let task = &tasks[index];
        let state = pass.state.status(task).state;
        if !task.is_live() || state == TaskState::Complete && service.mode().is_job() {
            continue;
        }
        // During a start-first update the older task has its successor already.
        let is_newest = !tasks[index + 1..].iter().any(|task| task.is_live());
        // A node that is being stopped shuts its tasks down without a request from the orchestrator.
        let went_with_node = state == TaskState::Shutdown;
        let is_global = matches!(task.slot, Slot::Machine(_));
        if is_global && pass.mismatches.contains(task) {
            desire(&mut tasks[index], TaskState::Shutdown);
        } else if pass.mismatches.is_misplaced(task) {
            // The task never ran, so no restart policy applies.
            desire(&mut tasks[index], TaskState::Shutdown);
            if is_newest {
                hand_over(pass, service, tasks, index);
            }
        } else if state.is_terminal() && !went_with_node {
            // If a task is rejected during its restart delay, it is not replaced until that delay has passed.
            let rest_of_life = (SHORTEST_LIFE - defaults::restart_delay(&task.spec)).max(0);
            if pass.has_reached(task.not_before + rest_of_life) {
                desire(&mut tasks[index], TaskState::Shutdown);
                if is_newest {
                    restart(pass, service, tasks, index);
                }
            }
        } else if went_with_node || must_leave(pass.state, service, task, constraints) {
            evict(pass, service, tasks, index);
        }
    }
}

/// Returns whether a task must leave its machine. Violating the service's new constraints is not enough to evict a
/// replica, because the rolling update replaces that replica.
fn must_leave(state: &State, service: &ServiceRecord, task: &TaskRecord, constraints: &[Constraint]) -> bool {
    let Some(machine) = task.bound_machine() else { return false };
    let is_global = matches!(task.slot, Slot::Machine(_));
    let breaks =
        |constraints: &[Constraint]| !constraints.is_empty() && !state.satisfies(machine, constraints);
    state.is_down(machine)
        || state.availability(machine) == Availability::Drain && !drain::is_gradual(state, service, task)
        || is_global && !platforms::allows(state, &service.spec.task_template, machine)
        || breaks(constraints) && (is_global || breaks(&Constraint::all_of(&task.spec)))
}

fn restart(pass: &mut Pass<'_>, service: &ServiceRecord, tasks: &mut Vec<Task<'_>>, index: usize) {
    let ended = &tasks[index];
    let policy = ended.spec.restart_policy.clone().unwrap_or_default();
    let status = pass.state.status(ended);
    let applies = match policy.condition {
        RestartCondition::Any => true,
        RestartCondition::OnFailure => {
            status.state != TaskState::Complete || status.message.starts_with(FINISHED_UNWATCHED)
        }
        RestartCondition::None => false,
    };
    let mut restarts = inherited_restarts(ended, service);
    restarts.retain(|time| policy.window.is_none_or(|window| window == 0 || *time + window > pass.now));
    restarts.extend((policy.max_attempts > 0).then_some(pass.now));
    if applies && restarts.len() as u64 <= policy.max_attempts {
        // The delay slows a failing spec down; another spec, such as that of a rollback, need not wait.
        let is_same_spec = ended.fingerprint == service.fingerprint;
        let delay = if is_same_spec { defaults::restart_delay(&ended.spec) } else { 0 };
        let slot = ended.slot.clone();
        // Only the new task keeps the list of restarts. Otherwise every task in a long history would hold a copy.
        tasks[index].to_mut().restarts.clear();
        let task = create(pass, service, slot, tasks);
        task.not_before = pass.now + delay;
        task.restarts = restarts;
        task.trial = (!is_same_spec).then(Trial::default);
    }
}

/// Replaces a task that lost its machine. This is not the task's fault, so there is no delay and no restart attempt is
/// used up.
pub(super) fn evict(pass: &mut Pass<'_>, service: &ServiceRecord, tasks: &mut Vec<Task<'_>>, index: usize) {
    desire(&mut tasks[index], TaskState::Shutdown);
    tasks[index].to_mut().evicted = true;
    let has_successor = tasks[index + 1..].iter().any(|task| task.is_live());
    let is_replaceable = !runs_once(&tasks[index]) && matches!(tasks[index].slot, Slot::Number(_));
    if is_replaceable && !has_successor {
        hand_over(pass, service, tasks, index);
    }
}

pub(super) fn runs_once(task: &TaskRecord) -> bool {
    task.spec.restart_policy.iter().any(|policy| policy.condition == RestartCondition::None)
}

/// Adds a replacement task that inherits its predecessor's update progress and restart history.
pub(super) fn hand_over(
    pass: &mut Pass<'_>,
    service: &ServiceRecord,
    tasks: &mut Vec<Task<'_>>,
    index: usize,
) {
    let ended = &tasks[index];
    let trial = ended.trial.filter(|trial| trial.settled_at.is_none());
    let restarts = inherited_restarts(ended, service);
    let task = create(pass, service, ended.slot.clone(), tasks);
    task.trial = trial;
    task.restarts = restarts;
}

fn inherited_restarts(task: &TaskRecord, service: &ServiceRecord) -> Vec<Timestamp> {
    if task.fingerprint == service.fingerprint { task.restarts.clone() } else { Vec::new() }
}

/// Starts a slot's waiting task when it is due. The wait for a predecessor has no time limit: it ends when the
/// predecessor stops or its machine is down.
pub(super) fn start_when_due(pass: &mut Pass<'_>, service: &ServiceRecord, tasks: &mut [Task<'_>]) {
    let Some(index) = tasks.iter().rposition(|task| task.desired == TaskState::Ready) else { return };
    let is_new_slot = tasks[..index].iter().all(|task| task.desired == TaskState::Remove);
    let is_blocked = tasks.iter().any(|task| !task.is_live() && pass.state.occupies_machine(task))
        || pass.leftovers.ahead_of(service, is_new_slot).is_some();
    if !is_blocked && pass.has_reached(tasks[index].not_before) {
        desire(&mut tasks[index], TaskState::Running);
    }
}
