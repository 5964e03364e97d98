//! One task per data source. Each task reports its observations and its failures, and retries forever.

mod cluster;
pub(crate) mod engine;
mod health;
pub(crate) mod load;
pub(crate) mod members;
pub(crate) mod swarm;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metrics_api::History;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::observed::Observation;
use crate::{Cluster, Machine, Topology, Workstation};

pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The maximum number of engines to monitor. Each engine needs about three file descriptors, and a process has only
/// 1,024 by default.
const MAX_ENGINES: usize = 200;
/// The path of the metrics history, which both engines and fleetd serve.
const HISTORY: &str = "/metrics/history";
const DISK_QUERY: &str = "kind=machine&seconds=30";
const DISK_INTERVAL: Duration = Duration::from_secs(20);

/// The state that the collector tasks share.
#[derive(Clone)]
struct Collector {
    observations: mpsc::Sender<Observation>,
    /// Signals anything that may have changed a swarm task. This is needed because Docker's events do not cover tasks.
    swarm_changed: watch::Sender<()>,
    workstation: Option<Arc<dyn Workstation>>,
}

impl Collector {
    async fn report(&self, observation: Observation) {
        let _ = self.observations.send(observation).await;
    }

    async fn report_disk(&self, machine: &str, history: History) {
        let used = history.series.first().and_then(|series| series.disk.iter().flatten().next_back());
        if let Some(used) = used
            && history.disk_total > 0
        {
            let percent = (f64::from(*used) * 100.0 / history.disk_total as f64) as u8;
            self.report(Observation::Disk(machine.to_owned(), percent)).await;
        }
    }
}

/// Starts and stops tasks as the topology changes.
pub(crate) async fn supervise(
    mut topologies: watch::Receiver<Topology>,
    observations: mpsc::Sender<Observation>,
    workstation: Option<Arc<dyn Workstation>>,
) {
    let collector = Collector { observations, swarm_changed: watch::Sender::new(()), workstation };
    let mut engines: BTreeMap<String, (Arc<Machine>, JoinSet<()>)> = BTreeMap::new();
    let mut cluster: Option<(Arc<Cluster>, JoinSet<()>)> = None;
    loop {
        let mut topology = topologies.borrow_and_update().clone();
        let followed = topology.machines.iter().filter(|(_, it)| it.engine.is_some() || it.probe.is_some());
        if followed.clone().count() > MAX_ENGINES {
            topology.notice = format!("Only the engines of {MAX_ENGINES} machines are followed.");
        }
        let followed: BTreeMap<_, _> = followed.take(MAX_ENGINES).collect();
        engines.retain(|id, (old, _)| followed.get(id).is_some_and(|new| Arc::ptr_eq(old, new)));
        cluster =
            cluster.filter(|(old, _)| topology.cluster.as_ref().is_some_and(|new| Arc::ptr_eq(old, new)));
        collector
            .report(Observation::Topology(topology.clone(), followed.keys().copied().cloned().collect()))
            .await;
        for (id, machine) in followed {
            let task = || collector.clone().follow_engine(id.clone(), Arc::clone(machine));
            engines.entry(id.clone()).or_insert_with(|| (Arc::clone(machine), JoinSet::from_iter([task()])));
        }
        if let (None, Some(new)) = (&cluster, topology.cluster) {
            cluster = Some((Arc::clone(&new), JoinSet::from_iter([collector.clone().follow_cluster(new)])));
        }
        if topologies.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}
