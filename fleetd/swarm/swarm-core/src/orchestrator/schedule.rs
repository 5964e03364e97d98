//! Assigns a machine and addresses to each pending task, or records why that is not possible.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{Nanos, SECOND, TaskState, TaskStatus};

use super::draft::{Draft, Slots, Task, desire, status};
use super::mesh::Mesh;
use super::{Pass, affinity};
use crate::placement::{
    Candidate, Candidates, Obstacle, Placed, Request, Reservations, Search, candidates, summary,
};
use crate::volumes::{self, Choice, Pin, Policy, Site};
use crate::{TaskRecord, assignment, homes};

/// The number of recent task failures after which a machine is ranked last. Failures are counted separately for each
/// spec. The default task history keeps four ended tasks per slot, which is enough to reach this number.
const FAILURES: usize = 3;
const FAILURE_WINDOW: Nanos = 300 * SECOND;

pub(super) fn assign(pass: &mut Pass<'_>, draft: &mut Draft<'_>, mesh: &mut Mesh<'_>, units: &Reservations) {
    if !draft.tasks().any(is_pending) {
        return;
    }
    let mut candidates = candidates(pass.state, draft.tasks(), units);
    let mut waiting = BTreeSet::new();
    // Tasks whose data exists come first, since they have no other choice. Tasks with new volumes are placed one by one,
    // because each decides where the next must run.
    for may_choose in [false, true] {
        for (service, slots) in &mut draft.services {
            let avoid = if may_choose { avoided_machines(pass, service, slots) } else { BTreeSet::new() };
            for tasks in slots.values_mut() {
                let Some(index) = tasks.iter().rposition(|task| is_pending(task)) else { continue };
                let (earlier, rest) = tasks.split_at_mut(index);
                let task = &mut rest[0];
                if waiting.contains(&task.id) {
                    continue;
                }
                let Some(site) = affinity::site(pass, task) else { continue };
                let outcome = match site {
                    Site::Nowhere(reason) => Err(reason),
                    Site::On(pin) => return_to_data(pass, &mut candidates, mesh, units, &pin, earlier, task),
                    Site::Anywhere(choice) if may_choose => {
                        let request = Request { avoid: avoid.clone(), ..Request::of(pass.state, task) };
                        choose(&mut candidates, &request, &choice)
                            .and_then(|placed| assign_one(pass, placed, mesh, task))
                    }
                    Site::Anywhere(_) => Ok(()),
                };
                if let Err(reason) = outcome {
                    set_reason(task, &reason);
                    waiting.insert(task.id.clone());
                }
            }
        }
    }
    for (service, slots) in &mut draft.services {
        let avoid = avoided_machines(pass, service, slots);
        // Tasks of one generation are alike, unless each is bound to a machine.
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for task in
            slots.values_mut().flatten().filter(|task| is_pending(task) && !waiting.contains(&task.id))
        {
            groups.entry((task.generation, task.bound_machine().map(str::to_owned))).or_default().push(task);
        }
        for ((_, bound), tasks) in groups {
            let request = Request { avoid: avoid.clone(), ..Request::of(pass.state, tasks[0]) };
            let search = match bound {
                Some(machine) => Search::new(&request, candidates.get_mut(machine.as_str())),
                None => Search::new(&request, candidates.values_mut()),
            };
            assign_group(pass, search, mesh, tasks);
        }
    }
}

fn is_pending(task: &TaskRecord) -> bool {
    task.is_live() && task.status.state == TaskState::Pending
}

