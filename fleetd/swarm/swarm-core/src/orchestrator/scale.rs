//! Decides which slots a service has in each of the four service modes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use swarm_api::{Availability, TaskState};

use super::Pass;
use super::draft::{Slots, create, current, desire};
use crate::placement::Constraint;
use crate::volumes::Policy;
use crate::{Mode, ServiceRecord, Slot, State, platforms};

/// The maximum number of new slots per service and pass, so that a huge service does not delay the others.
const BATCH: u64 = 1000;

/// Ends the tasks of a job's earlier iterations, since an update runs the job again from the start.
pub(super) fn end_earlier_iterations(service: &ServiceRecord, slots: &mut Slots<'_>) {
    if service.mode().is_job() {
        let earlier = slots.values_mut().flatten().filter(|task| task.generation != service.generation);
        earlier.for_each(|task| desire(task, TaskState::Remove));
    }
}

pub(super) fn adjust(
    pass: &mut Pass<'_>,
    service: &ServiceRecord,
    constraints: &[Constraint],
    slots: &mut Slots<'_>,
) {
    let filled = slots.values().filter_map(|tasks| current(tasks));
    match service.mode() {
        Mode::Replicated(replicas) => match replicas.checked_sub(filled.count() as u64) {
            Some(missing) => fill(pass, service, slots, 1..u64::MAX, missing),
            None => shrink(pass.state, service, slots, replicas as usize),
        },
        Mode::ReplicatedJob { concurrent, total } => {
            let active =
                filled.filter(|task| task.is_live() && pass.state.status(task).state != TaskState::Complete);
            let limit = if concurrent == 0 { total } else { concurrent };
            let room = limit.saturating_sub(active.count() as u64);
            fill(pass, service, slots, 0..total, room);
        }
        Mode::Global | Mode::GlobalJob => cover_nodes(pass, service, constraints, slots),
    }
}

fn fill(
    pass: &mut Pass<'_>,
    service: &ServiceRecord,
    slots: &mut Slots<'_>,
    numbers: std::ops::Range<u64>,
    count: u64,
) {
    let is_free = |slot: &Slot| slots.get(slot).is_none_or(|tasks| current(tasks).is_none());
    let free: Vec<_> = numbers.map(Slot::Number).filter(is_free).take(count.min(BATCH) as usize).collect();
    for slot in free {
        create(pass, service, slot.clone(), slots.entry(slot).or_default());
    }
}

/// Removes slots until `keep` remain. Slots that are not running are removed first, and then the highest-numbered slots
/// on the machines with the most replicas. A service with data keeps its lowest-numbered slots instead, since they have
/// the oldest data and are filled first.
fn shrink(state: &State, service: &ServiceRecord, slots: &mut Slots<'_>, keep: usize) {
    let mut copies = BTreeMap::<_, usize>::new();
    let mut ranked = Vec::new();
    for task in slots.values().filter_map(|tasks| current(tasks)) {
        let health =
            Reverse((task.is_live(), state.status(task).state == TaskState::Running, task.machine.is_some()));
        let nth = copies.entry((health, &task.machine)).or_default();
        *nth += 1;
        ranked.push((health, *nth, task.slot.clone()));
    }
    if Policy::of(&service.spec).sources(&service.spec.task_template).next().is_none() {
        ranked.sort();
    }
    for (_, _, slot) in ranked.iter().skip(keep) {
        slots.get_mut(slot).into_iter().flatten().for_each(|task| desire(task, TaskState::Remove));
    }
}

fn cover_nodes(
    pass: &mut Pass<'_>,
    service: &ServiceRecord,
    constraints: &[Constraint],
    slots: &mut Slots<'_>,
) {
    let state = pass.state;
    for task in slots.values_mut().flatten() {
        if task.bound_machine().is_some_and(|machine| !state.nodes.contains_key(machine)) {
            desire(task, TaskState::Remove);
        }
    }
    for machine in state.nodes.keys().filter(|machine| accepts_tasks(state, service, machine, constraints)) {
        let slot = Slot::Machine(machine.clone());
        let tasks = slots.entry(slot.clone()).or_default();
        if current(tasks).is_none_or(|task| task.evicted) {
            create(pass, service, slot, tasks);
        }
    }
}

/// Whether a global service gets a new task on a machine.
pub(super) fn accepts_tasks(
    state: &State,
    service: &ServiceRecord,
    machine: &str,
    constraints: &[Constraint],
) -> bool {
    state.can_start_tasks(machine)
        && state.availability(machine) == Availability::Active
        && state.satisfies(machine, constraints)
        && platforms::allows(state, &service.spec.task_template, machine)
}
