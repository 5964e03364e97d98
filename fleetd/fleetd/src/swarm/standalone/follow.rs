//! Keeps a standalone node in sync with its swarm. In each reconciliation pass, this module performs the steps for the
//! node's address, its state directory and its kvd.

use anyhow::Context as _;
use cluster_core::pass::{Step, Store};
use swarm_node::record::TrustReport;
use swarm_node::state::{self, NodeState};
use swarm_node::{relocation, voters};
use time::OffsetDateTime;

use super::{Daemon, Running, Start};
use crate::swarm::Result;
use crate::swarm::follow::Progress;

/// The values last written, which need not be written again.
#[derive(Default)]
pub(super) struct Written {
    report: TrustReport,
    /// The roots and serial numbers of the revocation lists.
    revocations: (Vec<String>, Vec<String>),
}

impl Daemon {
    pub(super) async fn follow(&self, slot: &mut Option<Running>) -> Result<()> {
        let mut running = slot.as_mut().context("the node does not run")?;
        let mut progress = Progress::new(&running.node);
        while let Some(step) = progress.next_step(&running.node, running.store()) {
            match step {
                Step::Revive => {
                    if self.adapted(&running.state).await?.is_some() {
                        let state = running.state.clone();
                        let unlock_key = running.unlock_key.clone();
                        running = self.start(slot, state, unlock_key, Start::Resume).await?;
                    }
                    running.session.api.format.check().await?;
                }
                Step::ChangeRole => {
                    let credentials = progress.credentials()?.clone();
                    tracing::info!(role = %credentials.role, "node changes its role");
                    let state = NodeState { credentials, initial_cluster: None, ..running.state.clone() };
                    self.directories.save(&state, None)?;
                    running = self.start(slot, state, None, Start::Resume).await?;
                }
                Step::StartStore => {
                    running.kvd = self.start_store(&running.state, &running.ports, false).await?
                }
                other => running.perform(other, &mut progress).await?,
            }
        }
        Ok(())
    }

    /// Returns a copy of `state` that has the host's current address. On a manager, the copy also has a valid
    /// certificate. Returns `None` if nothing changes. This does not use the store, because reaching the store requires
    /// both the address and the certificate.
    pub(super) async fn adapted(&self, state: &NodeState) -> Result<Option<NodeState>> {
        let mut next = state.clone();
        let old = state.addresses;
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
}

impl Running {
    fn store(&self) -> Store {
        match (&self.state.initial_cluster, &self.kvd) {
            (None, _) => Store::Absent,
            (Some(_), None) => Store::Added,
            (Some(_), Some(_)) => Store::Present,
        }
    }

    async fn perform(&mut self, step: Step, progress: &mut Progress) -> Result<()> {
        let cluster = &self.node.membership.cluster;
        let address = self.state.addresses.advertise;
        match step {
            Step::FollowStores => {
                let mut stores = cluster.stores().await?;
                stores.retain(|other| *other != address);
                self.update(|state| state.stores = stores)?;
            }
            Step::FollowRoots => {
                let roots = cluster.roots().await?;
                self.update(|state| state.credentials.roots = roots)?;
                progress.set_credentials(self.state.credentials.clone());
            }
            Step::UseCertificate => {
                let credentials = progress.credentials()?.clone();
                self.update(|state| state.credentials = credentials)?;
            }
            Step::NoteCertificate => {
                let (chain, _) = self.node.membership.setup.identity.load()?;
                crate::renewal::note(&self.session.api, &chain[0]).await?;
            }
            Step::FollowLock => self.follow_lock().await?,
            Step::FollowRevocations => self.follow_revocations().await?,
            Step::AddLearner => {
                let initial = voters::add(cluster.client(), &self.state.id, address).await?;
                self.update(|state| state.initial_cluster = Some(initial))?;
            }
            Step::Relocate => voters::relocate(cluster.client(), &self.state.id, address).await?,
            Step::EraseStore => {
                if let Some(kvd) = self.kvd.take() {
                    kvd.stop().await;
                }
                self.update(|state| state.initial_cluster = None)?;
                self.written = Written::default();
                self.directories.erase_store()?;
            }
            Step::Report => self.report().await?,
            other => progress.perform(&self.node, other).await?,
        }
        Ok(())
    }

    pub(super) async fn follow_lock(&mut self) -> Result<()> {
        let key = self.node.read_unlock_key().await?;
        if key != self.unlock_key {
            self.directories.save(&self.state, key.as_ref())?;
            self.unlock_key = key;
        }
        Ok(())
    }

    /// Writes a revocation list for each root.
    async fn follow_revocations(&mut self) -> Result<()> {
        let record = self.node.record().await?;
        let now = OffsetDateTime::now_utc();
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
            if !self.node.is_manager() {
                // The manager that sees a demoted node's new certificate revokes its former ones.
                self.session.api.call_manager().await?;
            }
            self.written.report = report;
        }
        Ok(())
    }
}