/// Chooses the machine of a task whose volumes may be created. A machine that has them already is best, unless it runs
/// a replica of the service. Next best is a machine on which the volumes' other users may run.
fn choose<'a>(
    candidates: &mut Candidates<'a>,
    request: &Request,
    choice: &Choice,
) -> Result<Placed<'a>, String> {
    let is_open = |candidate: &Candidate<'_>| !choice.closed.contains(candidate.node.machine);
    let wishes: [&dyn Fn(&Candidate<'_>) -> bool; 2] =
        [&|it| choice.preferred.contains(it.node.machine) && it.copies(&request.group) == 0, &|it| {
            choice.constraints.iter().all(|constraint| constraint.holds(&it.node))
        }];
    for wish in wishes {
        let suitable = candidates.values_mut().filter(|it| is_open(it) && wish(it));
        if let Ok(placed) = Search::new(request, suitable).place() {
            return Ok(placed);
        }
    }
    Search::new(request, candidates.values_mut().filter(|it| is_open(it))).place().map_err(summary)
}

/// Assigns a task to the node that has its data, or returns why the task must wait for that node. A task that may run
/// on any node is left pending.
fn return_to_data(
    pass: &mut Pass<'_>,
    candidates: &mut Candidates<'_>,
    mesh: &mut Mesh<'_>,
    units: &Reservations,
    pin: &Pin,
    earlier: &mut [Task<'_>],
    task: &mut Task<'_>,
) -> Result<(), String> {
    let state = pass.state;
    let machine = pin.machine.as_str();
    let waits = |condition: &str| Err(pin.reason(condition));
    if let Some(hindrance) = &pin.hindrance {
        return waits(hindrance);
    }
    // A global task has no other machine, so the ordinary placement gives Docker's message.
    if task.bound_machine().is_some() {
        return Ok(());
    }
    let Some(candidate) = candidates.get_mut(machine) else {
        // Only a bind mount gets here. A new node with the same host name may not have its data yet.
        return waits(
            "was removed; once the data is on a NODE, update the service with \
             --constraint-add node.hostname==NODE --label-add rmachine.volumes=ignore",
        );
    };
    let is_there =
        |task: &TaskRecord| task.machine.as_deref() == Some(machine) && state.occupies_machine(task);
    // The task may have been cleared to start while the node was down.
    if task.desired == TaskState::Running && earlier.iter().any(|task| !task.is_live() && is_there(task)) {
        return waits("is stopping the previous task");
    }
    if pin.is_still_in_use(state) {
        return waits("is stopping the task of a removed service");
    }
    let request = Request::of(state, task);
    let Some(obstacle) = candidate.obstacle(&request) else {
        let placed = Placed { machine, generic_resources: candidate.reserve(&request) };
        return assign_one(pass, placed, mesh, task);
    };
    if let Some(previous) = earlier.iter_mut().find(|task| is_there(task)) {
        // A start-first update stops first where the node has room for only one of the two.
        if previous.is_live() && fits_instead(pass, units, &request, previous) {
            desire(previous, TaskState::Shutdown);
        }
    } else if homes::policy(state, task) == Policy::Return {
        let is_ruled_out_by_spec = match obstacle {
            Obstacle::MaxReplicas(_) | Obstacle::HostPort(..) => candidate.copies(&task.service_id) > 0,
            Obstacle::Platform(_) => true,
            _ => false,
        };
        if is_ruled_out_by_spec {
            return Ok(());
        }
    }
    waits(&obstacle.to_string())
}

fn fits_instead(pass: &Pass<'_>, units: &Reservations, request: &Request, previous: &TaskRecord) -> bool {
    let others =
        pass.state.tasks.values().filter(|it| it.machine == previous.machine && it.id != previous.id);
    let candidates = candidates(pass.state, others.map(Box::as_ref), units);
    let node = previous.machine.as_deref().and_then(|machine| candidates.get(machine));
    node.is_some_and(|node| node.obstacle(request).is_none())
}

/// Assigns a group of similar tasks. Once one task cannot be placed, the rest stay pending for the same reason.
fn assign_group(
    pass: &mut Pass<'_>,
    mut search: Search<'_, '_>,
    mesh: &mut Mesh<'_>,
    tasks: Vec<&mut Task<'_>>,
) {
    let mut outcome = Ok(());
    for task in tasks {
        outcome = outcome.and_then(|()| assign_one(pass, search.place().map_err(summary)?, mesh, task));
        if let Err(reason) = &outcome {
            set_reason(task, reason);
        }
    }
}

fn set_reason(task: &mut Task<'_>, reason: &str) {
    if task.status.err != reason {
        reason.clone_into(&mut task.to_mut().status.err);
    }
}

fn assign_one(
    pass: &mut Pass<'_>,
    placed: Placed<'_>,
    mesh: &mut Mesh<'_>,
    task: &mut Task<'_>,
) -> Result<(), String> {
    let addresses = mesh.allocate(task, placed.machine)?;
    let task = task.to_mut();
    task.machine = Some(placed.machine.to_owned());
    volumes::replicated::add_labels(&pass.volumes, task);
    task.hostname = match assignment::container(pass.state, task) {
        Ok(container) => container.hostname,
        Err(err) => {
            task.machine = None;
            task.status = TaskStatus { err, ..status(pass.date, TaskState::Rejected, "preparing") };
            return Ok(());
        }
    };
    task.addresses = addresses;
    task.generic_resources = placed.generic_resources;
    task.status = status(pass.date, TaskState::Assigned, "scheduler assigned task to node");
    volumes::claim(pass.state, &mut pass.volumes, task, pass.new_id, pass.date);
    Ok(())
}

fn avoided_machines(pass: &Pass<'_>, service: &str, slots: &Slots<'_>) -> BTreeSet<String> {
    let mut machines = failing_machines(pass, service, slots);
    machines.extend(pass.mismatches.doubtful_machines(service).into_iter().cloned());
    machines
}

fn failing_machines(pass: &Pass<'_>, service: &str, slots: &Slots<'_>) -> BTreeSet<String> {
    let fingerprint = pass.state.services.get(service).map(|service| &service.fingerprint);
    let failed = slots.values().flatten().filter(|task| {
        !task.is_live()
            && Some(&task.fingerprint) == fingerprint
            && task.not_before.0.abs_diff(pass.now.0) < FAILURE_WINDOW.unsigned_abs()
            && matches!(pass.state.status(task).state, TaskState::Failed | TaskState::Rejected)
    });
    let mut counts = BTreeMap::<_, usize>::new();
    failed
        .filter_map(|task| task.machine.clone())
        .for_each(|machine| *counts.entry(machine).or_default() += 1);
    counts.into_iter().filter(|(_, count)| *count >= FAILURES).map(|(machine, _)| machine).collect()
}
