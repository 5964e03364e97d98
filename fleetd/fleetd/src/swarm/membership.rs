//! Provides the control API with the list of managers and the cluster's key, and approves or rejects changes to nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};

use anyhow::{Context as _, bail};
use cluster_core::roles;
use fleet_join::MemberRole;
use swarm_api::agent::LogSource;
use swarm_api::{ApiError, ManagerStatus, NodeRole, Reachability};
use swarm_control::{BoxFuture, Host};
use swarm_node::Key;
use swarm_node::cluster::Cluster;
use tokio::sync::watch;

use super::error::classify;
use super::{Result, Setup};
use crate::api::Api;
use crate::api::reply::Reply;

/// The text that lists the possible reasons why a node has not reported its root CAs.
pub(super) const UNMANAGED: &str = "it is still starting, runs an older release (see `rmachine upgrade`), or has \
                                    daemons that were configured by hand";

pub(super) struct Membership {
    pub(super) setup: Setup,
    pub(super) api: Api,
    pub(super) cluster: Cluster,
    /// The managers as last read, which stay available while the store does not answer.
    pub(super) managers: watch::Sender<BTreeMap<String, SocketAddr>>,
    pub(super) data_key: OnceLock<Key>,
    this: Weak<Self>,
}

impl Membership {
    pub(super) fn new(setup: Setup, api: Api, client: kv_client::Client) -> Arc<Self> {
        let (managers, data_key) = Default::default();
        Arc::new_cyclic(|this| Self {
            setup,
            api,
            cluster: Cluster(client),
            managers,
            data_key,
            this: this.clone(),
        })
    }

    pub(super) async fn read_managers(&self) -> Result<BTreeMap<String, SocketAddr>> {
        let managers = self.cluster.managers().await?;
        self.managers.send_replace(managers.clone());
        Ok(managers)
    }

    pub(super) fn data_key(&self) -> Result<&Key> {
        self.data_key.get().context("this manager is still being prepared")
    }

    /// Returns each manager's status. The manager that runs the scheduler is reported as the leader. A manager counts
    /// as reachable while its machine's lease is alive.
    pub(super) async fn manager_statuses(&self) -> Result<BTreeMap<String, ManagerStatus>> {
        let leader = self.api.registry.leader().await?;
        let mut statuses = BTreeMap::new();
        for (machine, address) in self.read_managers().await? {
            let alive = machine == self.api.machine || self.api.registry.is_alive(&machine).await?;
            let reachability = if alive { Reachability::Reachable } else { Reachability::Unreachable };
            let leader = leader.as_ref() == Some(&machine);
            statuses.insert(machine, ManagerStatus { leader, reachability, addr: address.to_string() });
        }
        Ok(statuses)
    }

    async fn check_role_change(&self, machine: &str, role: NodeRole) -> Result<()> {
        let is_first_change = self.cluster.role(machine).await?.is_none();
        if is_first_change && !self.cluster.reports().await?.contains_key(machine) {
            bail!(ApiError::precondition(format!("this node cannot change its role: {UNMANAGED}")));
        }
        let statuses = self.manager_statuses().await?.into_iter();
        let listed =
            statuses.map(|(manager, it)| (manager, it.reachability == Reachability::Reachable)).collect();
        if role == NodeRole::Worker && !roles::can_spare(machine, &listed) {
            bail!(ApiError::precondition(
                "can't remove member from the raft: this would result in a loss of quorum"
            ));
        }
        if is_first_change {
            // Record the current role. From now on, the leader keeps the recorded role in step with the node's spec.
            let present = if role == NodeRole::Worker { MemberRole::Manager } else { MemberRole::Worker };
            self.cluster.set_role(machine, present).await?;
        }
        Ok(())
    }

    async fn remove(&self, machine: &str) -> Result<()> {
        let node = self.api.node().context("this node has left the swarm")?;
        node.change_node(machine, roles::REMOVE).await
    }
}

impl Host for Membership {
    fn seal(&self, id: &str, plain: &[u8]) -> Result<Vec<u8>, ApiError> {
        self.data_key().map(|key| key.seal(id, plain)).map_err(classify)
    }

    fn open(&self, id: &str, sealed: &[u8]) -> Result<Vec<u8>, ApiError> {
        self.data_key().and_then(|key| key.open(id, sealed)).map_err(classify)
    }

    fn managers(&self) -> BoxFuture<'_, BTreeMap<String, ManagerStatus>> {
        let unknown = |(machine, address): (&String, &SocketAddr)| {
            (machine.clone(), ManagerStatus { addr: address.to_string(), ..ManagerStatus::default() })
        };
        Box::pin(async move {
            self.manager_statuses()
                .await
                .unwrap_or_else(|_| self.managers.borrow().iter().map(unknown).collect())
        })
    }

    fn before_role_change<'a>(
        &'a self,
        machine: &'a str,
        role: NodeRole,
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move { self.check_role_change(machine, role).await.map_err(classify) })
    }

    fn before_removal<'a>(&'a self, machine: &'a str) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move { self.remove(machine).await.map_err(classify) })
    }

    fn logs(&self, query: &str, tty: bool, tasks: watch::Receiver<Vec<LogSource>>) -> Reply {
        let this = self.this.clone();
        let fetch: swarm_agent::logs::Fetch = Arc::new(move |machine, path| {
            let this = this.upgrade();
            Box::pin(async move {
                let this = this.ok_or("this node has left the swarm")?;
                this.fetch_logs(&machine, &path).await.map_err(|error| format!("{error:#}"))
            })
        });
        swarm_agent::logs::gather(query, tty, tasks, fetch)
    }
}
