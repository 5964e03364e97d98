//! Tracks the containers of one engine. Each container is inspected at the start, and again whenever the engine reports
//! an event for it.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use engine_client::{Event, Messages, Request};
use futures_util::FutureExt as _;
use http::StatusCode;
use serde::Deserialize;
use swarm_api::Timestamp;
use tokio::time::sleep;

use super::{Collector, DISK_INTERVAL, DISK_QUERY, HISTORY, RETRY_DELAY};
use crate::endpoint::{read_body, within};
use crate::error::{Error, Result};
use crate::observed::{EngineChange, Observation};
use crate::{Endpoint, Machine, Millis, now};

const PING_INTERVAL: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(4);
const MAX_EVENT: usize = 4 << 20;
/// The maximum number of events in a batch. Each container is inspected once per batch.
const MAX_BATCH: usize = 1000;

/// The part of `docker inspect` that the page shows.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Container {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) restart_count: u64,
    pub(crate) state: ContainerState,
    pub(crate) config: ContainerConfig,
    pub(crate) network_settings: NetworkSettings,
}

impl Container {
    pub(crate) fn label(&self, name: &str) -> Option<&str> {
        Some(self.config.labels.as_ref()?.get(name)?)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct NetworkSettings {
    /// The port bindings, keyed by container port such as `80/tcp`.
    pub(crate) ports: Option<BTreeMap<String, Option<Vec<PortBinding>>>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct PortBinding {
    pub(crate) host_ip: String,
    pub(crate) host_port: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ContainerState {
    pub(crate) status: String,
    pub(crate) exit_code: i64,
    pub(crate) error: String,
    #[serde(rename = "OOMKilled")]
    pub(crate) oom_killed: bool,
    pub(crate) started_at: Timestamp,
    pub(crate) finished_at: Timestamp,
    pub(crate) health: Option<HealthCheck>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct HealthCheck {
    pub(crate) status: String,
    pub(crate) log: Option<Vec<CheckResult>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct CheckResult {
    pub(crate) output: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ContainerConfig {
    pub(crate) image: String,
    pub(crate) labels: Option<BTreeMap<String, String>>,
}

/// An API object, reduced to its id.
#[derive(Deserialize)]
pub(super) struct Identified {
    #[serde(rename = "ID", alias = "Id")]
    pub(super) id: String,
}

impl Collector {
    pub(super) async fn follow_engine(self, id: String, machine: Arc<Machine>) {
        let mut last_seen = None;
        let mut lost = Instant::now();
        let mut next_probe = Instant::now();
        loop {
            let before = last_seen;
            let Err(error) = self.stay_connected(&id, &machine, &mut last_seen).await;
            self.report_engine(&id, EngineChange::Failed { error: error.to_string(), last_seen }).await;
            if last_seen != before {
                lost = Instant::now();
                next_probe = Instant::now();
            }
            if Instant::now() >= next_probe
                && let Some(probe) = machine.probe.clone()
            {
                let status = tokio::task::spawn_blocking(move || probe()).await.unwrap_or_default();
                self.report_engine(&id, EngineChange::Probed(status)).await;
                // Back off, because a probe may be a request to a cloud's rate-limited API.
                next_probe = Instant::now() + (lost.elapsed() / 4).min(Duration::from_secs(30));
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn report_engine(&self, id: &str, change: EngineChange) {
        self.report(Observation::Engine(id.to_owned(), change)).await;
    }

    async fn stay_connected(
        &self,
        id: &str,
        machine: &Machine,
        last_seen: &mut Option<Millis>,
    ) -> Result<Infallible> {
        let engine = machine.engine.as_ref().ok_or_else(|| Error::unreachable("it has no address"))?;
        engine.disconnect();
        ping(engine).await?;
        let heartbeat = async {
            loop {
                *last_seen = Some(now());
                sleep(PING_INTERVAL).await;
                within(PING_TIMEOUT, ping(engine)).await?;
            }
        };
        tokio::select! {
            result = heartbeat => result,
            result = self.follow_containers(id, engine) => result,
            never = self.follow_swarm(id, engine) => Ok(never),
            never = self.poll_disk(id, engine), if !machine.is_member => Ok(never),
            never = self.poll_ports(id, &machine.name) => Ok(never),
        }
    }

    async fn follow_containers(&self, machine: &str, engine: &Endpoint) -> Result<Infallible> {
        let mut events =
            Messages::new(engine.call_engine(Request::get("/events")).await?.into_body(), MAX_EVENT);
        let mut containers = Vec::new();
        let list = Request::get("/containers/json").with("all", "1");
        for Identified { id } in engine.read_engine::<Vec<_>>(list).await? {
            containers.extend(inspect(engine, &id).await?);
        }
        self.report_engine(machine, EngineChange::Connected(containers)).await;
        while let Ok(Some(first)) = events.next_valid().await {
            for id in self.changed_containers(first, &mut events) {
                let change = inspect(engine, &id)
                    .await?
                    .map_or(EngineChange::Removed(id), |it| EngineChange::Changed(Box::new(it)));
                self.report_engine(machine, change).await;
            }
        }
        Err(Error::unreachable("the connection was closed"))
    }

    /// Returns the containers affected by `first` and by the events that arrived with it.
    fn changed_containers(&self, first: Event, stream: &mut Messages) -> BTreeSet<String> {
        let arrived = std::iter::from_fn(|| stream.next_valid::<Event>().now_or_never()?.ok()?);
        let events = std::iter::once(first).chain(arrived).take(MAX_BATCH);
        let events: Vec<_> = events.filter(|event| !event.action.starts_with("exec_")).collect();
        if !events.is_empty() {
            self.swarm_changed.send_replace(());
        }
        events.iter().filter(|event| event.kind == "container").map(|event| event.id().to_owned()).collect()
    }

    async fn poll_ports(&self, id: &str, name: &str) -> Infallible {
        let Some(workstation) = &self.workstation else { std::future::pending::<!>().await };
        loop {
            let workstation = Arc::clone(workstation);
            let name = name.to_owned();
            if let Ok(access) = tokio::task::spawn_blocking(move || workstation.ports(&name)).await {
                self.report_engine(id, EngineChange::Ports(access)).await;
            }
            sleep(PING_INTERVAL).await;
        }
    }

    async fn poll_disk(&self, machine: &str, engine: &Endpoint) -> Infallible {
        loop {
            if let Ok(history) = engine.read_engine(Request::get(HISTORY).with_query(DISK_QUERY)).await {
                self.report_disk(machine, history).await;
            }
            sleep(DISK_INTERVAL).await;
        }
    }
}

async fn ping(engine: &Endpoint) -> Result<()> {
    let (head, body) = engine.call_engine(Request::get("/_ping")).await?.into_parts();
    read_body(body, MAX_EVENT).await?;
    if head.status.is_success() { Ok(()) } else { Err(Error::Upstream(head.status)) }
}

async fn inspect(engine: &Endpoint, id: &str) -> Result<Option<Container>> {
    match engine.read_engine(Request::inspect(id)).await {
        Err(Error::Upstream(StatusCode::NOT_FOUND)) => Ok(None),
        result => result.map(Some),
    }
}
