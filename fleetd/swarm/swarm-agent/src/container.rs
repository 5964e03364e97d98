//! Finding, inspecting, stopping and removing the containers of tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use engine_api::container::State;
use engine_api::host_config::PortBinding;
use engine_client::{ContainerSummary, Request};
use engine_node_api::TASK_LABEL;
use http::Method;
use serde::Deserialize;
use swarm_api::{PortConfig, PublishMode};

use crate::engine::{Engine, Result, TIMEOUT, found};

/// The part of `docker inspect` that the agent reads.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Container {
    pub(crate) id: String,
    /// The id of the image.
    pub(crate) image: String,
    pub(crate) state: State,
    config: Config,
    network_settings: NetworkSettings,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Config {
    stop_timeout: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NetworkSettings {
    ports: Option<BTreeMap<String, Option<Vec<PortBinding>>>>,
}

impl Container {
    pub(crate) fn grace_seconds(&self) -> u64 {
        self.config.stop_timeout.unwrap_or(10)
    }

    /// The ports published in host mode, with the numbers they got.
    pub(crate) fn ports(&self) -> Vec<PortConfig> {
        let convert = |port: &str, binding: &PortBinding| {
            let (target, protocol) = port.split_once('/')?;
            Some(PortConfig {
                name: String::new(),
                protocol: protocol.parse().ok()?,
                target_port: target.parse().ok()?,
                published_port: binding.host_port.parse().ok()?,
                publish_mode: PublishMode::Host,
            })
        };
        let mut ports = Vec::new();
        for (port, bindings) in self.network_settings.ports.iter().flatten() {
            ports.extend(bindings.iter().flatten().filter_map(|binding| convert(port, binding)));
        }
        // IPv4 and IPv6 have a binding each.
        ports.dedup();
        ports
    }
}

impl Engine {
    /// Returns container ids by task id, for the given task or, with `None`, for all tasks.
    pub(crate) async fn task_containers(&self, task: Option<&str>) -> Result<BTreeMap<String, String>> {
        let label = task.map_or_else(|| TASK_LABEL.to_owned(), |task| format!("{TASK_LABEL}={task}"));
        let request = Request::get("/containers/json").with("all", "1");
        self.list_tasks(request.with_filters(&[("label", &[label.as_str()])]), "").await
    }

    /// Returns the ids of running containers whose names begin with `prefix`, by task id.
    pub(crate) async fn running_tasks(&self, prefix: &str) -> Result<BTreeMap<String, String>> {
        let name = format!("^/{prefix}");
        let request = Request::get("/containers/json");
        let request = request.with_filters(&[("label", &[TASK_LABEL]), ("name", &[name.as_str()])]);
        self.list_tasks(request, prefix).await
    }

    async fn list_tasks(&self, request: Request, prefix: &str) -> Result<BTreeMap<String, String>> {
        let listed: Vec<ContainerSummary> = self.client.json(&request).await?;
        let by_task = |row: ContainerSummary| {
            let task = row.labels?.remove(TASK_LABEL)?;
            // A user's container has the label too if its image was committed from a task.
            let is_its = |name: &String| {
                name.trim_start_matches('/').starts_with(prefix) && name.ends_with(&format!(".{task}"))
            };
            row.names.iter().any(is_its).then_some((task, row.id))
        };
        Ok(listed.into_iter().filter_map(by_task).collect())
    }

    pub(crate) async fn inspect(&self, id: &str) -> Result<Option<Container>> {
        found(self.client.json(&Request::inspect(id)).await)
    }

    pub(crate) async fn stop(&self, id: &str, grace_seconds: u64) -> Result<()> {
        let request = Request::post(format!("/containers/{id}/stop")).with("t", &grace_seconds.to_string());
        let timeout = TIMEOUT.saturating_add(Duration::from_secs(grace_seconds));
        found(self.client.with_timeout(timeout).call(&request).await).map(drop)
    }

    /// Removes a container with its anonymous volumes.
    pub(crate) async fn remove(&self, id: &str) -> Result<()> {
        let request = Request::new(Method::DELETE, format!("/containers/{id}")).with_query("force=1&v=1");
        found(self.client.call(&request).await).map(drop)
    }
}
