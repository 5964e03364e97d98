//! Builds the rows for swarm services and their stacks. A service's tasks are used to explain its state.

use std::collections::BTreeMap;

use swarm_api::{Node, NodeState, RestartCondition, Service, Task, TaskState, UpdateState};

use super::containers::without_digest;
use super::{Health, Kind, Row, Status, causes, group, machines, millis, ports};
use crate::PortAccess;
use crate::collect::swarm::Swarm;
use crate::observed::{Engine, Observed};

/// The label in which a manager reports the data that a task has left behind on other nodes.
const LEFT_BEHIND: &str = "rmachine.volumes.left-behind";

pub(super) fn rows(observed: &Observed) -> Vec<Row> {
    let is_live = |engine: &Engine| engine.error.is_none() && engine.swarm_failed == Some(false);
    let mut managers: Vec<_> =
        observed.engines.iter().filter_map(|(id, it)| Some((id, it, it.swarm.as_ref()?))).collect();
    // Keep one manager per swarm. Prefer a manager that answers, and then the one with the newest state.
    managers.sort_by_key(|&(_, engine, swarm)| (&swarm.id, !is_live(engine), -engine.swarm_changed));
    managers.dedup_by_key(|&mut (_, _, swarm)| &swarm.id);
    let mut rows = Vec::new();
    for (manager, engine, swarm) in managers {
        let is_member = observed.topology.machines.get(manager).is_some_and(|it| it.is_member);
        let autoscalers = if is_member { &observed.autoscalers[..] } else { &[] };
        let services = services(swarm, &machines_down(observed, swarm), &ports::access(observed, manager));
        let services: Vec<_> = services.into_iter().map(|row| row.autoscaled(autoscalers)).collect();
        for row in stacks(&services).into_iter().chain(services) {
            let status = if is_live(engine) { row.status } else { row.status.stale("the swarm") };
            rows.push(Row { status, on: vec![manager.clone()], ..row });
        }
    }
    rows
}

/// Returns the row ids of the machines that are down, by node id.
fn machines_down<'a>(observed: &Observed, swarm: &'a Swarm) -> BTreeMap<&'a str, String> {
    let mut down = swarm.nodes.iter().filter(|node| node.status.state == NodeState::Down).peekable();
    if down.peek().is_none() {
        return BTreeMap::new();
    }
    let ids: BTreeMap<_, _> = machines::members(observed).map(|id| (swarm_api::node_id(id), id)).collect();
    down.filter_map(|node| Some((node.id.as_str(), causes::machine(ids.get(&node.id)?)))).collect()
}

fn services(swarm: &Swarm, down: &BTreeMap<&str, String>, access: &PortAccess) -> Vec<Row> {
    let mut tasks: BTreeMap<&str, Vec<&Task>> = BTreeMap::new();
    for task in &swarm.tasks {
        tasks.entry(&task.service_id).or_default().push(task);
    }
    let row = |service: &Service| {
        let spec = &service.spec;
        let tasks = tasks.get(service.id.as_str()).map_or(&[][..], Vec::as_slice);
        let status = status(service, tasks, &swarm.nodes);
        // A node that is down cannot report the end of its tasks.
        let stranded = tasks.iter().filter(|task| task.status.state <= TaskState::Running);
        let causes = stranded.filter_map(|task| down.get(task.node_id.as_str()).cloned()).collect();
        let parent =
            spec.labels.get("com.docker.stack.namespace").map(|name| format!("stack/{}/{name}", swarm.id));
        let ports = service.endpoint.ports.iter().filter_map(|it| {
            let target = format!("{}/{}", it.target_port, it.protocol);
            Some(ports::port(it.published_port.try_into().ok()?, &target, false, access))
        });
        Row {
            parent,
            causes,
            ports: ports.collect(),
            ..Row::new(Kind::Service, &service.id, &spec.name, status)
        }
        .fact("Image", spec.task_template.container_spec.as_ref().map_or("", |it| without_digest(&it.image)))
        .fact(
            "Replicas",
            spec.mode
                .replicated
                .as_ref()
                .and_then(|it| it.replicas)
                .map(|it| it.to_string())
                .unwrap_or_default(),
        )
        .fact(
            "Constraints",
            spec.task_template.placement.as_ref().map(|it| it.constraints.join(", ")).unwrap_or_default(),
        )
    };
    swarm.services.iter().map(row).collect()
}

