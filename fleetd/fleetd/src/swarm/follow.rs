//! Performs the steps of a reconciliation pass that are the same on every node. `cluster_core::pass` decides on the
//! steps. `hosted::follow` and `standalone::follow` perform the steps that depend on where a node keeps its files.

use std::time::Duration;

use anyhow::{Context as _, bail};
use backoff::Backoff;
use cluster_core::pass::{Observation, Pass, Step, Store};
use swarm_api::NodeRole;
use swarm_node::state::Credentials;
use swarm_node::{dial, voters};
use tokio::sync::watch;

use super::{HANDOVER, Node, Result, core_role};

const IDLE_PAUSES: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(60));

/// The progress of one reconciliation pass on a node.
pub(super) struct Progress {
    pass: Pass,
    /// The node's credentials with the swarm's roots, or the new credentials once they are issued.
    credentials: Option<Credentials>,
}

impl Progress {
    pub(super) fn new(node: &Node) -> Self {
        Self { pass: Pass::new(node.kind()), credentials: None }
    }

    pub(super) fn next_step(&mut self, node: &Node, store: Store) -> Option<Step> {
        self.pass.next_step(node.role(), store)
    }

    pub(super) fn set_credentials(&mut self, credentials: Credentials) {
        self.credentials = Some(credentials);
    }

    pub(super) fn credentials(&self) -> Result<&Credentials> {
        self.credentials.as_ref().context("the node's credentials have not been read")
    }

    pub(super) async fn perform(&mut self, node: &Node, step: Step) -> Result<()> {
        let cluster = &node.membership.cluster;
        let id = node.machine();
        let address = node.membership.setup.address;
        match step {
            Step::Prepare => node.prepare().await?,
            Step::CheckCertificate => {
                let observation = node.check_certificate(self.credentials()?).await?;
                self.pass.observe(observation);
            }
            Step::Resign => voters::remove(cluster.client(), id, address).await?,
            Step::SignCertificate | Step::RequestCertificate => {
                let own = self.credentials()?;
                let next = node.renew(own, step == Step::SignCertificate).await?;
                let changes_role = next.role != own.role;
                self.pass.observe(Observation::Issued { changes_role });
                self.set_credentials(next);
            }
            Step::AwaitHandover => tokio::time::sleep(HANDOVER).await,
            Step::Enlist => cluster.add_manager(id, address).await?,
            Step::FindMember => {
                let member = voters::observe(cluster.client(), id, address).await?;
                let assigned = if node.membership.setup.standalone { None } else { cluster.role(id).await? };
                self.pass.observe(Observation::Member { member, assigned: assigned.map(core_role) });
            }
            Step::Promote => {
                let is_member = voters::promote(cluster.client(), id, address).await?;
                self.pass.observe(Observation::Promoted { is_member });
            }
            Step::PreferOwn => dial::prefer_own(cluster.client()).await,
            Step::ConfirmRole => {
                tokio::time::sleep(HANDOVER).await;
                let role = node.control.nodes().await?.get(id).map(|it| it.spec.role);
                let is_manager =
                    role == Some(NodeRole::Manager) && !node.membership.api.registry.is_removed(id).await?;
                self.pass.observe(Observation::Desired { is_manager });
            }
            Step::Fail => bail!("this manager is not a member of the store"),
            other => bail!("this node cannot perform the step {other:?}"),
        }
        Ok(())
    }
}

/// Times the passes that look for changes which no watch reports: changes of the store's members, and the aging of the
/// certificate. The members change soon after something that is watched, or together with an outage of the store. So
/// these passes are frequent after such an event, and then become rare.
pub(super) struct IdlePasses {
    pauses: Backoff,
    resumed: watch::Receiver<()>,
}

impl IdlePasses {
    pub(super) fn new(node: &Node) -> Self {
        Self { pauses: IDLE_PAUSES, resumed: node.membership.cluster.client().resumed() }
    }

    /// Records that something has changed.
    pub(super) fn hurry(&mut self) {
        self.pauses.reset();
    }

    pub(super) async fn until_due(&mut self) {
        tokio::select! {
            Ok(()) = self.resumed.changed() => {
                self.hurry();
                // The other watches resume meanwhile.
                tokio::time::sleep(self.pauses.pause()).await;
                self.resumed.mark_unchanged();
            }
            () = tokio::time::sleep(self.pauses.pause()) => {}
        }
    }
}
