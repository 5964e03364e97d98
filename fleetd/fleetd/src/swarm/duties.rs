//! What managers keep in step: each its own entries, the leader the roles of nodes and a root rotation.

use std::time::Duration;

use anyhow::Context as _;
use fleet_join::MemberRole;
use swarm_api::{Availability, NodeRole};
use swarm_node::record::Record;
use swarm_node::spec::{DEFAULT_CERT_EXPIRY, new_swarm};

use super::{HANDOVER, Node, Result};

pub(super) const RETRY_DELAY: Duration = Duration::from_millis(500);
/// For what is not watched: a new leader, a machine that rmachine removed.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// Changes that come close together cost one pass.
const DEBOUNCE: Duration = Duration::from_millis(200);

impl Node {
    /// Creates the swarm's record if this is its first manager, and enters this manager. Succeeds once.
    pub(super) async fn prepare(&self) -> Result<()> {
        self.membership.api.format.check().await?;
        if !self.prepared.initialized() {
            // Without a quorum, callers must not wait for each other's time-outs.
            self.membership.cluster.record().await?;
        }
        self.prepared.get_or_try_init(|| Box::pin(self.enter_manager())).await.copied()
    }

    async fn enter_manager(&self) -> Result<()> {
        let (setup, cluster) = (&self.membership.setup, &self.membership.cluster);
        let authority = self.authority()?;
        let default = (new_swarm(&Default::default())?, Availability::Active);
        let (swarm, availability) = setup.initial.clone().unwrap_or(default);
        if cluster.record().await?.is_none() {
            cluster.save(&Record::new(swarm, &authority, setup.standalone)).await?;
        }
        let record = self.record().await?;
        let _ = self.membership.data_key.set(record.data_key(&authority)?);
        let encrypted = swarm_agent::encrypts_by_default(setup.data_address);
        self.control.configure_with(record.swarm, encrypted).await?;
        self.control.register_node(self.machine(), NodeRole::Manager, availability).await?;
        if cluster.role(self.machine()).await?.is_none() {
            // The leader takes a machine that it sees first for a worker.
            self.control.set_role(self.machine(), NodeRole::Manager).await?;
            if setup.standalone {
                cluster.set_role(self.machine(), MemberRole::Manager).await?;
            }
        }
        cluster.add_manager(self.machine(), setup.address).await
    }

    pub(super) async fn record(&self) -> Result<Record> {
        self.membership.cluster.record().await?.context("the swarm's record is missing from the store")
    }

    /// Runs until it is cancelled.
    pub(super) async fn perform_duties(&self) {
        let (mut cluster, mut nodes) = (self.changed.subscribe(), self.control.nodes_changed());
        loop {
            let outcome = if self.is_manager() { self.duties().await } else { Ok(IDLE_INTERVAL) };
            let delay = outcome.unwrap_or_else(|error| {
                tracing::debug!(error = %format!("{error:#}"), "membership is not in step; trying again");
                RETRY_DELAY
            });
            tokio::select! {
                _ = cluster.changed() => {}
                _ = nodes.changed() => {}
                () = tokio::time::sleep(delay) => {}
            }
            tokio::time::sleep(DEBOUNCE).await;
        }
    }

    /// One pass; returns when the next is due.
    async fn duties(&self) -> Result<Duration> {
        self.prepare().await?;
        if self.membership.api.registry.leader().await?.as_deref() != Some(self.machine()) {
            return Ok(IDLE_INTERVAL);
        }
        self.align_roles().await?;
        self.readmit().await?;
        let record = self.record().await?;
        if !record.swarm.root_rotation_in_progress {
            return Ok(IDLE_INTERVAL);
        }
        self.advance_rotation(record).await?;
        Ok(DEBOUNCE)
    }

    /// A demoted manager leaves the store before it learns of its new role, so that it never stops while it votes.
    async fn align_roles(&self) -> Result<()> {
        let cluster = &self.membership.cluster;
        let (roles, managers) = (cluster.roles().await?, cluster.managers().await?);
        for (machine, node) in self.control.nodes().await? {
            let Some(role) = roles.get(&machine) else {
                let is_down = node.status.state != swarm_api::NodeState::Ready;
                if is_down && self.membership.api.registry.is_removed(&machine).await? {
                    cluster.forget(&machine).await?;
                    self.control.forget_node(&machine).await?;
                }
                continue;
            };
            let desired = match node.spec.role {
                NodeRole::Manager => MemberRole::Manager,
                NodeRole::Worker => MemberRole::Worker,
            };
            if desired == MemberRole::Worker && managers.contains_key(&machine) {
                self.membership.retire_manager(&machine).await?;
            }
            if desired != *role {
                cluster.set_role(&machine, desired).await?;
                tracing::info!(%machine, role = %desired, "role changed");
            }
        }
        Ok(())
    }

    /// For a manager whose member of the store was removed: waits for what follows a demotion or a removal.
    pub(super) async fn stays_manager(&self) -> Result<bool> {
        tokio::time::sleep(HANDOVER).await;
        let role = self.control.nodes().await?.get(self.machine()).map(|node| node.spec.role);
        Ok(role == Some(NodeRole::Manager)
            && !self.membership.api.registry.is_removed(self.machine()).await?)
    }

    /// A hosted machine that an administrator removes or admits anew has the role of its next certificate.
    pub(crate) async fn reset_role(&self, machine: &str) -> Result<()> {
        let cluster = &self.membership.cluster;
        let Some(role) = cluster.role(machine).await?.filter(|_| !swarm_node::is_standalone(machine)) else {
            return Ok(());
        };
        if role == MemberRole::Manager {
            self.control.set_role(machine, NodeRole::Worker).await?;
            self.membership.retire_manager(machine).await?;
        }
        cluster.clear_role(machine).await
    }

    /// A hosted worker that was removed and has joined again has its former id.
    async fn readmit(&self) -> Result<()> {
        let returned = self.control.read(|state| {
            Ok(Vec::from_iter(state.presences.keys().filter(|it| state.removed.contains(*it)).cloned()))
        });
        for machine in returned.await? {
            let registered = self.membership.api.registry.machine(&machine).await?;
            if registered.is_some_and(|it| !it.signs)
                && !self.membership.api.registry.is_removed(&machine).await?
            {
                self.control.register_node(&machine, NodeRole::Worker, Availability::Active).await?;
            }
        }
        Ok(())
    }

    async fn advance_rotation(&self, mut record: Record) -> Result<()> {
        let cluster = &self.membership.cluster;
        let (mut known, mut reports) = (cluster.reports().await?, Vec::new());
        for machine in self.control.nodes().await?.keys() {
            // A node that left is listed until `node rm`.
            if !self.membership.api.registry.is_removed(machine).await? {
                reports.push(known.remove(machine).unwrap_or_default());
            }
        }
        if record.advance_rotation(&reports) && cluster.save(&record).await? {
            self.control.configure(record.swarm.clone()).await?;
            self.join_tokens(&record, &[]).await?;
        }
        Ok(())
    }

    /// What the swarm decides about a machine's next certificate: its role, and how long it is valid.
    pub(crate) async fn certificate_terms(
        &self,
        machine: &str,
    ) -> Result<(Option<MemberRole>, Option<time::Duration>)> {
        let cluster = &self.membership.cluster;
        let expiry = cluster.record().await?.map(|record| record.swarm.spec.ca_config.node_cert_expiry);
        let life = expiry.filter(|it| *it != DEFAULT_CERT_EXPIRY).map(time::Duration::nanoseconds);
        Ok((cluster.role(machine).await?, life))
    }
}
