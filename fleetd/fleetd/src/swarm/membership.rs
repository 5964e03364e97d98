//! Provides the control API with the list of managers and the cluster's key, and approves or rejects changes to nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use anyhow::{Context as _, bail};
use cluster_core::roles;
use fleet_join::MemberRole;
use swarm_api::agent::LogSource;
use swarm_api::{ApiError, ManagerStatus, NodeRole, Reachability};
use swarm_control::{BoxFuture, Host};
use swarm_node::Key;
use swarm_node::cluster::Cluster;
use swarm_node::data_keys::DataKeys;
use swarm_node::record::Record;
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
    /// The data keys as last read.
    data_keys: watch::Sender<Option<DataKeys>>,
    this: Weak<Self>,
}

impl Membership {
    pub(super) fn new(setup: Setup, api: Api, client: kv_client::Client) -> Arc<Self> {
        let (managers, data_keys) = Default::default();
        Arc::new_cyclic(|this| Self {
            setup,
            api,
            cluster: Cluster(client),
            managers,
            data_keys,
            this: this.clone(),
        })
    }

    pub(super) async fn read_managers(&self) -> Result<BTreeMap<String, SocketAddr>> {
        let managers = self.cluster.managers().await?;
        self.managers.send_replace(managers.clone());
        Ok(managers)
    }

    pub(super) async fn read_data_keys(&self) -> Result<DataKeys> {
        let own = self.api.signer().into_authority().context("this node does not hold the CA's key")?;
        let keys = self.cluster.data_keys(&own).await?;
        self.data_keys.send_replace(Some(keys.clone()));
        Ok(keys)
    }

    /// Returns the data key of `record`. In the middle of a restore, this manager's CA may not open the record, and the
    /// last known key stands in.
    pub(super) fn data_key(&self, record: &Record) -> Result<Key> {
        match self.api.signer().authority().and_then(|own| record.data_key(own).ok()) {
            Some(key) => Ok(key),
            None => Ok(self.known_keys()?.present().clone()),
        }
    }

    fn known_keys(&self) -> Result<DataKeys> {
        self.data_keys.borrow().clone().context("this manager is still being prepared")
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
        self.known_keys().map(|keys| keys.present().seal(id, plain)).map_err(classify)
    }

    fn open(&self, id: &str, sealed: &[u8]) -> Result<Vec<u8>, ApiError> {
        self.known_keys().and_then(|keys| keys.open(id, sealed)).map_err(classify)
    }

    fn reload_keys(&self) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(async move { self.read_data_keys().await.map(drop).map_err(classify) })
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
