//! Lets `restic-format`, which blocks, use a repository whose objects are reached by asynchronous calls.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use backup_store::volumes::Objects;
use bytes::Bytes;
use restic_format::{Repository, Storage};
use tokio::runtime::Handle;
use volume_copy::Progress;

use super::calls::{Access, Action, Call, NO_OBJECT, is_final};
use super::{CancelOnDrop, gateway, has_status, refusal};
use crate::swarm::{Node, Result};

/// The delays before a failed call is repeated. Without them, one lost connection would end hours of work.
const RETRY_DELAYS: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(3), Duration::from_secs(6)];
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The way to a repository's objects.
pub(super) enum Route {
    /// A manager's own access.
    Direct(Arc<Objects>),
    /// A machine's access to a volume that it holds or receives.
    Gateway { node: Arc<Node>, access: Access, manager: Mutex<Option<SocketAddr>> },
}

impl Route {
    async fn perform(&self, action: Action, body: Bytes) -> Result<Bytes> {
        let (node, access, manager) = match self {
            Self::Direct(objects) => return gateway::perform(objects, action, body).await,
            Self::Gateway { node, access, manager } => (node, access, manager),
        };
        let call = Call::Object { volume: access.volume.clone(), place: access.place.clone(), action };
        let mut delays = RETRY_DELAYS.into_iter();
        loop {
            let mut preferred = *manager.lock().expect("no holder of this lock panics");
            let outcome = node.call_gateway(call.clone(), body.clone(), &mut preferred).await;
            *manager.lock().expect("no holder of this lock panics") = preferred;
            match (outcome, delays.next()) {
                (Err(error), Some(delay)) if !is_final(&error) => tokio::time::sleep(delay).await,
                (outcome, _) => return outcome,
            }
        }
    }

    /// Runs `work` on a thread that may block. It ends early if `progress` is cancelled, or the future is dropped.
    pub(super) async fn run<T: Send + 'static>(
        self,
        progress: Progress,
        work: impl FnOnce(&Bridge) -> restic_format::Result<T> + Send + 'static,
    ) -> Result<T> {
        let abandoned = CancelOnDrop(Progress::default());
        let signals = [progress, abandoned.0.clone()];
        let bridge = Bridge { route: Arc::new(self), runtime: Handle::current(), signals };
        let work = move || {
            let outcome = work(&bridge);
            // The catalog of a large volume has taken hundreds of megabytes.
            heap_trim::trim();
            outcome
        };
        tokio::task::spawn_blocking(work).await?.map_err(|error| match error {
            restic_format::Error::Caller(error) => {
                error.downcast::<Failed>().map_or_else(anyhow::Error::from_boxed, |failed| failed.0)
            }
            other => other.into(),
        })
    }
}

impl Node {
    /// Opens a repository through a manager, and runs `work` like [`Route::run`].
    pub(super) async fn with_repository<T: Send + 'static>(
        self: &Arc<Self>,
        access: &Access,
        progress: &Progress,
        work: impl FnOnce(&Repository<'_>, &Bridge) -> restic_format::Result<T> + Send + 'static,
    ) -> Result<T> {
        let password = access.password.clone();
        let route =
            Route::Gateway { node: Arc::clone(self), access: access.clone(), manager: Mutex::default() };
        let open = move |bridge: &Bridge| {
            let repository = Repository::open(bridge, &password)?;
            work(
                &repository.ok_or_else(|| failed(refusal("the bucket has lost the volume's backups")))?,
                bridge,
            )
        };
        route.run(progress.clone(), open).await
    }
}

/// Carries an error with its status through `restic-format`.
#[derive(Debug, thiserror::Error)]
#[error("{0:#}")]
struct Failed(anyhow::Error);

pub(super) fn failed(error: anyhow::Error) -> restic_format::Error {
    restic_format::Error::Caller(Box::new(Failed(error)))
}

/// The blocking side of a [`Route`].
pub(super) struct Bridge {
    route: Arc<Route>,
    runtime: Handle,
    /// The work ends when either is cancelled.
    signals: [Progress; 2],
}

impl Bridge {
    /// Fails if the work was cancelled.
    pub(super) fn check(&self) -> restic_format::Result<()> {
        if self.signals.iter().any(Progress::is_cancelled) {
            return Err(failed(anyhow!("it was cancelled")));
        }
        Ok(())
    }

    /// Waits for a task instead of polling the call here, because timers panic while the runtime shuts down.
    fn perform(&self, action: Action, body: Bytes) -> Result<Bytes> {
        self.check()?;
        let (sender, outcome) = mpsc::sync_channel(1);
        let route = Arc::clone(&self.route);
        let task = self.runtime.spawn(async move { sender.send(route.perform(action, body).await).is_ok() });
        loop {
            match outcome.recv_timeout(CANCEL_CHECK_INTERVAL) {
                Err(RecvTimeoutError::Timeout) => self.check().inspect_err(|_| task.abort())?,
                outcome => return outcome.context("fleetd is stopping")?,
            }
        }
    }
}

impl Storage for Bridge {
    fn list(&self, directory: &str) -> restic_format::Result<Vec<(String, u64)>> {
        let listing = self.perform(Action::List(directory.to_owned()), Bytes::new()).map_err(failed)?;
        serde_json::from_slice(&listing).map_err(|error| failed(error.into()))
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> restic_format::Result<Option<Vec<u8>>> {
        match self.perform(Action::Read(path.to_owned(), range), Bytes::new()) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(error) if has_status(&error, NO_OBJECT) => Ok(None),
            Err(error) => Err(failed(error)),
        }
    }

    fn write(&self, path: &str, bytes: Vec<u8>) -> restic_format::Result<()> {
        self.perform(Action::Write(path.to_owned()), bytes.into()).map(drop).map_err(failed)
    }

    fn delete(&self, path: &str) -> restic_format::Result<()> {
        // The lock of cancelled work would keep a user's restic waiting.
        if self.check().is_err() && path.starts_with("locks/") {
            let route = Arc::clone(&self.route);
            let action = Action::Delete(path.to_owned());
            self.runtime.spawn(async move {
                if let Err(error) = route.perform(action, Bytes::new()).await {
                    tracing::info!(%error, "a lock stays until the next backup");
                }
            });
            return Ok(());
        }
        self.perform(Action::Delete(path.to_owned()), Bytes::new()).map(drop).map_err(failed)
    }
}
