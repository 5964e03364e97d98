//! Resets a machine that has lost a replicated volume to its other copy.
//!
//! The kernel holds back that volume's writes for good, so its tasks cannot end, and an orderly shutdown would hang.

use std::time::Duration;

use cluster_core::quorum::is_majority;
use rustix::system::{RebootCommand, reboot};
use swarm_agent::departure;
use swarm_api::NodeRole;
use swarm_core::State;
use tokio::time::{sleep, timeout};

use crate::swarm::Node;

/// How long the other tasks get to stop. All of it may pass, because the volume's own tasks may never stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const SYNC_TIMEOUT: Duration = Duration::from_secs(20);
const QUORUM_INTERVAL: Duration = Duration::from_secs(2);

impl Node {
    /// Leaves the routing mesh, stops the tasks, and resets. Call it after the agent has ended. Returns only on failure.
    pub(in crate::swarm) async fn reset_for_lost_volume(&self) {
        tracing::warn!("this machine has lost a replicated volume to its other copy, and resets itself");
        departure::close_ports(&self.membership.engine_socket()).await;
        // Whatever still runs afterwards ends with the reset.
        let _ = timeout(STOP_TIMEOUT, self.stop_tasks()).await;
        // `sync` would wait for the suspended volume too.
        let sync = tokio::task::spawn_blocking(|| -> std::io::Result<()> {
            Ok(rustix::fs::syncfs(std::fs::File::open("/var/lib")?)?)
        });
        if !matches!(timeout(SYNC_TIMEOUT, sync).await, Ok(Ok(Ok(())))) {
            tracing::warn!("could not sync the state disk before the reset");
        }
        // The leader has checked this too, but another manager may have failed while the tasks stopped.
        while self.is_manager() && !self.control.read(|it| Ok(self.is_spare_voter(it))).await.unwrap_or(false)
        {
            sleep(QUORUM_INTERVAL).await;
        }
        if let Err(error) = reboot(RebootCommand::Restart) {
            tracing::error!(%error, "could not reset the machine");
        }
    }

    fn is_spare_voter(&self, state: &State) -> bool {
        let managers = || state.nodes.iter().filter(|(_, node)| node.spec.role == NodeRole::Manager);
        let others = managers().filter(|(id, _)| *id != self.machine() && state.presences.contains_key(*id));
        is_majority(others.count(), managers().count())
    }
}
