//! Runs the agent that turns tasks into containers, until the node is removed from the swarm or fleetd ends.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use backoff::Backoff;
use bytes::Bytes;
use http::Method;
use swarm_agent::departure;
use swarm_node::hosted::services;

use super::{Node, PEER_PATH, Result};
use crate::api::is_removal_notice;
use crate::member::LeaseView;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The pauses between the questions whether this node was removed. Each costs a TLS handshake with a manager.
const QUERY_PAUSES: Backoff = Backoff::from_millis(2000, 20_000);

impl Node {
    pub(crate) async fn run_agent(self: Arc<Self>, mut lease: LeaseView, ttl: Duration) {
        while self.lacks_engine() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        // If another machine already has this machine's id, this machine gets no lease and must not run the other's
        // tasks.
        while lease.wait_for(Option::is_some).await.is_ok() {
            self.removed.store(false, Ordering::Relaxed);
            let client = self.membership.cluster.client().clone();
            let address = self.membership.setup.data_address;
            let socket = self.membership.engine_socket();
            let (stalls, stalled) = tokio::sync::watch::channel(Default::default());
            let copies =
                replication_agent::run_until_reset(client.clone(), self.machine(), address, socket, stalls);
            let images = self.image_provider();
            let tasks = swarm_agent::run_with_stalls(
                self.agent_config(),
                client,
                ttl,
                images,
                lease.clone(),
                stalled,
            );
            let must_reset = tokio::select! {
                () = tasks => false,
                () = self.until_removed(&lease) => false,
                () = copies => true,
            };
            if must_reset {
                self.reset_for_lost_volume().await;
                continue;
            }
            tracing::warn!("this node was removed from the swarm: its tasks stop");
            self.removed.store(true, Ordering::Relaxed);
            remove_tasks(&self.membership.engine_socket()).await;
        }
    }

    /// Returns whether this node has no engine for its tasks. That is the case if the host's engine belongs to a
    /// separate swarm, because the engine then runs only that swarm's tasks.
    pub(super) fn lacks_engine(&self) -> bool {
        let setup = &self.membership.setup;
        !setup.standalone && setup.directory.join("node.sock").exists()
    }

    /// Handles the swarm tasks at shutdown, after the agent has ended. Other nodes must not start tasks that still run
    /// here. The node therefore either stops its tasks or, if `tasks_stay` is set, leaves them running and keeps them
    /// assigned to itself. It always stops them if the whole machine is shutting down or its disk has failed.
    pub(super) async fn depart(&self, tasks_stay: bool) {
        if self.lacks_engine() {
            return;
        }
        let socket = self.membership.engine_socket();
        let client = self.membership.cluster.client();
        let has_failed_disk = std::path::Path::new(filesystem_errors::FAILURE_FILE).exists();
        if has_failed_disk || services::is_shutting_down().await {
            self.stop_tasks().await;
            replication_agent::release_all().await;
        } else if tasks_stay || !self.stop_tasks().await {
            return departure::hold_tasks(&socket, self.machine(), client).await;
        }
        departure::close_ports(&socket).await;
    }

    /// Stops the node's tasks, and returns whether all have stopped.
    pub(crate) async fn stop_tasks(&self) -> bool {
        let socket = self.membership.engine_socket();
        let stopped = departure::stop_tasks(&socket, self.machine(), self.membership.cluster.client()).await;
        stopped.inspect_err(|error| tracing::info!(%error, "could not stop this node's tasks")).is_ok()
    }

    fn agent_config(self: &Arc<Self>) -> swarm_agent::Config {
        let node = Arc::clone(self);
        let setup = &self.membership.setup;
        swarm_agent::Config {
            machine: self.machine().to_owned(),
            engine_socket: self.membership.engine_socket(),
            address: setup.address.ip(),
            data_address: setup.data_address,
            secrets: Arc::new(move |task, id| {
                let node = Arc::clone(&node);
                Box::pin(
                    async move { node.fetch_data(&task, &id).await.map_err(|error| format!("{error:#}")) },
                )
            }),
        }
    }

    async fn fetch_data(&self, task: &str, id: &str) -> Result<Bytes> {
        if self.is_manager() {
            self.prepare().await?;
            return Ok(self.control.secret_for(self.machine(), task, id).await?);
        }
        self.membership.call_manager(Method::GET, &format!("{PEER_PATH}data/{task}/{id}"), Bytes::new()).await
    }

    async fn until_removed(&self, lease: &LeaseView) {
        let mut lease = lease.clone();
        let mut pauses = QUERY_PAUSES;
        loop {
            if lease.borrow().is_some() {
                pauses.reset();
            }
            let is_lost = lease.wait_for(Option::is_none).await.is_ok();
            if is_lost && self.was_removed().await {
                return;
            }
            tokio::time::sleep(pauses.pause()).await;
        }
    }

    /// Asks a manager whether this node was removed. The store cannot be asked, because it rejects a removed node's
    /// revoked certificate.
    async fn was_removed(&self) -> bool {
        let answer =
            self.membership.call_manager(Method::GET, "/fleet/v1/join/authority", Bytes::new()).await;
        answer.is_err_and(|error| is_removal_notice(&error.to_string()))
    }

    /// Removes the swarm's tasks at shutdown if this machine has left the cluster.
    pub(crate) async fn remove_tasks_if_removed(&self) {
        if tokio::time::timeout(POLL_INTERVAL, self.was_removed()).await == Ok(true) {
            remove_tasks(&self.membership.engine_socket()).await;
        }
    }
}

/// Removes the containers of tasks, the swarm's networks and its published ports.
pub(super) async fn remove_tasks(engine: &std::path::Path) {
    if let Err(error) = swarm_agent::leave(engine).await {
        tracing::warn!(%error, "containers or networks of the swarm are left");
    }
}
