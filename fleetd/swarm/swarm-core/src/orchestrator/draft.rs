//! The tasks that a pass edits. Each is borrowed from the state until it is changed, and only changed tasks are
//! written.

use std::borrow::Cow;
use std::collections::BTreeMap;

use swarm_api::{NetworkAttachmentConfig, PublishMode, TaskSpec, TaskState, TaskStatus, Timestamp};

use super::Pass;
use crate::volumes::{self, Records};
use crate::{Change, ServiceRecord, Slot, State, TaskRecord, assignment, networks_of, ports_of};

pub(super) type Task<'a> = Cow<'a, TaskRecord>;
/// The tasks of one service, oldest first in each slot.
pub(super) type Slots<'a> = BTreeMap<Slot, Vec<Task<'a>>>;

pub(super) struct Draft<'a> {
    /// The slots of each service, including removed services that still have tasks.
    pub(super) services: BTreeMap<&'a str, Slots<'a>>,
    pub(super) deleted: Vec<&'a TaskRecord>,
}

impl<'a> Draft<'a> {
    pub(super) fn of(state: &'a State) -> Self {
        let mut services: BTreeMap<_, _> =
            state.services.keys().map(|id| (id.as_str(), Slots::new())).collect();
        for task in state.tasks.values() {
            let slots = services.entry(&task.service_id).or_default();
            slots.entry(task.slot.clone()).or_insert_with(|| Vec::with_capacity(1)).push(Cow::Borrowed(task));
        }
        services
            .values_mut()
            .flat_map(Slots::values_mut)
            .for_each(|tasks| tasks.sort_by_key(|task| task.created_at));
        Self { services, deleted: Vec::new() }
    }

    pub(super) fn tasks(&self) -> impl Iterator<Item = &TaskRecord> {
        self.services.values().flat_map(Slots::values).flatten().map(|task| &**task)
    }

    /// Adds the changed tasks to the plan. Stopping a task and creating its replacement are one step, so the store
    /// never has one of these two changes without the other.
    pub(super) fn write(self, pass: &mut Pass<'_>) {
        let state = pass.state;
        for tasks in self.services.into_values().flat_map(Slots::into_values) {
            let mut step = Vec::new();
            for task in tasks {
                let Cow::Owned(task) = task else { continue };
                // A history can be longer than a transaction.
                if state.tasks.get(&task.id).is_some_and(|stored| !stored.is_live()) {
                    pass.plan.steps.push(changes(state, &pass.volumes, task));
                } else {
                    step.extend(changes(state, &pass.volumes, task));
                }
            }
            pass.plan.steps.extend((!step.is_empty()).then_some(step));
        }
        for task in self.deleted {
            let mut step = vec![Change::Task(task.id.clone(), None)];
            if let Some(machine) = &task.machine {
                let key = (machine.clone(), task.id.clone());
                step.extend([Change::Assignment(key.clone(), None), Change::Report(key, None)]);
            }
            pass.plan.steps.push(step);
        }
    }
}

fn changes(state: &State, volumes: &Records<'_>, task: TaskRecord) -> Vec<Change> {
    let order = |task: &TaskRecord| (task.machine.is_some(), task.desired.min(TaskState::Shutdown));
    let has_changed = state.tasks.get(&task.id).is_none_or(|stored| order(stored) != order(&task));
    let machine_to_notify = if has_changed { task.machine.clone() } else { None };
    let assignment = machine_to_notify.map(|machine| {
        let mut assignment = assignment::of(state, &task);
        volumes::mount_anonymous(state, volumes, &task, &mut assignment.container);
        Change::Assignment((machine, task.id.clone()), Some(Box::new(assignment)))
    });
    assignment.into_iter().chain([Change::Task(task.id.clone(), Some(Box::new(task)))]).collect()
}

/// Moves the desired state forward, never back.
pub(super) fn desire(task: &mut Task<'_>, state: TaskState) {
    if task.desired < state {
        task.to_mut().desired = state;
    }
}

/// Returns a slot's current task: the newest live task, or else the last task that ended. Returns `None` for a removed
/// slot.
pub(super) fn current<'t>(tasks: &'t [Task<'_>]) -> Option<&'t TaskRecord> {
    let task = tasks.iter().rfind(|task| task.is_live()).or(tasks.last())?;
    (task.desired != TaskState::Remove).then_some(task)
}

/// Adds a task with the service's current spec. The task waits in `Ready` until its slot is free.
pub(super) fn create<'t>(
    pass: &mut Pass<'_>,
    service: &ServiceRecord,
    slot: Slot,
    tasks: &'t mut Vec<Task<'_>>,
) -> &'t mut TaskRecord {
    let (host_ports, ingress_ports): (Vec<_>, Vec<_>) =
        ports_of(&service.spec).iter().cloned().partition(|port| port.publish_mode == PublishMode::Host);
    let ingress = if ingress_ports.is_empty() { None } else { pass.state.ingress() };
    let ingress =
        ingress.map(|network| NetworkAttachmentConfig { target: network.id.clone(), ..Default::default() });
    let index = tasks.len();
    tasks.push(Cow::Owned(TaskRecord {
        id: (pass.new_id)(),
        created_at: tasks.last().map_or(pass.date, |last| pass.date.max(last.created_at + 1)),
        service_id: service.id.clone(),
        service_name: service.spec.name.clone(),
        service_labels: volumes::user_labels(&service.spec),
        slot,
        generation: service.generation,
        fingerprint: service.fingerprint.clone(),
        spec: Box::new(TaskSpec { runtime: String::new(), ..service.spec.task_template.clone() }),
        networks: ingress.into_iter().chain(networks_of(&service.spec).iter().cloned()).collect(),
        host_ports,
        desired: TaskState::Ready,
        not_before: pass.now,
        status: status(pass.date, TaskState::Pending, "pending task scheduling"),
        ..TaskRecord::default()
    }));
    tasks[index].to_mut()
}

pub(super) fn status(timestamp: Timestamp, state: TaskState, message: &str) -> TaskStatus {
    TaskStatus { timestamp, state, message: message.to_owned(), ..TaskStatus::default() }
}
