//! One pass that brings a standalone node in step with its swarm: address, roots, certificate, role, lock, revocations
//! and vote. Every step can be repeated, so a pass that fails half way is simply run again.

use anyhow::Context as _;
use fleet_join::Identity;
use swarm_node::record::TrustReport;
use swarm_node::state::{self, Credentials, NodeState};
use swarm_node::{dial, relocation, voters};
use time::OffsetDateTime;

use super::{Daemon, Running, Start};
use crate::swarm::{HANDOVER, Result};

/// What need not be written again.
#[derive(Default)]
pub(super) struct Written {
    report: TrustReport,
    /// Roots and serial numbers.
    revocations: (Vec<String>, Vec<String>),
}

impl Daemon {
    pub(super) async fn follow(&self, slot: &mut Option<Running>) -> Result<()> {
        let mut running = slot.as_mut().context("the node does not run")?;
        if self.adapted(&running.state).await?.is_some() {
            let (state, unlock_key) = (running.state.clone(), running.unlock_key.clone());
            running = self.start(slot, state, unlock_key, Start::Resume).await?;
        }
        running.session.api.format.check().await?;
        running.follow_stores().await?;
        if let Some(credentials) = running.follow_certificate().await? {
            if running.kvd.is_some() {
                tokio::time::sleep(HANDOVER).await;
            }
            tracing::info!(role = %credentials.role, "node changes its role");
            // The store authorizes a connection by the certificate that opened it, so everything starts anew.
            let state = NodeState { credentials, initial_cluster: None, ..running.state.clone() };
            self.directories.save(&state, None)?;
            running = self.start(slot, state, None, Start::Resume).await?;
        }
        if running.node.is_manager() {
            running.node.prepare().await?;
            crate::renewal::note(&running.session.api, &running.identity().load()?.0[0]).await?;
            running.follow_lock().await?;
            running.follow_revocations().await?;
            self.follow_vote(running).await?;
        }
        running.report().await
    }

    /// The state with the host's present address and, on a manager, a certificate that is valid; `None` if it has both.
    /// This needs no store, which could not be reached without them.
    pub(super) async fn adapted(&self, state: &NodeState) -> Result<Option<NodeState>> {
        let (mut next, old) = (state.clone(), state.addresses);
        next.addresses = relocation::choose_again(&self.directories, old, &state.stores).await.unwrap_or(old);
        let [from, to] =
            [old, next.addresses].map(|it| format!("{}={}", state.id, voters::url(it.advertise)));
        next.initial_cluster = state.initial_cluster.as_ref().map(|members| members.replace(&from, &to));
        if let Some(credentials) =
            state.credentials.revived(&state.id, Some(next.addresses.advertise.ip()))?
        {
            next.credentials = credentials;
        }
        Ok((next != *state).then_some(next))
    }

    async fn follow_vote(&self, running: &mut Running) -> Result<()> {
        let (id, address) = (running.state.id.clone(), running.state.addresses.advertise);
        let cluster = running.node.membership.cluster.clone();
        if running.state.initial_cluster.is_none() {
            cluster.add_manager(&id, address).await?;
            let initial = voters::add(&cluster.0, &id, address).await?;
            running.update(|state| state.initial_cluster = Some(initial))?;
        }
        if running.kvd.is_none() {
            running.kvd = self.start_store(&running.state, &running.ports, false).await?;
        }
        voters::relocate(&cluster.0, &id, address).await?;
        if voters::promote(&cluster.0, &id, address).await? {
            dial::prefer_own(&cluster.0).await;
            return Ok(());
        }
        // Its member was removed: it is being demoted, or was demoted and promoted again before it noticed.
        if running.node.stays_manager().await?
            && let Some(kvd) = running.kvd.take()
        {
            kvd.stop().await;
            running.update(|state| state.initial_cluster = None)?;
            running.written = Written::default();
            self.directories.erase_store()?;
        }
        anyhow::bail!("this manager is not a member of the store")
    }
}

impl Running {
    fn identity(&self) -> Identity {
        Identity::at(self.directories.tls(""))
    }

    async fn follow_stores(&mut self) -> Result<()> {
        let mut stores = self.node.membership.cluster.stores().await?;
        stores.retain(|address| *address != self.state.addresses.advertise);
        self.update(|state| state.stores = stores)
    }

    /// Renews the certificate when that is due. One of another role is returned instead of being used.
    async fn follow_certificate(&mut self) -> Result<Option<Credentials>> {
        let roots = self.node.membership.cluster.roots().await?;
        self.update(|state| state.credentials.roots = roots)?;
        match self.node.renew(&self.state.credentials, &self.identity()).await? {
            Some(next) if next.role == self.state.credentials.role => {
                self.update(|state| state.credentials = next).map(|()| None)
            }
            other => Ok(other),
        }
    }

    pub(super) async fn follow_lock(&mut self) -> Result<()> {
        let key = self.node.record().await?.unlock_key(self.node.membership.data_key()?)?;
        if key != self.unlock_key {
            self.directories.save(&self.state, key.as_ref())?;
            self.unlock_key = key;
        }
        Ok(())
    }

    /// One list for each root.
    async fn follow_revocations(&mut self) -> Result<()> {
        let (record, now) = (self.node.record().await?, OffsetDateTime::now_utc());
        let (serials, number) = crate::revocations::serials(&self.session.registry).await?;
        let content = (record.roots(), serials);
        if content != self.written.revocations {
            let authorities = record.authorities(&*self.node.authority()?)?;
            let lists = authorities.iter().map(|it| it.revocation_list(&content.1, number, now));
            state::write(&self.directories.revocations(), &lists.collect::<Result<String, _>>()?)?;
            self.written.revocations = content;
        }
        Ok(())
    }

    async fn report(&mut self) -> Result<()> {
        let report = self.state.credentials.report();
        if report != self.written.report {
            self.node.membership.cluster.report(&self.state.id, &report).await?;
            self.written.report = report;
        }
        Ok(())
    }
}
