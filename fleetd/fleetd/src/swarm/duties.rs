//! The managers' recurring duties. Each manager maintains its own entries, and the leader also applies role changes and
//! advances root rotations.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use backoff::Backoff;
use cluster_core::Role;
use cluster_core::roles::{self, Step};
use fleet_join::MemberRole;
use swarm_api::{Availability, NodeRole};
use swarm_core::timeouts::Timeouts;
use swarm_node::record::Record;
use swarm_node::spec::{DEFAULT_CERT_EXPIRY, new_swarm};
use swarm_node::{Key, exposed, voters};

use super::{Node, Result, core_role, member_role};
use crate::signer::Signer;
use crate::tick;

pub(super) const RETRIES: Backoff = Backoff::from_millis(500, 2000);
/// How often the leader asks its member of the store whether anything has changed that it does not watch, such as
/// rmachine's removal of a machine. The question involves no other member.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The window in which changes are collected, so that they cause only one pass.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// When the leader's next pass is due, unless something changes.
enum Next {
    Idle,
    Soon,
}

impl Node {
    /// Adds this node to the list of managers. The swarm's first manager also creates the swarm's record. After one
    /// success, further calls do nothing.
    pub(super) async fn prepare(&self) -> Result<()> {
        self.membership.api.format.check().await?;
        if !self.prepared.initialized() {
            // Without a quorum, callers must not wait for each other's time-outs.
            self.membership.cluster.record().await?;
        }
        self.prepared.get_or_try_init(|| Box::pin(self.enter_manager())).await.copied()
    }

