//! Observes the engine's containers for the machine's health check.

use std::collections::BTreeMap;

use anyhow::Result;
use serde::Deserialize;
use update_core::health::{Expectation, Observation, Part, State};

use crate::host::Host;
use crate::http::Service;

const SOCKET: &str = "/run/docker.sock";
const TASK_LABEL: &str = "com.docker.swarm.task.id";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Summary {
    id: String,
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Container {
    name: String,
    state: RunState,
    host_config: HostConfig,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RunState {
    status: String,
    started_at: String,
    health: Option<Health>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Health {
    status: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HostConfig {
    restart_policy: RestartPolicy,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RestartPolicy {
    name: String,
}

/// Observes the containers that are running or restarting.
pub(crate) fn observe(host: &Host) -> Result<Observation> {
    let engine = Service::at_socket(host, SOCKET, "/containers")?;
    let listed: Vec<Summary> = engine.get("/json")?;
    // A container may be removed between the two requests.
    let found =
        listed.iter().filter_map(|summary| engine.get::<Container>(&format!("/{}/json", summary.id)).ok());
    Ok(found.map(part).collect())
}

/// Whether tasks of swarm services run here.
pub(crate) fn has_tasks(host: &Host) -> bool {
    let listed = Service::at_socket(host, SOCKET, "/containers")
        .and_then(|engine| engine.get::<Vec<Summary>>("/json"));
    listed
        .unwrap_or_default()
        .iter()
        .flat_map(|summary| &summary.labels)
        .any(|labels| labels.contains_key(TASK_LABEL))
}

fn part(Container { name, state, host_config }: Container) -> (String, Part) {
    let expectation = match host_config.restart_policy.name.as_str() {
        "always" | "unless-stopped" => Expectation::Returns,
        _ => Expectation::MayStop,
    };
    let state = match (state.status.as_str(), state.health.as_ref().map(|health| health.status.as_str())) {
        ("running", Some(health @ ("starting" | "unhealthy"))) => State::Waiting(format!("is {health}")),
        ("running", _) => State::Up(state.started_at),
        ("restarting", _) => State::Waiting("keeps restarting".into()),
        _ => State::Stopped,
    };
    (format!("container {}", name.trim_start_matches('/')), Part { expectation, state })
}
