//! Runs fleetd in standalone mode, in which the engine starts it for `docker swarm init` or `join`. It has no
//! fleet.conf: its configuration is its state directory and two timeouts from the engine's environment.
//!
//! `enter` serves `init` and `join`, `running` starts and stops a node's parts, and `follow` applies the role,
//! certificate and autolock setting that the swarm specifies. One mutex serializes all of these operations. Other calls
//! do not take the mutex.

mod enter;
mod follow;
mod running;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::OptionFuture;
use http::{Method, Request, StatusCode};
use swarm_api::decode;
use swarm_node::Key;
use swarm_node::state::{self, Directories, NodeState, Stored};
use swarm_node::wire::UnlockKey;
use tokio::sync::{Mutex, watch};

use super::Result;
use super::duties::RETRIES;
use super::error::status;
use super::follow::IdlePasses;
use super::socket::{self, Phase};
use crate::api::reply::{Reply, empty, json};
use crate::daemon::Signals;
use running::{Running, Start};

/// How often the node checks the host's address and its own certificate, and tries to start if it does not run.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

struct Daemon {
    directories: Directories,
    kvd: PathBuf,
    phase: watch::Sender<Phase>,
    running: Mutex<Option<Running>>,
}

/// Runs until SIGTERM or SIGINT.
pub(crate) async fn serve(directories: Directories, kvd: PathBuf) -> Result<()> {
    let mut signals = Signals::listen()?;
    let listener = crate::api::bind_unix(&directories.run.join("node.sock")).await?;
    // If the previous daemon was killed, it has left its copies of the keys behind.
    directories.conceal()?;
    let daemon = Arc::new(Daemon {
        directories,
        kvd,
        phase: watch::Sender::new(Phase::Pending),
        running: Mutex::default(),
    });
    let handler = Arc::clone(&daemon);
    // The server runs until the process exits, because the engine treats a closed connection as the end of the process.
    tokio::spawn(socket::serve(listener, move |request| Arc::clone(&handler).route(request)));
    tokio::select! {
        () = daemon.maintain() => {}
        () = signals.end() => {}
    }
    let slot = &mut *daemon.running.lock().await;
    if let Some(running) = slot {
        running.depart().await;
    }
    daemon.stop(slot).await;
    daemon.directories.conceal()
}

impl Daemon {
    async fn route(self: Arc<Self>, request: Request<Bytes>) -> Result<Reply> {
        if request.method() == Method::POST && request.uri().path().starts_with("/swarm/") {
            // The change runs in its own task, so that it finishes even if the client disconnects.
            return tokio::spawn(async move { self.change(request).await }).await?;
        }
        socket::route(self.phase.subscribe(), request).await
    }

    async fn change(&self, request: Request<Bytes>) -> Result<Reply> {
        let slot = &mut *self.running.lock().await;
        match request.uri().path() {
            "/swarm/init" => return Ok(json(&self.init(slot, enter::read(&request).await?).await?)),
            "/swarm/join" => self.join(slot, enter::read(&request).await?).await?,
            "/swarm/leave" => self.leave(slot, socket::flag(&request, "force")).await?,
            "/swarm/unlock" => self.unlock(slot, decode(request.body())?).await?,
            _ => {
                let reply = socket::route(self.phase.subscribe(), request).await?;
                // A change to autolock must be on this manager's disk before the client gets the reply.
                if let Some(running) = slot {
                    running.follow_lock().await?;
                }
                return Ok(reply);
            }
        }
        Ok(empty(StatusCode::OK))
    }