    async fn enter_manager(&self) -> Result<()> {
        let setup = &self.membership.setup;
        let cluster = &self.membership.cluster;
        let authority = self.authority()?;
        let default = (new_swarm(&Default::default())?, Availability::Active);
        let (swarm, availability) = setup.initial.clone().unwrap_or(default);
        if cluster.record().await?.is_none() {
            cluster.save(&Record::new(swarm, &authority, setup.standalone)).await?;
        }
        let record = self.record().await?;
        self.membership.read_data_keys().await?;
        let is_requested = !setup.standalone && swarm_node::hosted::settings::encrypts_overlays();
        let encrypted = swarm_agent::encrypts_by_default(setup.data_address)
            || is_requested && swarm_agent::has_wireguard();
        self.control.configure_with(record.swarm, encrypted).await?;
        self.control.register_node(self.machine(), NodeRole::Manager, availability).await?;
        if cluster.role(self.machine()).await?.is_none() {
            // If the leader saw this machine before the registration above, it has recorded the machine as a worker.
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

    pub(super) async fn read_unlock_key(&self) -> Result<Option<Key>> {
        let record = self.record().await?;
        record.unlock_key(&self.membership.data_key(&record)?)
    }

    /// Makes this manager known to the swarm.
    pub(super) async fn prepare_manager(&self) {
        self.membership.api.until_signer(Signer::signs).await;
        let mut retries = RETRIES;
        while let Err(error) = self.prepare().await {
            tracing::debug!(error = %format!("{error:#}"), "this manager is not listed; trying again");
            tokio::time::sleep(retries.pause()).await;
        }
    }

    /// Repeats the leader's duties until it is cancelled.
    pub(crate) async fn lead_duties(self: Arc<Self>) -> Infallible {
        let mut cluster = self.changed.subscribe();
        let mut nodes = self.control.nodes_changed();
        let mut revisions = [0; 2];
        let mut retries = RETRIES;
        loop {
            let outcome = if self.is_manager() { self.duties(&mut revisions).await } else { Ok(Next::Idle) };
            if outcome.is_ok() {
                retries.reset();
            }
            let next_pass = async {
                match outcome {
                    Ok(Next::Idle) => tick::next(IDLE_INTERVAL).await,
                    Ok(Next::Soon) => tokio::time::sleep(2 * DEBOUNCE).await,
                    Err(error) => {
                        tracing::debug!(error = %format!("{error:#}"), "membership is not in step; trying again");
                        tokio::time::sleep(retries.pause()).await;
                    }
                }
            };
            tokio::select! {
                _ = cluster.changed() => {}
                _ = nodes.changed() => {}
                () = next_pass => continue,
            }
            revisions = [0; 2];
            tokio::time::sleep(DEBOUNCE).await;
        }
    }

    /// Performs the leader's duties once.
    ///
    /// `revisions` holds the store revisions at which the leader's last two complete passes began. If both equal the
    /// current revision, nothing has changed and this pass is skipped. Two passes are required because the first may
    /// have worked from an outdated copy of the state.
    async fn duties(&self, revisions: &mut [i64; 2]) -> Result<Next> {
        self.prepare().await?;
        let cluster = &self.membership.cluster;
        let revision = cluster.client().status().await?.header.unwrap_or_default().revision;
        if *revisions == [revision; 2]
            || self.membership.api.registry.leader().await?.as_deref() != Some(self.machine())
        {
            return Ok(Next::Idle);
        }
        self.align_roles().await?;
        self.readmit().await?;
        let record = self.record().await?;
        let period = record.swarm.spec.dispatcher.heartbeat_period;
        if Timeouts::of(period) != Timeouts::of(cluster.heartbeat_period().await?) {
            cluster.set_heartbeat_period(period).await?;
        }
        if !record.swarm.root_rotation_in_progress {
            *revisions = [revisions[1], revision];
            return Ok(Next::Idle);
        }
        self.advance_rotation(record).await?;
        Ok(Next::Soon)
    }

    async fn align_roles(&self) -> Result<()> {
        let cluster = &self.membership.cluster;
        let assigned: BTreeMap<_, _> =
            cluster.roles().await?.into_iter().map(|(machine, role)| (machine, core_role(role))).collect();
        let listed = cluster.managers().await?.into_keys().collect();
        let mut desired = BTreeMap::new();
        for (machine, node) in self.control.nodes().await? {
            let is_down = node.status.state != swarm_api::NodeState::Ready;
            if !assigned.contains_key(&machine)
                && is_down
                && self.membership.api.registry.is_removed(&machine).await?
            {
                cluster.forget(&machine).await?;
                self.control.forget_node(&machine).await?;
            }
            desired.insert(
                machine,
                if node.spec.role == NodeRole::Manager { Role::Manager } else { Role::Worker },
            );
        }
        for (machine, steps) in roles::align(&desired, &assigned, &listed) {
            self.change_node(&machine, &steps).await?;
            if steps.contains(&Step::Unlist)
                && !self.membership.setup.standalone
                && let Err(error) = cluster.note_former_manager().await
            {
                tracing::warn!(%machine, error = %format!("{error:#}"), "the demotion is not noted for `status`");
            }
            if let Some(Step::Assign(role)) = steps.last() {
                tracing::info!(%machine, role = %member_role(*role), "role changed");
            }
        }
        Ok(())
    }

    /// Performs the given steps, which change the role or the membership of `machine`.
    pub(super) async fn change_node(&self, machine: &str, steps: &[Step]) -> Result<()> {
        let cluster = &self.membership.cluster;
        let registry = &self.membership.api.registry;
        let mut listed = None;
        for step in steps {
            match *step {
                Step::RemoveMember => {
                    listed = cluster.managers().await?.remove(machine);
                    // The address of a machine that rmachine removed may be its successor's by now.
                    if let Some(address) = listed
                        && (swarm_node::is_standalone(machine) || !registry.is_removed(machine).await?)
                    {
                        voters::remove(cluster.client(), machine, address).await?;
                    }
                }
                Step::Unlist if listed.is_none() => {}
                Step::Unlist => cluster.remove_manager(machine).await?,
                Step::Desire(Role::Manager) => self.control.set_role(machine, NodeRole::Manager).await?,
                Step::Desire(Role::Worker) => self.control.set_role(machine, NodeRole::Worker).await?,
                Step::Assign(role) => cluster.set_role(machine, member_role(role)).await?,
                Step::Unassign => cluster.clear_role(machine).await?,
                Step::Revoke => registry.remove_machine(machine).await?,
                Step::MarkDown => self.control.mark_down(machine).await?,
                Step::Forget => cluster.forget(machine).await?,
                other => bail!("this manager cannot perform the step {other:?}"),
            }
        }
        Ok(())
    }

    /// Resets a machine's swarm role when an administrator removes or readmits the machine. The machine's next
    /// certificate then determines its role. Standalone nodes are left unchanged.
    pub(crate) async fn reset_role(&self, machine: &str) -> Result<()> {
        let cluster = &self.membership.cluster;
        if swarm_node::is_standalone(machine) {
            return Ok(());
        }
        let steps = match cluster.role(machine).await? {
            Some(role) => roles::reset(core_role(role)),
            // A removed machine may return before the leader has forgotten it. A manager registers itself again when it
            // starts.
            None if machine != self.machine() && self.membership.api.registry.is_removed(machine).await? => {
                &[Step::Desire(Role::Worker), Step::Forget]
            }
            None => return Ok(()),
        };
        self.change_node(machine, steps).await
    }

    /// Readmits hosted workers that were removed and have joined again under their former ids.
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
        let mut known = cluster.reports().await?;
        let mut reports = Vec::new();
        for machine in self.control.nodes().await?.keys() {
            // A node that left is listed until `node rm`.
            if !self.membership.api.registry.is_removed(machine).await? {
                reports.push(known.remove(machine).unwrap_or_default());
            }
        }
        if !record.advance_rotation(&reports) {
            return Ok(());
        }
        if !record.swarm.root_rotation_in_progress && !record.standalone {
            cluster.client().put(exposed::OLDER_THAN_CA, "").await?;
        }
        if cluster.save(&record).await? {
            // The earlier records have the new CA's key, sealed under a key that the old CA opens.
            if !record.swarm.root_rotation_in_progress
                && let Err(error) = cluster.drop_history().await
            {
                tracing::warn!(error = %format!("{error:#}"), "the history of the rotation stays in the store");
            }
            self.control.configure(record.swarm.clone()).await?;
            self.join_tokens(&record, &[]).await?;
        }
        Ok(())
    }

    /// Returns the role and the lifetime that the swarm specifies for a machine's next certificate. The role is `None`
    /// if the swarm has assigned none, and the lifetime is `None` unless it was changed from the default.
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
