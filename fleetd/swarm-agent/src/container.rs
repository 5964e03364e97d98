//! Finding, inspecting, stopping and removing the containers of tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use engine_api::container::State;
use engine_api::host_config::PortBinding;
use engine_node_api::TASK_LABEL;
use http::Method;
use serde::Deserialize;
use swarm_api::{Labels, PortConfig, PublishMode};

use crate::engine::{Engine, Result, TIMEOUT, escape, found};

/// The part of `docker inspect` that the agent reads.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Container {
    pub(crate) id: String,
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

/// A row of `docker ps`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    id: String,
    names: Vec<String>,
    labels: Labels,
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

/// The value of `filters` that selects the containers of one task or of all.
pub(crate) fn task_filter(task: Option<&str>) -> String {
    let label = task.map_or_else(|| TASK_LABEL.to_owned(), |task| format!("{TASK_LABEL}={task}"));
    escape(&serde_json::json!({ "label": [label] }).to_string())
}

impl Engine {
    /// Container ids by task id, of one task or of all.
    pub(crate) async fn task_containers(&self, task: Option<&str>) -> Result<BTreeMap<String, String>> {
        self.list_tasks(&format!("all=1&filters={}", task_filter(task)), "").await
    }

    /// The same of those that run and whose names begin with this.
    pub(crate) async fn running_tasks(&self, prefix: &str) -> Result<BTreeMap<String, String>> {
        let filters = serde_json::json!({ "label": [TASK_LABEL], "name": [format!("^/{prefix}")] });
        self.list_tasks(&format!("filters={}", escape(&filters.to_string())), prefix).await
    }

    async fn list_tasks(&self, query: &str, prefix: &str) -> Result<BTreeMap<String, String>> {
        let listed: Vec<Listed> = self.get(&format!("/containers/json?{query}")).await?;
        let by_task = |mut row: Listed| {
            let task = row.labels.remove(TASK_LABEL)?;
            // A user's container has the label too if its image was committed from a task.
            let is_its = |name: &String| {
                name.trim_start_matches('/').starts_with(prefix) && name.ends_with(&format!(".{task}"))
            };
            row.names.iter().any(is_its).then_some((task, row.id))
        };
        Ok(listed.into_iter().filter_map(by_task).collect())
    }

    pub(crate) async fn inspect(&self, id: &str) -> Result<Option<Container>> {
        found(self.get(&format!("/containers/{id}/json")).await)
    }

    pub(crate) async fn stop(&self, id: &str, grace_seconds: u64) -> Result<()> {
        let path = format!("/containers/{id}/stop?t={grace_seconds}");
        let timeout = TIMEOUT.saturating_add(Duration::from_secs(grace_seconds));
        found(self.exchange(Method::POST, &path, Vec::new(), timeout).await).map(drop)
    }

    /// With its anonymous volumes.
    pub(crate) async fn remove(&self, id: &str) -> Result<()> {
        found(self.call(Method::DELETE, &format!("/containers/{id}?force=1&v=1")).await).map(drop)
    }
}
