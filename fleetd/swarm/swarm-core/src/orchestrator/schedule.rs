//! Gives pending tasks a machine and addresses, or the reason why there is none.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{Nanos, SECOND, TaskState, TaskStatus};

use super::Pass;
use super::draft::{Draft, Slots, Task, status};
use super::mesh::Mesh;
use crate::placement::{Placed, Request, Reservations, Search, candidates, summary};
use crate::{TaskRecord, assignment};

/// A machine comes last for a spec that failed on it this often within the window. The default history holds four.
const FAILURES: usize = 3;
const FAILURE_WINDOW: Nanos = 300 * SECOND;

pub(super) fn assign(pass: &Pass<'_>, draft: &mut Draft<'_>, mesh: &mut Mesh<'_>, units: &Reservations) {
    if !draft.tasks().any(is_pending) {
        return;
    }
    let mut candidates = candidates(pass.state, draft.tasks(), units);
    for (service, slots) in &mut draft.services {
        let mut avoid = failing_machines(pass, service, slots);
        avoid.extend(pass.mismatches.doubtful_machines(service).into_iter().cloned());
        // Tasks of one generation are alike, unless each is bound to a machine.
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for task in slots.values_mut().flatten().filter(|task| is_pending(task)) {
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

/// What stops one task stops the rest of its group.
fn assign_group(pass: &Pass<'_>, mut search: Search<'_, '_>, mesh: &mut Mesh<'_>, tasks: Vec<&mut Task<'_>>) {
    let mut outcome = Ok(());
    for task in tasks {
        outcome = outcome.and_then(|()| assign_one(pass, search.place().map_err(summary)?, mesh, task));
        if let Err(reason) = &outcome
            && task.status.err != *reason
        {
            task.to_mut().status.err.clone_from(reason);
        }
    }
}

fn assign_one(
    pass: &Pass<'_>,
    placed: Placed<'_>,
    mesh: &mut Mesh<'_>,
    task: &mut Task<'_>,
) -> Result<(), String> {
    let addresses = mesh.allocate(task, placed.machine)?;
    let task = task.to_mut();
    task.machine = Some(placed.machine.to_owned());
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
    Ok(())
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
