//! Stops pods when their machine shuts down. The pods stay assigned to their node, and kubelet restarts them after the
//! boot.
//!
//! kubelet has already exited during a shutdown, so the engine runs each container's `preStop` command, sends its stop
//! signal, and waits for its grace period. The exits are not recorded, because a Job that exits with 0 on the signal
//! must not count as completed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use engine_daemon::{BoxFuture, cannot_react};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::proto::ExecSyncRequest;
use crate::state::Container;
use crate::{Cri, streaming};

/// The annotation in which kubelet records a container's grace period.
const GRACE_PERIOD: &str = "io.kubernetes.pod.terminationGracePeriod";
const PRE_STOP: &str = "io.kubernetes.container.preStopHandler";
const DEFAULT_GRACE: u64 = 30;
/// The maximum number of seconds by which a pod can delay a shutdown.
const LONGEST_GRACE: u64 = 300;
/// The time that a container still gets if its `preStop` command used up the grace period, as in kubelet.
const SHORTEST_GRACE: Duration = Duration::from_secs(2);
/// The extra time reserved for the engine's own shutdown.
const MARGIN: Duration = Duration::from_secs(20);

impl Cri {
    /// Stops all containers gracefully if the machine is shutting down. Containers that are still running afterwards
    /// end when the machine powers off.
    ///
    /// `is_machine_stopping` is awaited only if containers are running. `extend_timeout` is called with the longest
    /// time that stopping may take.
    pub fn wind_down(
        self: &Arc<Self>,
        is_machine_stopping: BoxFuture<'static, bool>,
        extend_timeout: fn(Duration),
    ) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut running = self.containers();
            running.retain(|container| container.program().is_some());
            let Some(longest) = running.iter().map(|it| grace(&it.config.annotations)).max() else { return };
            if !is_machine_stopping.await {
                return;
            }
            tracing::info!("the machine is going down; stopping all pods");
            extend_timeout(longest + MARGIN);
            self.is_going_down.store(true, Ordering::Relaxed);
            let mut stops = JoinSet::new();
            for container in running {
                stops.spawn(stop(self.clone(), container));
            }
            while stops.join_next().await.is_some() {}
        })
    }
}

async fn stop(cri: Arc<Cri>, container: Arc<Container>) {
    let Some(program) = container.program() else { return };
    let began = std::time::Instant::now();
    let grace = grace(&container.config.annotations);
    if let Some(cmd) = pre_stop(&container.config.annotations) {
        let request = ExecSyncRequest { container_id: container.id.clone(), cmd, timeout: 0 };
        // A hook that fails does not keep its container running.
        let _ = timeout(grace, streaming::exec_sync(&cri, request)).await;
    }
    let is_deaf = cannot_react(program.pid(), container.stop_signal);
    if program.signal(None, container.stop_signal).await.is_ok() && !is_deaf {
        let left = grace.saturating_sub(began.elapsed()).max(SHORTEST_GRACE);
        if timeout(left, program.wait()).await.is_err() {
            tracing::warn!(
                container = container.id,
                "a pod's container has not ended within its grace period"
            );
        }
    }
    // Kill any remaining processes, or the host's shutdown would wait for them again. They may have exited already.
    let _ = program.kill_all();
}

fn grace(annotations: &BTreeMap<String, String>) -> Duration {
    let seconds = annotations.get(GRACE_PERIOD).and_then(|text| text.parse::<u64>().ok());
    Duration::from_secs(seconds.unwrap_or(DEFAULT_GRACE).min(LONGEST_GRACE))
}

/// Returns a container's `preStop` command. Sleep and HTTP hooks are skipped: they exist for the sake of the pod's
/// clients, and those clients are about to lose the whole machine anyway.
fn pre_stop(annotations: &BTreeMap<String, String>) -> Option<Vec<String>> {
    let handler: Value = serde_json::from_str(annotations.get(PRE_STOP)?).ok()?;
    handler["exec"]["command"].as_array()?.iter().map(|word| word.as_str().map(str::to_owned)).collect()
}
