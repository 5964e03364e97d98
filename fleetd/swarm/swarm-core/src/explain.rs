//! Produces the text of `fleetctl why` for a service, which explains for each machine why tasks do or do not run there.

use std::collections::BTreeMap;

use swarm_api::{Availability, SECOND, TaskState, Timestamp};

use crate::admit::{Result, find};
use crate::leftovers::Leftovers;
use crate::placement::{Candidates, Constraint, Request, Reservations, candidates};
use crate::platforms::Mismatches;
use crate::{Mode, ServiceRecord, State, TaskRecord, defaults, render};

/// The explanation of a service or of one of its tasks.
#[derive(Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The service's name.
    pub name: String,
    /// A summary, then a line for each slot, with details indented.
    pub lines: Vec<String>,
}

/// Explains a service, a slot (`web.2`) or a task.
pub fn explain(state: &State, term: &str, units: &Reservations, now: Timestamp) -> Result<Explanation> {
    let (name, slot) = match (find::service(state, term), find::task(state, term)) {
        (Err(_), Ok(task)) => (task.service_id.as_str(), Some(task.slot.to_string())),
        _ => term.split_once('.').map_or((term, None), |(name, slot)| (name, Some(slot.to_owned()))),
    };
    let service = find::service(state, name)?;
    let mut slots = BTreeMap::<_, Vec<_>>::new();
    for task in state.tasks.values().filter(|task| task.service_id == service.id) {
        if slot.as_ref().is_none_or(|slot| *slot == task.slot.to_string()) {
            slots.entry(&task.slot).or_default().push(task.as_ref());
        }
    }
    if slot.is_some() && slots.is_empty() {
        return Err(swarm_api::ApiError::not_found("task", term));
    }
    let candidates = candidates(state, state.tasks.values().map(Box::as_ref), units);
    let leftovers = Leftovers::of(state);
    let lines = vec![summary(state, service)];
    let mismatches = Mismatches::of(state);
    let mut report = Report { state, service, leftovers, mismatches, candidates, now, lines, detailed: None };
    slots.into_values().for_each(|tasks| report.add_slot(tasks));
    if slot.is_none() && matches!(service.mode(), Mode::Global | Mode::GlobalJob) {
        let template = &service.spec.task_template;
        let request = Request {
            group: service.id.clone(),
            constraints: Constraint::all_of(template),
            platforms: template.placement.as_ref().map(|it| it.platforms.clone()).unwrap_or_default(),
            ..Request::default()
        };
        report.add_obstacles("no new task: ", &request, None);
    }
    Ok(Explanation { name: service.spec.name.clone(), lines: report.lines })
}

fn summary(state: &State, service: &ServiceRecord) -> String {
    let counts = render::service_statuses(state).remove(service.id.as_str()).unwrap_or_default();
    let mut parts = vec![format!("{} of {} tasks running", counts.running_tasks, counts.desired_tasks)];
    parts.extend(service.mode().is_job().then(|| format!("{} completed", counts.completed_tasks)));
    parts.extend(render::update_status(state, service).map(|status| status.message));
    parts.join(", ")
}

struct Report<'a> {
    state: &'a State,
    service: &'a ServiceRecord,
    leftovers: Leftovers<'a>,
    mismatches: Mismatches<'a>,
    candidates: Candidates<'a>,
    now: Timestamp,
    lines: Vec<String>,
    /// The generation and bound machine of the last task whose obstacles were listed. Another task with the same
    /// generation and machine has the same obstacles, so they need not be listed again.
    detailed: Option<(u64, Option<&'a str>)>,
}

impl<'a> Report<'a> {
    fn add_slot(&mut self, mut tasks: Vec<&'a TaskRecord>) {
        tasks.sort_by_key(|task| (task.is_live(), task.created_at));
        let Some((&task, earlier)) = tasks.split_last() else { return };
        self.lines.push(format!("{}.{}: {}", task.service_name, task.slot, self.condition(task)));
        let reached = self.state.status(task).state;
        let kind = (task.generation, task.bound_machine());
        if reached == TaskState::Pending && self.detailed.replace(kind) != Some(kind) {
            self.add_obstacles("  ", &Request::of(self.state, task), task.bound_machine());
        }
        self.lines.extend(self.hold_up(task, earlier).map(|reason| format!("  {reason}")));
        if let Some(previous) = earlier.last()
            && reached < TaskState::Running
        {
            self.lines.push(format!("  previous task: {}", self.condition(previous)));
        }
    }

    fn add_obstacles(&mut self, prefix: &str, request: &Request, only: Option<&str>) {
        let candidates =
            self.candidates.iter().filter(|(machine, _)| only.is_none_or(|only| only == **machine));
        let mut lines: Vec<_> = candidates
            .filter_map(|(machine, candidate)| {
                let obstacle = if self.lacks_engine(machine) {
                    "has an engine that does not answer".to_owned()
                } else {
                    candidate.obstacle(request)?.to_string()
                };
                Some(format!("{prefix}{} {obstacle}", self.host(machine)))
            })
            .collect();
        lines.sort();
        self.lines.extend(lines);
    }

    fn condition(&self, task: &TaskRecord) -> String {
        let status = self.state.status(task);
        let location = match &task.machine {
            Some(machine) if self.state.is_down(machine) => {
                format!(" on {}, which is down", self.host(machine))
            }
            Some(machine) if self.lacks_engine(machine) => {
                format!(" on {}, whose engine does not answer", self.host(machine))
            }
            Some(machine) => format!(" on {}", self.host(machine)),
            None => String::new(),
        };
        format!("{}{location}{}{}", status.state, if status.err.is_empty() { "" } else { ": " }, status.err)
    }

    fn hold_up(&self, task: &TaskRecord, earlier: &[&TaskRecord]) -> Option<String> {
        match task.desired {
            TaskState::Ready => Some(match self.predecessor(earlier) {
                Some(stopping) => format!("waits for task {:.12} to stop", stopping.id),
                None => {
                    // The leader's clock may differ from this one.
                    let left = (task.not_before.0 - self.now.0).clamp(0, defaults::restart_delay(&task.spec));
                    format!("the restart delay ends in {} s", (left - 1) / SECOND + 1)
                }
            }),
            TaskState::Shutdown if self.mismatches.contains(task) => {
                Some(format!("`docker service update --force {}` tries it again", task.service_name))
            }
            TaskState::Shutdown if task.evicted => {
                Some("its machine was lost, drained or no longer fits".to_owned())
            }
            TaskState::Shutdown => Some("the restart policy allows no further attempt".to_owned()),
            TaskState::Running
                if task.machine.iter().any(|it| self.state.availability(it) == Availability::Drain) =>
            {
                Some("its machine is drained: it waits for other tasks to start elsewhere".to_owned())
            }
            TaskState::Remove => Some("is being removed".to_owned()),
            _ => None,
        }
    }

    fn predecessor<'t>(&'t self, earlier: &[&'t TaskRecord]) -> Option<&'t TaskRecord> {
        let own = earlier.iter().copied().find(|task| !task.is_live() && self.state.occupies_machine(task));
        let is_new_slot = earlier.iter().all(|task| task.desired == TaskState::Remove);
        own.or_else(|| self.leftovers.ahead_of(self.service, is_new_slot))
    }

    fn lacks_engine(&self, machine: &str) -> bool {
        self.state.presences.get(machine).is_some_and(|presence| presence.engine_down)
    }

    fn host(&self, machine: &str) -> String {
        self.state.presence(machine).map_or(machine, |presence| &presence.description.hostname).to_owned()
    }
}
