//! The node's state for `docker info`. It answers in time also without a quorum.

use std::sync::atomic::Ordering;
use std::time::Duration;

use swarm_api::node_id;
use swarm_node::wire::{Info, ManagerInfo, RemoteManager};

use super::error::{NO_QUORUM, classify};
use super::{Node, Result};

const TIMEOUT: Duration = Duration::from_secs(2);
const TWO_MANAGERS: &str = "WARNING: Running Swarm in a two-manager configuration. Both must run for the swarm to be \
                            managed: add a third manager, or demote one.";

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
        } else if self.is_manager() {
            match tokio::time::timeout(TIMEOUT, self.manager_info()).await {
                Ok(Ok(manager)) => info.manager = Some(manager),
                Ok(Err(error)) => info.error = classify(error).message,
                Err(_) => info.error = NO_QUORUM.into(),
            }
        }
        let managers = self.membership.managers.borrow();
        let managers = managers
            .iter()
            .map(|(machine, it)| RemoteManager { node_id: node_id(machine), addr: it.to_string() });
        Info { remote_managers: Some(managers.collect()), ..info }
    }

    async fn manager_info(&self) -> Result<ManagerInfo> {
        self.prepare().await?;
        let managers = self.membership.read_managers().await?.len();
        Ok(ManagerInfo {
            nodes: self.control.nodes().await?.len(),
            managers,
            cluster: self.record().await?.swarm,
            warnings: (managers == 2).then_some(TWO_MANAGERS).into_iter().collect(),
        })
    }
}
