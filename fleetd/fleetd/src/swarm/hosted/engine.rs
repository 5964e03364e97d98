//! The socket on which a hosted node serves its engine. The socket stays open between sessions, so calls are answered
//! even while the node is locked or changes its role. `leave` and `unlock` are passed to the daemon's main loop.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use http::{Method, Request, StatusCode};
use swarm_node::hosted::keys::Keys;
use swarm_node::hosted::services;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

use super::{FLEET_SOCKET, is_managed};
use crate::api::reply::{Reply, empty};
use crate::config::{Cli, Config};
use crate::session::Session;
use crate::swarm::error::status;
use crate::swarm::socket::{self, Phase};
use crate::swarm::{Node, Result, leave};

const SOCKET: &str = "cluster.sock";
const LEAVE: &str = "/swarm/leave";
/// The time allowed for the last response to reach the engine.
const EXIT_DELAY: Duration = Duration::from_millis(500);

/// A request that waits for the main loop.
pub(crate) struct Pending {
    request: Request<Bytes>,
    outcome: oneshot::Sender<Result<()>>,
}

pub(crate) struct EngineSocket {
    directory: Option<PathBuf>,
    phase: watch::Sender<Phase>,
    sender: mpsc::Sender<Pending>,
    requests: mpsc::Receiver<Pending>,
    server: JoinSet<()>,
}

impl EngineSocket {
    /// Creates the server, which starts listening only once the machine is a node.
    pub(crate) fn new(config: &Config, cli: &Cli) -> Self {
        let directory = super::directory(config, cli);
        let (sender, requests) = mpsc::channel(1);
        Self {
            directory,
            phase: watch::Sender::new(Phase::Pending),
            sender,
            requests,
            server: JoinSet::new(),
        }
    }

    /// Serves this node from now on.
    pub(crate) async fn activate(&mut self, node: Arc<Node>) {
        self.enter(Phase::Active(node)).await;
    }

    /// Stops serving the node for the time between two sessions.
    pub(crate) fn suspend(&self) {
        self.phase.send_replace(Phase::Pending);
    }

    /// Enters a phase, and starts listening if necessary. A failure to listen affects only swarm mode.
    async fn enter(&mut self, phase: Phase) {
        self.phase.send_replace(phase);
        if !self.server.is_empty() {
            return;
        }
        let Some(directory) = self.directory.as_ref() else { return };
        match listen(directory).await {
            Ok(listener) => {
                let phase = self.phase.subscribe();
                let sender = self.sender.clone();
                self.server
                    .spawn(socket::serve(listener, move |it| route(phase.clone(), sender.clone(), it)));
            }
            Err(error) => tracing::warn!(error = %format!("{error:#}"), "swarm mode is unavailable"),
        }
    }

    /// Waits for the next request for the main loop. Cancel safe.
    pub(crate) async fn next(&mut self) -> Pending {
        self.requests.recv().await.expect("`self` holds a sender")
    }

    /// Waits until the machine's keys are unlocked, or the machine has left the swarm.
    pub(crate) async fn until_unlocked(&mut self, config: &Config) -> Result<()> {
        let keys = Keys::default();
        if !is_managed(config) {
            return Ok(());
        }
        keys.replay()?;
        if keys.is_locked() {
            tracing::warn!("this manager is locked; waiting for `docker swarm unlock`");
            self.enter(Phase::Locked).await;
            // While the keys are locked, the store would only fail repeatedly.
            if let Err(error) = services::stop_store().await {
                tracing::warn!(error = format!("{error:#}"), "could not stop the store");
            }
        }
        while keys.is_locked() {
            let pending = self.next().await;
            self.answer(pending, config, None).await;
        }
        Ok(())
    }

    /// Answers a pending request. Returns whether the machine has left the swarm, which ends the session.
    pub(crate) async fn answer(
        &mut self,
        pending: Pending,
        config: &Config,
        mut session: Option<&mut Session>,
    ) -> bool {
        let Pending { request, outcome } = pending;
        if request.uri().path() != LEAVE {
            let _ = outcome.send(self.unlock(&request, &config.machine_id).await);
            return false;
        }
        if let Err(error) = self.withdraw(&request, config, session.as_deref_mut()).await {
            let _ = outcome.send(Err(error));
            return false;
        }
        self.phase.send_replace(Phase::Inactive);
        if let Some(session) = session {
            session.tasks.shutdown().await;
        }
        let _ = outcome.send(self.erase().await);
        tokio::time::sleep(EXIT_DELAY).await;
        self.server.shutdown().await;
        // This follows the reply, because it may close the ssh connection of the caller.
        if let Err(error) = crate::access::ssh::revoke_all() {
            tracing::warn!(error = %format!("{error:#}"), "the cluster's administrators can still log in");
        }
        if let Err(error) = services::disable_fleet().await {
            tracing::warn!(error = %format!("{error:#}"), "fleetd keeps running outside a cluster");
        }
        true
    }

    async fn unlock(&self, request: &Request<Bytes>, machine: &str) -> Result<()> {
        ensure!(matches!(*self.phase.borrow(), Phase::Locked), status(409, "swarm is not locked"));
        let keys = Keys::default();
        let (credentials, key) = socket::unlock(&swarm_api::decode(request.body())?, |key| keys.unseal(key))?;
        keys.save(&credentials.revived(machine, None)?.unwrap_or(credentials), Some(&key))?;
        self.suspend();
        services::start_store().await
    }

    async fn withdraw(
        &self,
        request: &Request<Bytes>,
        config: &Config,
        session: Option<&mut Session>,
    ) -> Result<()> {
        let by_hand =
            || status(409, "This node's daemons were configured by hand. Use \"fleetctl leave\" on it.");
        let directory = self.directory.as_ref().ok_or_else(by_hand)?;
        if !is_managed(config) {
            return Err(by_hand());
        }
        leave::withdraw(session.map(|it| (it, config)), directory, socket::flag(request, "force")).await
    }

    async fn erase(&self) -> Result<()> {
        // The engine and the updater treat the machine as a cluster member while these sockets exist.
        for socket in self.directory.iter().map(|it| it.join(SOCKET)).chain([FLEET_SOCKET.into()]) {
            let _ = std::fs::remove_file(socket);
        }
        crate::backups::erase();
        services::erase_store().await.and(Keys::default().erase())
    }
}

async fn listen(directory: &Path) -> Result<tokio::net::UnixListener> {
    directory.parent().map(std::fs::create_dir_all).transpose()?;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    crate::api::bind_unix(&directory.join(SOCKET)).await
}

async fn route(
    phase: watch::Receiver<Phase>,
    daemon: mpsc::Sender<Pending>,
    request: Request<Bytes>,
) -> Result<Reply> {
    match request.uri().path() {
        "/swarm/init" | "/swarm/join" => Err(status(
            503,
            "This node is already part of a swarm. It is a machine of an rmachine cluster: \"docker node ls\" lists \
             the others, and \"rmachine cluster recover\" restores a lost quorum.",
        )),
        LEAVE | "/swarm/unlock" if request.method() == Method::POST => {
            let (outcome, receiver) = oneshot::channel();
            let _ = daemon.send(Pending { request, outcome }).await;
            receiver.await.context("fleetd is stopping")?.map(|()| empty(StatusCode::OK))
        }
        _ => socket::route(phase, request).await,
    }
}
