//! Moves running replicas off drained nodes, in the order and with the parallelism of their service's updates.
//!
//! A slot counts against the parallelism while its task is starting, so the progress of a drain need not be stored.
//! Some replicas do not move, but wait for their node to return. These are stopped last, because the moving replicas
//! may need them in order to become healthy.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{Availability, Nanos, SECOND, TaskState, Timestamp, UpdateOrder};

use super::draft::{Draft, Slots, Task, current};
use super::{Pass, affinity, restart};
use crate::volumes::replicated;
use crate::{Mode, ServiceRecord, State, TaskRecord, Trial, defaults};

/// How long a service's drain may go without progress. After this time, all remaining replicas are moved together, so
/// that every drain ends.
const STALL_TIMEOUT: Nanos = 300 * SECOND;

/// The drains in progress, by service id. They are not stored, so a new leader restarts the timeout.
#[derive(Debug, Default)]
pub(super) struct Drains {
    moves: BTreeMap<String, Move>,
}

/// A service whose replicas are leaving drained nodes, or still starting elsewhere.
#[derive(Debug, Default)]
struct Move {
    from: BTreeSet<String>,
    remaining: usize,
    /// When `remaining` last changed.
    since: Timestamp,
}

/// Whether a drain moves this task gradually. All other tasks are stopped at once.
pub(super) fn is_gradual(state: &State, service: &ServiceRecord, task: &TaskRecord) -> bool {
    matches!(service.mode(), Mode::Replicated(_))
        && state.status(task).state == TaskState::Running
        && !restart::runs_once(task)
}

impl Drains {
    pub(super) fn advance(&mut self, pass: &mut Pass<'_>, draft: &mut Draft<'_>) {
        let state = pass.state;
        let mut known = std::mem::take(&mut self.moves);
        if state.nodes.keys().all(|machine| state.availability(machine) != Availability::Drain) {
            return;
        }
        for (id, slots) in &mut draft.services {
            let Some(service) = state.services.get(*id) else { continue };
            if let Some(unfinished) = move_replicas(pass, service, slots, known.remove(*id)) {
                self.moves.insert(service.id.clone(), unfinished);
            }
        }
        for (id, slots) in &mut draft.services {
            let Some(service) = state.services.get(*id) else { continue };
            for tasks in slots.values_mut() {
                let Some((index, machine)) = drained_task(state, tasks) else { continue };
                let runs_on = replicated::awaits_handover(state, &pass.volumes, &tasks[index]);
                if !runs_on && !self.moves.values().any(|it| it.from.contains(machine)) {
                    restart::evict(pass, service, tasks, index);
                }
            }
        }
    }
}

/// Searches a slot for a task that still runs on a drained node. Returns the task's index and machine.
fn drained_task<'t>(state: &State, tasks: &'t [Task<'_>]) -> Option<(usize, &'t str)> {
    tasks.iter().enumerate().filter(|(_, task)| task.is_live()).find_map(|(index, task)| {
        let machine = task.machine.as_deref()?;
        let is_drained = state.availability(machine) == Availability::Drain;
        (is_drained && state.status(task).state == TaskState::Running).then_some((index, machine))
    })
}

/// Advances the drain of one service. Returns its state, or `None` once it has finished.
fn move_replicas(
    pass: &mut Pass<'_>,
    service: &ServiceRecord,
    slots: &mut Slots<'_>,
    known: Option<Move>,
) -> Option<Move> {
    let state = pass.state;
    let is_starting = |task: &&TaskRecord| {
        task.is_live() && state.status(task).state != TaskState::Running && !fits_nowhere(task)
    };
    let config = defaults::update_config(service.spec.update_config.as_ref());
    // A start-first move does not reduce the service's capacity, so a replica that is down elsewhere does not delay the
    // move.
    let counted = slots
        .values()
        .filter(|tasks| config.order == UpdateOrder::StopFirst || drained_task(state, tasks).is_some());
    let mut starting = counted.filter_map(|tasks| current(tasks)).filter(is_starting).count();
    let mut progress = known.unwrap_or_default();
    let mut leaving = Vec::new();
    for tasks in slots.values_mut() {
        let Some((index, machine)) = drained_task(state, tasks) else { continue };
        if !affinity::must_stay(pass, &tasks[index]) {
            progress.from.insert(machine.to_owned());
            leaving.push((tasks, index));
        }
    }
    if progress.from.is_empty() || leaving.is_empty() && starting == 0 {
        return None;
    }
    if progress.remaining != leaving.len() {
        progress.remaining = leaving.len();
        progress.since = pass.now;
    }
    let is_overdue = pass.has_reached(progress.since + STALL_TIMEOUT);
    for (tasks, index) in leaving {
        let successor = tasks[index + 1..].iter().rfind(|task| task.is_live());
        let has_room = config.parallelism == 0 || (starting as u64) < config.parallelism;
        if is_overdue || successor.is_some_and(|task| fits_nowhere(task)) {
            restart::evict(pass, service, tasks, index);
        } else if successor.is_none() && has_room {
            starting += 1;
            replace(pass, service, config.order, tasks, index);
        }
    }
    (!is_overdue).then_some(progress)
}

fn fits_nowhere(task: &TaskRecord) -> bool {
    task.status.state == TaskState::Pending && !task.status.err.is_empty()
}

/// Replaces a task on a drained node. With `start-first`, the old task stops once the new one runs, as in an update.
fn replace(
    pass: &mut Pass<'_>,
    service: &ServiceRecord,
    order: UpdateOrder,
    tasks: &mut Vec<Task<'_>>,
    index: usize,
) {
    let state = pass.state;
    // If the last replacement has already ended, starting another beside the old task would bypass the restart policy.
    let has_used_up_attempts = tasks[index + 1..].last().is_some_and(|task| {
        task.fingerprint == service.fingerprint
            && matches!(
                state.status(task).state,
                TaskState::Failed | TaskState::Rejected | TaskState::Complete
            )
    });
    if order == UpdateOrder::StartFirst && !has_used_up_attempts {
        restart::hand_over(pass, service, tasks, index);
    } else {
        restart::evict(pass, service, tasks, index);
    }
    // An update that is under way counts this slot as one of its own.
    if !state.is_up_to_date(&tasks[index], service)
        && let Some(successor) = tasks.last_mut()
    {
        successor.to_mut().trial = Some(Trial::default());
    }
}
