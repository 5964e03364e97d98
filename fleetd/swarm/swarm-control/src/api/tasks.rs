//! The handlers of `/tasks`.

use swarm_api::{Task, TaskState};
use swarm_core::admit::find;
use swarm_core::homes::{Homes, render_task};
use swarm_core::{State, TaskRecord, render};

use super::filters::Filters;
use super::{Call, Response, ok};
use crate::{Control, Result};

const FILTERS: [&str; 8] =
    ["id", "name", "label", "service", "node", "desired-state", "runtime", "_up-to-date"];

pub(super) async fn list(control: &Control, call: &Call) -> Result<Response> {
    let filters = call.filters(&FILTERS)?;
    ok(&control.read_with_homes(|state, homes| select(state, homes, filters)).await?)
}

pub(super) async fn inspect(control: &Control, term: &str) -> Result<Response> {
    control.read_with_homes(|state, homes| ok(&render_task(state, homes, find::task(state, term)?))).await
}

fn select(state: &State, homes: &Homes, mut filters: Filters) -> Result<Vec<Task>> {
    filters.restrict("desired-state", |word| word.parse::<TaskState>().is_ok())?;
    filters.resolve("service", |term| Ok(find::service(state, term)?.id.clone()))?;
    filters.resolve("node", |term| Ok(find::node(state, term)?.0.clone()))?;
    Ok(state
        .tasks
        .values()
        .filter(|task| matches(state, &filters, task))
        .map(|task| render_task(state, homes, task))
        .collect())
}

fn matches(state: &State, filters: &Filters, task: &TaskRecord) -> bool {
    let is_up_to_date = |_: &str| {
        state.services.get(&task.service_id).is_some_and(|service| state.is_up_to_date(task, service))
    };
    filters.exact("service", &task.service_id)
        && filters.exact("node", task.bound_machine().unwrap_or_default())
        && filters.exact("desired-state", render::desired_state(state, task).as_str())
        && filters.exact("runtime", "container")
        && filters.any("_up-to-date", is_up_to_date)
        && filters.identity(&task.id, &task.name(), &task.service_labels)
}
