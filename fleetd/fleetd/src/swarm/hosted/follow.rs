//! Keeps a machine that rmachine configured in sync with its swarm. Repeats the reconciliation pass, and performs the
//! steps that concern the machine's files and services.

use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::Arc;

use anyhow::ensure;
use cluster_core::pass::{Step, Store};
use kv_client::{Client, Tls};
use swarm_node::hosted::keys::Keys;
use swarm_node::hosted::{self, OWN_PORTS, services, settings, stores};
use swarm_node::state::Credentials;
use swarm_node::{Key, dial, voters};
use tokio::sync::{mpsc, watch};

use crate::config::Config;
use crate::former_member;
use crate::member::LeaseView;
use crate::swarm::duties::RETRIES;
use crate::swarm::follow::{IdlePasses, Progress};
use crate::swarm::{Node, Result};

/// Synchronizes a hosted node for one session, during which its role does not change.
pub(crate) struct Follower {
    config: Config,
    keys: Keys,
    /// The other members of the store.
    stores: watch::Sender<Vec<SocketAddr>>,
    /// The credentials that were last reported to the store.
    reported: Option<Credentials>,
    /// The unlock key as last read from the store.
    unlock_key: Option<Key>,
}

impl Follower {
    /// Creates a follower, or returns `None` if the daemons were configured by hand.
    pub(crate) fn new(config: &Config) -> Option<Self> {
        let mut others = super::stores(config);
        others.retain(|address| *address != OWN_PORTS.clients);
        let keys = Keys::default();
        let stores = watch::Sender::new(others);
        super::is_managed(config).then(|| Self {
            config: config.clone(),
            keys,
            stores,
            reported: None,
            unlock_key: None,
        })
    }

    /// Creates a client of the store whose endpoints are updated when the store's members change.
    pub(crate) fn client(&self, tls: Tls) -> Result<Client> {
        let (_, own) = watch::channel(Some(OWN_PORTS));
        Ok(dial::client(tls, self.config.etcd_request_timeout, own, self.stores.subscribe())?)
    }

    /// Returns a task that searches for the store's members after their addresses have changed. The task passes the new
    /// addresses to the store client.
    pub(crate) fn find_stores(
        &self,
        node: &Node,
        tls: Tls,
        lease: LeaseView,
    ) -> impl Future<Output = ()> + use<> {
        let client = node.membership.cluster.client().clone();
        super::moves::find_stores(client, tls, node.membership.setup.address.ip(), self.stores.clone(), lease)
    }

    /// Returns a task that asks the store's other members whether this machine was removed.
    pub(crate) fn notice_removal(&self, node: &Node, lease: LeaseView) -> impl Future<Output = ()> + use<> {
        let port = node.membership.setup.address.port();
        former_member::notice(node.membership.api.clone(), self.stores.subscribe(), port, lease)
    }

    /// Runs until the machine gets a certificate for another role. The caller must then restart the session, because
    /// the store authorizes each connection by the certificate that opened it.
    pub(crate) async fn run(self, node: Arc<Node>, role_changed: mpsc::Sender<()>) {
        let format = node.membership.api.format.clone();
        let mut retries = RETRIES;
        // The store admits no expired certificate, not even to read its format.
        loop {
            if let Err(error) = self.revive_certificate(&node) {
                tracing::warn!(error = %format!("{error:#}"), "could not check the certificate");
            }
            if format.check().await.is_ok() {
                return format.guard(self.follow(node, role_changed)).await;
            }
            tokio::time::sleep(retries.pause()).await;
        }
    }

    async fn follow(mut self, node: Arc<Node>, role_changed: mpsc::Sender<()>) {
        let mut changed = node.changed.subscribe();
        let mut last_error = String::new();
        let mut idle = IdlePasses::new(&node);
        let mut retries = RETRIES;
        loop {
            changed.mark_unchanged();
            match Box::pin(self.pass(&node)).await.map_err(|error| format!("{error:#}")) {
                Ok(ControlFlow::Break(())) => break,
                Ok(ControlFlow::Continue(())) => {
                    retries.reset();
                    tokio::select! {
                        _ = changed.changed() => idle.hurry(),
                        () = idle.until_due() => {}
                    }
                }
                Err(error) if error != last_error => {
                    tracing::warn!(%error, "node is not in step with its swarm; trying again");
                    last_error = error;
                }
                Err(_) => {}
            }
            // The pause also lets further changes share the next pass.
            tokio::time::sleep(retries.pause()).await;
        }
        let _ = role_changed.send(()).await;
    }

