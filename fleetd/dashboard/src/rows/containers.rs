//! The rows of containers and their compose projects. A stopped container is in its desired state; a failed container
//! is not.

use std::collections::BTreeMap;

use super::{Health, Kind, Row, Status, group, millis, ports};
use crate::collect::engine::{Container, ContainerState};
use crate::observed::{Fleet, Observed};

/// Exit codes after Ctrl-C, `docker kill` and `docker stop`.
const STOPPED: [i64; 3] = [130, 137, 143];

pub(super) fn rows(observed: &Observed) -> Vec<Row> {
    let mut all = Vec::new();
    let units = units_by_container(&observed.fleet);
    for (machine, engine) in &observed.engines {
        let access = ports::access(observed, machine);
        let container = |container: &Container| {
            let named = || units.get(&(machine.as_str(), container.name.trim_start_matches('/'))).copied();
            let is_of_fleet =
                |unit: &&str| unit.parse().is_ok_and(|it| observed.fleet.units.contains_key(&it));
            let unit = container.label("rmachine.unit").filter(is_of_fleet).or_else(named);
            let ports = if engine.connected { ports::of_container(container, &access) } else { Vec::new() };
            Row { ports, ..row(machine, container, unit) }
        };
        let mut rows: Vec<_> = engine.containers.values().map(container).collect();
        rows.extend(projects(&rows));
        for mut row in rows {
            row.on = vec![machine.clone()];
            if !engine.connected {
                row.status =
                    row.status.stale(&format!("`{}`", observed.name_of(machine))).since(engine.last_seen);
            }
            all.push(row);
        }
    }
    all
}

/// Returns the unit of each container, keyed by machine and container name.
fn units_by_container(fleet: &Fleet) -> BTreeMap<(&str, &str), &str> {
    let mut units = BTreeMap::new();
    for (unit, container) in &fleet.containers {
        for machine in fleet.states.get(unit).into_iter().flat_map(BTreeMap::keys) {
            units.insert((machine.as_str(), container.as_str()), unit.as_str());
        }
    }
    units
}

fn projects(containers: &[Row]) -> Vec<Row> {
    let mut projects: BTreeMap<&str, Vec<&Status>> = BTreeMap::new();
    for container in containers {
        if let Some(key) = container.parent.as_ref().and_then(|id| id.strip_prefix("project/")) {
            projects.entry(key).or_default().push(&container.status);
        }
    }
    let row = |(key, all): (&str, Vec<&Status>)| {
        let running = all.iter().filter(|it| it.health == Health::Ok).count();
        group(Kind::Project, key, format!("{running} of {} running", all.len()), &all)
    };
    projects.into_iter().map(row).collect()
}

fn row(machine: &str, container: &Container, unit: Option<&str>) -> Row {
    let Container { id, name, config, restart_count, state, .. } = container;
    let service = container.label("com.docker.swarm.service.id").map(|id| format!("service/{id}"));
    let owner = service.or_else(|| unit.map(|name| format!("unit/{name}")));
    let project =
        container.label("com.docker.compose.project").map(|name| format!("project/{machine}/{name}"));
    let mut status = status(state);
    if owner.is_some() {
        status.cure = None;
        if ["exited", "created"].contains(&state.status.as_str()) {
            // The owning service or unit replaces the container. If that fails, it is the owner that needs attention.
            status = Status { health: Health::Idle, ..status.next("") };
        }
    }
    // The row's id includes the machine, because a cloned machine has the same container ids as the original.
    let row = Row::new(Kind::Container, &format!("{machine}/{id}"), name.trim_start_matches('/'), status);
    Row { causes: Vec::from_iter(owner.clone()), parent: owner.clone().or(project), ..row }
        .with_trait("managed", owner.is_some())
        .fact("Image", without_digest(&config.image))
        .fact("ID", id.get(..12).unwrap_or(id))
        .fact("Restarts", if *restart_count > 0 { restart_count.to_string() } else { String::new() })
        .with_trait("started", ["running", "restarting", "paused"].contains(&state.status.as_str()))
}

pub(super) fn without_digest(image: &str) -> &str {
    image.split_once('@').map_or(image, |(name, _)| name)
}

pub(super) fn status(state: &ContainerState) -> Status {
    let failed = |word| Status::new(Health::Failed, word).because(exit_reason(state));
    let has_error = state.oom_killed || !state.error.is_empty();
    let status = match state.status.as_str() {
        "running" => return running(state),
        "restarting" => failed("restarting").next("Its restart policy starts it again, with growing delays."),
        "dead" => failed("dead").next("It can only be removed.").cure("remove"),
        "exited" if !has_error && state.exit_code == 0 => Status::new(Health::Idle, "exited"),
        "exited" if !has_error && STOPPED.contains(&state.exit_code) => {
            Status::new(Health::Idle, "stopped").because(exit_reason(state))
        }
        word if word == "exited" || word == "created" && has_error => {
            failed("failed").next("It stays so until you start or remove it.").cure("start")
        }
        other => return Status::new(Health::Idle, other),
    };
    status.since(millis(state.finished_at))
}

fn running(state: &ContainerState) -> Status {
    let Some(check) = state.health.as_ref().filter(|check| check.status == "unhealthy") else {
        return Status::new(Health::Ok, "running").since(millis(state.started_at));
    };
    let output =
        check.log.iter().flatten().next_back().and_then(|result| result.output.trim().lines().next_back());
    Status::new(Health::Failed, "unhealthy")
        .because(format!("Its health check fails: {}", output.unwrap_or("no output")))
        .next("It keeps running, and the check is repeated.")
        .cure("restart")
}

fn exit_reason(state: &ContainerState) -> String {
    if state.oom_killed {
        "It ran out of memory and was killed.".into()
    } else if state.error.is_empty() {
        format!("It exited with code {}.", state.exit_code)
    } else {
        state.error.clone()
    }
}
