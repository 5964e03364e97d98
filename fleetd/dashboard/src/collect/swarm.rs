//! Reads services and tasks from an engine that is a swarm manager.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use engine_client::Request;
use engine_node_api::DISK_FULL;
use serde::Deserialize;
use swarm_api::{Node, Service, Task};
use tokio::time::{sleep, timeout};

use super::Collector;
use super::engine::Identified;
use super::load::Backoff;
use crate::Endpoint;
use crate::error::Result;
use crate::observed::{EngineChange, Observation};

/// The polling interval, which catches changes that produce no event.
const INTERVAL: Duration = Duration::from_secs(5);
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// The pause after each read, as a multiple of the time that the read took. A busy manager is therefore read less
/// often.
const REST: u32 = 3;

/// A swarm as one of its managers sees it.
#[derive(Default, PartialEq)]
pub(crate) struct Swarm {
    pub(crate) id: String,
    pub(crate) services: Vec<Service>,
    pub(crate) tasks: Vec<Task>,
    pub(crate) nodes: Vec<Node>,
}

pub(crate) enum SwarmReading {
    NotAManager,
    Failed,
    Read(Swarm),
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Info {
    swarm: SwarmInfo,
    warnings: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct SwarmInfo {
    control_available: bool,
    error: String,
}

impl Info {
    /// Returns the node's swarm error and its full-disk warning as one text, which is empty if the node has neither.
    fn problem(&self) -> String {
        let warnings = self.warnings.iter().flatten().filter(|it| it.starts_with(DISK_FULL));
        let disks = warnings.filter_map(|it| it.strip_prefix("WARNING: "));
        [self.swarm.error.as_str()].into_iter().chain(disks).collect::<Vec<_>>().join(" ").trim().to_owned()
    }
}

impl Collector {
    pub(super) async fn follow_swarm(&self, machine: &str, engine: &Endpoint) -> Infallible {
        let mut changed = self.swarm_changed.subscribe();
        let mut backoff = Backoff::new();
        let report = |reading| self.report(Observation::Swarm(machine.to_owned(), reading));
        loop {
            if self.read_info(machine, engine).await.is_some_and(|info| !info.swarm.control_available) {
                report(SwarmReading::NotAManager).await;
                sleep(INTERVAL).await;
                continue;
            }
            let mut start = Instant::now();
            let mut info_read = Instant::now();
            while let Ok(swarm) = read(engine).await {
                report(SwarmReading::Read(swarm)).await;
                sleep((start.elapsed() * REST).clamp(MIN_PAUSE, MAX_PAUSE)).await;
                let _ = timeout(INTERVAL, changed.changed()).await;
                if info_read.elapsed() >= INTERVAL {
                    self.read_info(machine, engine).await;
                    info_read = Instant::now();
                }
                start = Instant::now();
            }
            report(SwarmReading::Failed).await;
            backoff.wait().await;
        }
    }

    async fn read_info(&self, machine: &str, engine: &Endpoint) -> Option<Info> {
        let info: Info = engine.read_engine(Request::get("/info")).await.ok()?;
        self.report(Observation::Engine(machine.to_owned(), EngineChange::Problem(info.problem()))).await;
        Some(info)
    }
}

async fn read(engine: &Endpoint) -> Result<Swarm> {
    Ok(Swarm {
        id: engine.read_engine::<Identified>(Request::get("/swarm")).await?.id,
        nodes: engine.read_engine(Request::get("/nodes")).await?,
        services: engine.read_engine(Request::get("/services").with("status", "true")).await?,
        tasks: engine.read_engine(Request::get("/tasks")).await?,
    })
}
