//! Containers. One that was stopped is as desired; one that failed is not.

use super::{Health, Kind, Row, Status, millis};
use crate::collect::engine::{Container, ContainerState};
use crate::observed::Observed;

/// Exit codes after Ctrl-C, `docker kill` and `docker stop`.
const STOPPED: [i64; 3] = [130, 137, 143];

pub(super) fn rows(observed: &Observed) -> impl Iterator<Item = Row> {
    observed.engines.iter().flat_map(move |(machine, engine)| {
        engine.containers.values().map(move |container| {
            let mut row = row(machine, container);
            if !engine.connected {
                row.status = row.status.stale(observed.name_of(machine)).since(engine.last_seen);
            }
            row
        })
    })
}

fn row(machine: &str, container: &Container) -> Row {
    let Container { id, name, config, restart_count, state } = container;
    let service = config.labels.as_ref().and_then(|labels| labels.get("com.docker.swarm.service.id"));
    let mut status = status(state);
    if service.is_some() && ["exited", "created"].contains(&state.status.as_str()) {
        // The service replaces it, and is what needs attention if that fails.
        status = Status { health: Health::Idle, ..status.next("") };
    }
    // A cloned machine has the ids of its original.
    let row = Row::new(Kind::Container, &format!("{machine}/{id}"), name.trim_start_matches('/'), status);
    Row { on: vec![machine.to_owned()], parent: service.map(|id| format!("service/{id}")), ..row }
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
        "dead" => failed("dead").next("It can only be removed."),
        "exited" if !has_error && state.exit_code == 0 => Status::new(Health::Idle, "exited"),
        "exited" if !has_error && STOPPED.contains(&state.exit_code) => {
            Status::new(Health::Idle, "stopped").because(exit_reason(state))
        }
        word if word == "exited" || word == "created" && has_error => {
            failed("failed").next("It stays so until you start or remove it.")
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
