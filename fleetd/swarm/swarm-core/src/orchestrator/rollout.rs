//! Performs rolling updates and rollbacks. All of their progress is stored in [`Progress`] and in the [`Trial`]s of
//! tasks.

use swarm_api::{FailureAction, SECOND, TaskState, UpdateConfig, UpdateOrder, UpdateState, UpdateStatus};

use super::Pass;
use super::draft::{Slots, Task, create, current, desire};
use super::scale::accepts_tasks;
use crate::placement::Constraint;
use crate::{Change, Progress, ServiceRecord, Slot, State, TaskRecord, Trial, admit, defaults, render};

/// Records whether a slot's new task has started or failed. In a start-first update, also stops the old task once the
/// new task runs.
pub(super) fn observe(pass: &Pass<'_>, service: &ServiceRecord, tasks: &mut [Task<'_>]) {
    let state = pass.state;
    for task in tasks.iter_mut().filter(|task| task.is_live() && !pass.mismatches.is_misplaced(task)) {
        let Some(trial) = task.trial.filter(|trial| !trial.failed) else { continue };
        let reached = state.status(task).state;
        let settled_at = trial.settled_at.or((reached >= TaskState::Running).then_some(pass.now));
        // A task that was shut down has stopped together with its node, which does not count as a failure.
        let failed = reached.is_terminal()
            && reached != TaskState::Shutdown
            && settled_at.is_some_and(|time| pass.now <= time + config(service).monitor);
        if trial != (Trial { settled_at, failed }) {
            task.to_mut().trial = Some(Trial { settled_at, failed });
        }
    }
    let mut live = tasks.iter_mut().filter(|task| task.is_live());
    let (Some(old), Some(new)) = (live.next(), live.next_back()) else { return };
    if state.is_up_to_date(old, service) && !state.is_up_to_date(new, service) {
        // This is a rollback, so keep the old task, which never stopped serving.
        desire(new, TaskState::Shutdown);
    } else if state.status(new).state == TaskState::Running {
        desire(old, TaskState::Shutdown);
    }
}

pub(super) fn advance(pass: &mut Pass<'_>, service: &ServiceRecord, slots: &mut Slots<'_>) {
    let outdated = outdated_slots(pass.state, service, slots);
    let stored =
        pass.state.progress.get(&service.id).filter(|progress| progress.generation == service.generation);
    let mut progress = match stored {
        Some(progress) if is_active(&progress.status) => progress.clone(),
        Some(progress) if progress.status.completed_at.is_none() || outdated.is_empty() => return,
        None if outdated.is_empty() && service.rollback.is_none() => return,
        _ => Progress {
            generation: service.generation,
            status: render::initial_status(service, pass.date),
            slots: outdated.len(),
        },
    };
    let config = config(service);
    if let Some(task) = failure_over_limit(service, slots, &config, &progress) {
        give_up(pass, service, &config, task, &mut progress.status);
    } else if !outdated.is_empty() {
        let limit = if config.parallelism == 0 { usize::MAX } else { config.parallelism as usize };
        let room = limit.saturating_sub(unfinished_trials(pass, service, slots, config.delay));
        for slot in outdated.into_iter().take(room) {
            replace(pass, service, config.order, slot.clone(), slots.entry(slot).or_default());
        }
    } else if unfinished_trials(pass, service, slots, config.monitor) == 0 {
        let (state, message) = match service.rollback {
            Some(_) => (UpdateState::RollbackCompleted, "rollback completed"),
            None => (UpdateState::Completed, "update completed"),
        };
        progress.status = UpdateStatus {
            state,
            message: message.to_owned(),
            completed_at: Some(pass.date),
            ..progress.status
        };
    }
    if stored != Some(&progress) {
        pass.write(Change::Progress(service.id.clone(), Some(progress)));
    }
}

pub(super) fn is_active(status: &UpdateStatus) -> bool {
    matches!(status.state, UpdateState::Updating | UpdateState::RollbackStarted)
}