    async fn pass(&mut self, node: &Node) -> Result<ControlFlow<()>> {
        let mut progress = Progress::new(node);
        let store = || if services::has_store() { Store::Present } else { Store::Absent };
        while let Some(step) = progress.next_step(node, store()) {
            match step {
                Step::Revive => self.revive_certificate(node)?,
                Step::FollowLock => self.unlock_key = node.read_unlock_key().await?,
                Step::FollowStores => self.follow_stores(node).await?,
                Step::FollowRoots => progress.set_credentials(self.follow_roots(node).await?),
                Step::UseCertificate => {
                    self.save(node, progress.credentials()?)?;
                    tracing::info!("certificate renewed");
                }
                Step::ChangeRole => {
                    let next = progress.credentials()?;
                    tracing::info!(role = %next.role, "node changes its role");
                    return self.keys.save(next, None).map(|_| ControlFlow::Break(()));
                }
                Step::Report => self.report(node, progress.credentials()?).await?,
                Step::FindMember if node.is_manager() => {
                    if let Some(member) = stores::own_member() {
                        let membership = &node.membership;
                        voters::claim(
                            membership.cluster.client(),
                            node.machine(),
                            membership.setup.address,
                            member,
                        )
                        .await?;
                    }
                    progress.perform(node, step).await?;
                }
                Step::AddLearner => {
                    let membership = &node.membership;
                    voters::add(membership.cluster.client(), node.machine(), membership.setup.address)
                        .await?;
                }
                Step::StartStore => self.start_learner(node).await?,
                Step::EraseStore => services::erase_store().await?,
                other => progress.perform(node, other).await?,
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn revive_certificate(&self, node: &Node) -> Result<()> {
        self.keys.replay()?;
        if (self.unlock_key.is_some() || !self.keys.is_sealed())
            && let Some(next) = self.keys.load()?.revived(node.machine(), None)?
        {
            self.save(node, &next)?;
            tracing::warn!("this manager's certificate was not valid; it has signed a new one");
        }
        Ok(())
    }

    async fn follow_stores(&mut self, node: &Node) -> Result<()> {
        let mut others = node.membership.cluster.stores().await?;
        others.retain(|address| *address != hosted::ports(node.membership.setup.address.ip()).clients);
        let all: Vec<_> =
            node.is_manager().then_some(OWN_PORTS.clients).into_iter().chain(others.clone()).collect();
        if all != super::stores(&self.config) && !all.is_empty() {
            self.stores.send_replace(others);
            settings::set_endpoints(&all)?;
            self.config.etcd_servers = all.into_iter().map(voters::url).collect();
        }
        Ok(())
    }

    async fn follow_roots(&self, node: &Node) -> Result<Credentials> {
        let roots = match node.membership.cluster.roots().await {
            // Managers of an older release publish no root certificates.
            Err(_) if !self.keys.is_rotating() => Vec::new(),
            roots => roots?,
        };
        let mut own = self.keys.load()?;
        let is_rotating = roots.len() > 1;
        if is_rotating || self.keys.is_rotating() {
            // During a restore, the store may briefly show the rotation of another cluster.
            let trusted = own.report().roots;
            let is_ours = roots.iter().any(|root| trusted.contains(&swarm_node::fingerprint(root)));
            ensure!(is_ours, "the store has none of this machine's root certificates");
            self.keys.set_rotating(true)?;
            own.roots = roots;
        }
        self.save(node, &own)?;
        self.keys.set_rotating(is_rotating).map(|()| own)
    }

    fn save(&self, node: &Node, credentials: &Credentials) -> Result<()> {
        if self.keys.save(credentials, self.unlock_key.as_ref())? {
            node.membership.api.reload(&self.config)
        } else {
            Ok(())
        }
    }

    async fn report(&mut self, node: &Node, own: &Credentials) -> Result<()> {
        if self.reported.as_ref() != Some(own) {
            crate::renewal::register(&node.membership.api, &self.keys.identity()).await?;
            node.membership.cluster.report(node.machine(), &own.report()).await?;
            self.reported = Some(own.clone());
        }
        Ok(())
    }

    async fn start_learner(&self, node: &Node) -> Result<()> {
        let client = node.membership.cluster.client();
        let address = node.membership.setup.address;
        ensure!(self.keys.path("crl.pem").exists(), "kvd's revocation list is not written yet");
        let name = if self.config.hostname.is_empty() { node.machine() } else { &self.config.hostname };
        let initial = voters::initial_cluster(client, name, hosted::ports(address.ip()).peers).await?;
        settings::configure_store(name, address.ip(), &initial)?;
        services::start_store().await
    }
}
