//! Fetches the git repositories that a build needs, using the client's secrets and ssh agent.
//!
//! A URL is resolved once, so all steps see one commit. A step that is cached for that commit fetches nothing.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use engine_image::{Event, Sink};
use git_fetch::{Address, Environment, HttpClient, Revision};
use tokio::net::UnixStream;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;

use super::{Client, Directory, Runner, Solver, blocking};
use crate::files::Scratch;

/// The ID of the ssh agent that git fetches use, as in `--ssh default`.
const AGENT: &str = "default";

#[derive(Default)]
pub(super) struct Repositories {
    by_address: Mutex<HashMap<Address, Arc<Repository>>>,
}

#[derive(Default)]
struct Repository {
    revision: OnceCell<Result<Revision, String>>,
    files: OnceCell<Result<Directory, String>>,
}

impl Repositories {
    pub(super) fn is_resolved(&self, address: &Address) -> bool {
        self.get(address).revision.initialized()
    }

    fn get(&self, address: &Address) -> Arc<Repository> {
        self.by_address
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(address.clone())
            .or_default()
            .clone()
    }
}

impl Runner {
    pub(super) async fn revision(
        &self,
        address: &Address,
        events: &Arc<dyn Sink>,
    ) -> Result<Revision, String> {
        let repository = self.repositories.get(address);
        let address = address.clone();
        let resolve = || self.with_git(events, move |fetch| git_fetch::resolve(&address, fetch));
        repository.revision.get_or_init(resolve).await.clone()
    }

    pub(crate) async fn check_out(
        &self,
        address: &Address,
        events: &Arc<dyn Sink>,
    ) -> Result<Directory, String> {
        let revision = self.revision(address, events).await?;
        let repository = self.repositories.get(address);
        let address = address.clone();
        let check_out = move |fetch: &Fetch| {
            let failed = |error| format!("could not store {address}: {error}");
            let scratch = Scratch::new(fetch.solver.store()).map_err(failed)?;
            let files = git_fetch::check_out(&address, &revision, &scratch.path, fetch)?;
            Directory::new(files, Arc::default(), scratch).map_err(failed)
        };
        repository.files.get_or_init(|| self.with_git(events, check_out)).await.clone()
    }

    /// Runs a git operation. Dropping the future cancels the operation.
    async fn with_git<T: Send + 'static>(
        &self,
        events: &Arc<dyn Sink>,
        work: impl FnOnce(&Fetch) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let cancel = CancelOnDrop { cancelled: Arc::default() };
        let fetch = Fetch {
            solver: self.solver.clone(),
            client: self.client.clone(),
            events: events.clone(),
            cancelled: cancel.cancelled.clone(),
        };
        blocking(move || work(&fetch)).await
    }
}

struct CancelOnDrop {
    cancelled: Arc<AtomicBool>,
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.cancelled.store(true, Ordering::Relaxed);
    }
}

struct Fetch {
    solver: Solver,
    client: Arc<dyn Client>,
    events: Arc<dyn Sink>,
    cancelled: Arc<AtomicBool>,
}

impl Environment for Fetch {
    fn http_client(&self, host: &str) -> Result<HttpClient, String> {
        self.solver.engine.http_client(host)
    }

    fn secret(&self, id: &str) -> Result<Option<Vec<u8>>, String> {
        Handle::current().block_on(self.client.secret(id))
    }

    fn agent(&self) -> Option<UnixStream> {
        if !Handle::current().block_on(self.client.has_agent(AGENT)) {
            return None;
        }
        let (near, far) = UnixStream::pair().ok()?;
        let client = self.client.clone();
        // Ends when `near` is dropped, or with the client's session.
        tokio::spawn(async move {
            if let Err(error) = client.forward_agent(AGENT, far).await {
                tracing::debug!(%error, "a connection to the ssh agent failed");
            }
        });
        Some(near)
    }

    fn progress(&self, bytes: u64) {
        self.events.event(Event::Progress { id: None, status: "Downloading", current: bytes, total: 0 });
    }

    fn room(&self) -> u64 {
        self.solver.store().room()
    }

    fn cancelled(&self) -> &AtomicBool {
        &self.cancelled
    }
}
