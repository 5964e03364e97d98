//! Reports the node's state for `docker info`. The response arrives in time even without a quorum.

use std::sync::atomic::Ordering;
use std::time::Duration;

use fleet_api::health::{NO_QUORUM, SLOW_STORE};
use swarm_api::node_id;
use swarm_node::wire::{Info, ManagerInfo, RemoteManager};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::error::classify;
use super::{Node, Result};

const TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a read while the store has a leader. It is shorter than rmachine's own timeout of four seconds.
const SLOW_TIMEOUT: Duration = Duration::from_secs(3);
const TWO_MANAGERS: &str = "WARNING: Running Swarm in a two-manager configuration. Both must run for the swarm to be \
                            managed: add a third manager, or demote one.";
const PORT_TAKEN: &str = "WARNING: This manager cannot listen on port 2377; \"journalctl -u fleet\" says why. Until it \
                          can, nodes join at the address that \"docker swarm join-token\" prints.";

impl Node {
    pub(super) async fn info(&self) -> Info {
        let mut info = Info {
            node_id: node_id(self.machine()),
            node_addr: self.membership.setup.address.ip().to_string(),
            local_node_state: "active",
            control_available: self.is_manager(),
            ..Info::default()
        };
        if self.removed.load(Ordering::Relaxed) {
            info.local_node_state = "error";
            info.error =
                "This node was removed from the swarm. Use \"docker swarm leave\", then join again.".into();
        } else {
            let (mut problems, agent, manager) =
                tokio::join!(self.problems(), self.agent_problem(), self.manager_info());
            // With an invalid certificate, nothing on this node can reach the store.
            if self.certificate_problem().is_some() {
                info.local_node_state = "error";
            } else if let Err(error) = &manager {
                problems.extend((!problems.iter().any(|it| it.starts_with(error))).then(|| error.clone()));
            } else {
                problems.extend(agent);
            }
            info.manager = manager.unwrap_or_default();
            info.error = problems.join(" ");
        }
        let managers = self.membership.managers.borrow();
        let managers = managers
            .iter()
            .map(|(machine, it)| RemoteManager { node_id: node_id(machine), addr: it.to_string() });
        Info { remote_managers: Some(managers.collect()), ..info }
    }

    /// Returns the manager's part of `docker info`, or `None` on a worker.
    async fn manager_info(&self) -> Result<Option<ManagerInfo>, String> {
        if !self.is_manager() {
            return Ok(None);
        }
        let info = tokio::select! {
            biased;
            info = self.read_manager_info() => info,
            problem = self.explain_silence() => return Err(problem.to_owned()),
        };
        info.map(Some).map_err(|error| classify(error).message)
    }

    /// Waits until the read timeout has passed, and returns why the store has not answered: it has no quorum, or it is
    /// slow. The cause is found from a member's status, which is available without a quorum.
    async fn explain_silence(&self) -> &'static str {
        let deadline = Instant::now() + SLOW_TIMEOUT;
        sleep(TIMEOUT).await;
        let status = timeout_at(deadline, self.membership.cluster.client().status()).await;
        if !matches!(status, Ok(Ok(status)) if status.leader != 0) {
            return NO_QUORUM;
        }
        sleep_until(deadline).await;
        SLOW_STORE
    }

    async fn read_manager_info(&self) -> Result<ManagerInfo> {
        self.prepare().await?;
        // Reads that arrive together share one round between the members.
        let (managers, nodes, record) =
            tokio::join!(self.membership.read_managers(), self.control.nodes(), self.record());
        let managers = managers?.len();
        Ok(ManagerInfo {
            nodes: nodes?.len(),
            managers,
            cluster: record?.swarm,
            warnings: [
                (managers == 2, TWO_MANAGERS),
                (self.lacks_default_port.load(Ordering::Relaxed), PORT_TAKEN),
            ]
            .into_iter()
            .filter_map(|(applies, warning)| applies.then_some(warning))
            .collect(),
        })
    }
}