    /// Starts the node that is saved on disk and keeps it in sync with its swarm, until cancelled.
    async fn maintain(&self) {
        let mut phases = self.phase.subscribe();
        let mut last_error = String::new();
        let mut idle = None;
        let mut retries = RETRIES;
        loop {
            let mut slot = self.running.lock().await;
            let changed = slot.as_ref().map(|running| running.node.changed.subscribe());
            let outcome =
                if slot.is_some() { self.follow(&mut slot).await } else { self.resume(&mut slot).await };
            let must_retry = slot.is_some() && (outcome.is_err() || changed.is_none());
            if !must_retry {
                retries.reset();
            }
            idle = idle.or_else(|| slot.as_ref().map(|running| IdlePasses::new(&running.node)));
            phases.mark_unchanged();
            drop(slot);
            let error = outcome.err().map(|error| format!("{error:#}")).unwrap_or_default();
            if !error.is_empty() && error != last_error {
                tracing::warn!(%error, "node is not in step with its swarm; trying again");
            }
            last_error = error;
            tokio::select! {
                Some(_) = async { Some(changed?.changed().await) } => idle = None,
                _ = phases.changed() => idle = None,
                () = tokio::time::sleep(retries.pause()), if must_retry => idle = None,
                Some(()) = OptionFuture::from(idle.as_mut().map(IdlePasses::until_due)) => {}
                () = self.until_outdated() => idle = None,
            }
        }
    }

    /// Waits until the node does not run, or must adapt to its host.
    async fn until_outdated(&self) {
        loop {
            crate::tick::next(CHECK_INTERVAL).await;
            let slot = self.running.lock().await;
            let Some(running) = slot.as_ref() else { return };
            if !matches!(self.adapted(&running.state).await, Ok(None)) {
                return;
            }
        }
    }

    async fn resume(&self, slot: &mut Option<Running>) -> Result<()> {
        self.phase.send_replace(match self.directories.load().inspect_err(|error| self.fail(error))? {
            Some(Stored::Plain(state)) => {
                return self.start(slot, *state, None, Start::Resume).await.map(drop);
            }
            Some(Stored::Locked(_)) => Phase::Locked,
            None => Phase::Inactive,
        });
        Ok(())
    }

    async fn leave(&self, slot: &mut Option<Running>, force: bool) -> Result<()> {
        if matches!(self.directories.load(), Ok(None)) {
            return Err(status(503, "This node is not part of a swarm"));
        }
        let running = slot.as_mut().map(|running| (&mut running.session, &running.config));
        super::leave::withdraw(running, &self.directories.run, force).await?;
        self.erase(slot).await
    }

    async fn erase(&self, slot: &mut Option<Running>) -> Result<()> {
        self.stop(slot).await;
        self.directories.erase()?;
        self.phase.send_replace(Phase::Inactive);
        Ok(())
    }

    async fn unlock(&self, slot: &mut Option<Running>, request: UnlockKey) -> Result<()> {
        let (None, Some(Stored::Locked(sealed))) = (&slot, self.directories.load()?) else {
            return Err(status(409, "swarm is not locked"));
        };
        let (state, key) = socket::unlock(&request, |key| state::unlock(&sealed, key))?;
        self.start(slot, state, Some(key), Start::Resume).await.map(drop)
    }

    /// Starts a node, replacing the node that is currently running.
    async fn start<'a>(
        &self,
        slot: &'a mut Option<Running>,
        mut state: NodeState,
        unlock_key: Option<Key>,
        how: Start,
    ) -> Result<&'a mut Running> {
        self.stop(slot).await;
        if matches!(how, Start::Resume)
            && let Some(next) = self.adapted(&state).await?
        {
            if let Err(error) = self.directories.save(&next, unlock_key.as_ref()) {
                tracing::warn!(error = %format!("{error:#}"), "the node's new address or certificate is not stored");
            }
            tracing::warn!(address = %next.addresses.advertise, "node has another address or a new certificate");
            state = next;
        }
        let running =
            Running::start(self, state, unlock_key, how).await.inspect_err(|error| self.fail(error))?;
        self.phase.send_replace(Phase::Active(Arc::clone(&running.node)));
        Ok(slot.insert(running))
    }

    async fn stop(&self, slot: &mut Option<Running>) {
        if let Some(running) = slot.take() {
            self.phase.send_replace(Phase::Pending);
            running.stop().await;
        }
    }

    fn fail(&self, error: &super::Error) {
        self.phase.send_replace(Phase::Error(format!("{error:#}")));
    }
}