fn config(service: &ServiceRecord) -> UpdateConfig {
    let given =
        if service.rollback.is_some() { &service.spec.rollback_config } else { &service.spec.update_config };
    let mut config = defaults::update_config(given.as_ref());
    // As in Docker, a task is monitored at least until the next one begins.
    if config.delay >= config.monitor {
        config.monitor = config.delay.saturating_add(SECOND);
    }
    config
}

/// Returns the outdated slots. Slots that are not running come first, since replacing them costs no capacity.
fn outdated_slots(state: &State, service: &ServiceRecord, slots: &Slots<'_>) -> Vec<Slot> {
    let constraints = Constraint::all_of(&service.spec.task_template);
    let is_replaceable = |task: &&TaskRecord| match &task.slot {
        Slot::Number(_) => true,
        Slot::Machine(machine) => accepts_tasks(state, service, machine, &constraints),
    };
    let tasks = slots.values().filter_map(|tasks| current(tasks));
    let mut outdated: Vec<_> =
        tasks.filter(|task| !state.is_up_to_date(task, service)).filter(is_replaceable).collect();
    outdated.sort_by_key(|task| state.status(task).state == TaskState::Running);
    outdated.into_iter().map(|task| task.slot.clone()).collect()
}

/// Counts the new tasks that are still being monitored. A task is monitored while it starts, and for `period` after it
/// is first seen to be running or to have ended.
fn unfinished_trials(
    pass: &mut Pass<'_>,
    service: &ServiceRecord,
    slots: &Slots<'_>,
    period: swarm_api::Nanos,
) -> usize {
    let is_unfinished = |task: &&Task<'_>| match task.trial.map(|trial| trial.settled_at) {
        None => false,
        // Starting tasks of an earlier generation count too, so that scaling during an update does not raise the
        // update's parallelism.
        Some(None) => task.is_live() && pass.state.is_up_to_date(task, service),
        Some(Some(time)) => task.generation == service.generation && !pass.has_reached(time + period),
    };
    slots.values().flatten().filter(is_unfinished).count()
}

/// Returns the id of a failed task, if more tasks have failed than the update tolerates.
fn failure_over_limit<'t>(
    service: &ServiceRecord,
    slots: &'t Slots<'_>,
    config: &UpdateConfig,
    progress: &Progress,
) -> Option<&'t str> {
    let has_failed = |task: &&Task<'_>| {
        task.generation == service.generation && task.trial.is_some_and(|trial| trial.failed)
    };
    let failed: Vec<_> = slots.values().flatten().filter(has_failed).collect();
    let ratio = failed.len() as f64 / progress.slots.max(1) as f64;
    let is_over = config.failure_action != FailureAction::Continue && ratio > config.max_failure_ratio.0;
    if !is_over {
        return None;
    }
    failed.last().map(|task| task.id.as_str())
}

fn give_up(
    pass: &mut Pass<'_>,
    service: &ServiceRecord,
    config: &UpdateConfig,
    task: &str,
    status: &mut UpdateStatus,
) {
    let mut cause = format!("due to failure or early termination of task {task}");
    if config.failure_action == FailureAction::Rollback && service.rollback.is_none() {
        match admit::services::roll_back(
            pass.state,
            service,
            format!("update rolled back {cause}"),
            pass.date,
        ) {
            Ok(restored) => {
                let restored =
                    ServiceRecord { previous_spec: None, previous_registry_auth: String::new(), ..restored };
                pass.rollback = Some(restored);
                return;
            }
            Err(error) => cause = format!("{cause}; rollback is not possible: {error}"),
        }
    }
    status.state = if service.rollback.is_some() { UpdateState::RollbackPaused } else { UpdateState::Paused };
    status.message = format!("update paused {cause}");
}

fn replace(
    pass: &mut Pass<'_>,
    service: &ServiceRecord,
    order: UpdateOrder,
    slot: Slot,
    tasks: &mut Vec<Task<'_>>,
) {
    for task in tasks.iter_mut() {
        if order == UpdateOrder::StopFirst || pass.state.status(task).state != TaskState::Running {
            desire(task, TaskState::Shutdown);
        }
    }
    create(pass, service, slot, tasks).trial = Some(Trial::default());
}