pub(super) fn status(service: &Service, tasks: &[&Task], nodes: &[Node]) -> Status {
    if let Some(status) = update_status(service) {
        return status;
    }
    let node = |task: &Task| nodes.iter().find(|node| node.id == task.node_id);
    let is_down = |task: &Task| node(task).is_some_and(|node| node.status.state == NodeState::Down);
    // Docker's own count includes the tasks of nodes that are down.
    let running =
        tasks.iter().filter(|task| task.status.state == TaskState::Running && !is_down(task)).count() as u64;
    let counts = service.service_status.clone().unwrap_or_default();
    let job = service.spec.mode.replicated_job.as_ref();
    let desired = counts.desired_tasks;
    let remaining =
        job.map(|job| job.total_completions.unwrap_or(desired).saturating_sub(counts.completed_tasks));
    let desired = remaining.map_or(desired, |remaining| remaining.min(desired));
    let state = format!("{running} of {desired} running");
    let changed = tasks.iter().map(|task| task.status.timestamp).max().and_then(millis);
    if running >= desired {
        if let Some(reason) = left_behind(service, tasks) {
            let remedy =
                "Move it back with a constraint, or accept this with the label `rmachine.volumes=ignore`.";
            return Status::new(Health::Warning, state).because(reason).remedy(remedy).since(changed);
        }
        let state = if desired == 0 && counts.completed_tasks > 0 { "completed".into() } else { state };
        return Status::new(if desired == 0 { Health::Idle } else { Health::Ok }, state).since(changed);
    }
    let is_pending = |task: &Task| task.status.state == TaskState::Pending;
    let is_current = |task: &Task| is_pending(task) || task.status.timestamp >= service.updated_at;
    let has_error =
        |task: &Task| !task.status.err.is_empty() && task.labels.get(LEFT_BEHIND) != Some(&task.status.err);
    let errors = tasks.iter().filter(|task| has_error(task) && is_current(task));
    let status = match errors.max_by_key(|task| (is_pending(task), task.status.timestamp)) {
        Some(task) if is_pending(task) => Status::new(Health::Failed, state)
            .because(&task.status.err)
            .next("Its tasks start as soon as a machine fits."),
        Some(task) => {
            let machine = node(task).map_or("a removed machine", |node| &node.description.hostname);
            Status::new(Health::Failed, state)
                .because(format!("Last failure, on `{machine}`: {}", task.status.err))
                .next(after_failure(service))
        }
        None if tasks.iter().all(|task| task.status.state >= TaskState::Running) && !tasks.is_empty() => {
            Status::new(Health::Warning, state)
                .because("Some of its tasks have ended.")
                .next(after_failure(service))
        }
        None => Status::new(Health::Warning, state)
            .because("Its tasks are starting.")
            .next("They run once the image is pulled and their health check passes."),
    };
    status.since(changed)
}

fn left_behind(service: &Service, tasks: &[&Task]) -> Option<String> {
    let sentence = |task: &&Task| {
        let note = task.labels.get(LEFT_BEHIND)?;
        Some(format!("`{}.{}` has moved, and its {note}.", service.spec.name, task.slot))
    };
    let sentences: Vec<_> = tasks.iter().filter_map(sentence).collect();
    (!sentences.is_empty()).then(|| sentences.join(" "))
}

fn after_failure(service: &Service) -> String {
    match service.spec.task_template.restart_policy.as_ref().map(|it| (it.condition, it.max_attempts)) {
        Some((RestartCondition::None, _)) => "Its restart policy replaces no task.".into(),
        Some((_, attempts @ 1..)) => format!("A failed task is replaced at most {attempts} times."),
        _ => "Failed tasks are replaced after the restart delay.".into(),
    }
}

fn update_status(service: &Service) -> Option<Status> {
    let update = service.update_status.as_ref()?;
    let status = match update.state {
        UpdateState::Completed | UpdateState::RollbackCompleted => return None,
        UpdateState::Updating | UpdateState::RollbackStarted => {
            Status::new(Health::Warning, "updating").next("Its tasks are replaced in turn.")
        }
        UpdateState::Paused | UpdateState::RollbackPaused => Status::new(Health::Failed, "update paused")
            .remedy("It stays so until you update it again or roll it back."),
    };
    Some(status.because(&update.message).since(update.started_at.and_then(millis)))
}

fn stacks(services: &[Row]) -> Vec<Row> {
    let mut stacks: BTreeMap<&str, Vec<&Status>> = BTreeMap::new();
    for service in services {
        if let Some(key) = service.parent.as_ref().and_then(|id| id.strip_prefix("stack/")) {
            stacks.entry(key).or_default().push(&service.status);
        }
    }
    let row = |(key, all): (&str, Vec<&Status>)| {
        let well = all.iter().filter(|it| it.health < Health::Warning).count();
        group(Kind::Stack, key, format!("{well} of {} services", all.len()), &all)
    };
    stacks.into_iter().map(row).collect()
}
