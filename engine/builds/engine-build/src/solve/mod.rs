//! The builder that serves BuildKit clients. It plans a Dockerfile and then runs the required stages in parallel.
//!
//! A step's result is a layer, which is kept in the cache. The cache key covers the step's parent, the step's operation
//! and the content of the files that the step reads. No intermediate images are made, and a build from the cache gives
//! the same image ID.

mod cache;
mod definition;
mod git;
mod images;
mod interface;
mod job;
mod mounts;
mod platforms;
mod report;
mod solved;
mod step;
mod tree;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use cache::{Cache, CacheRecord, Space};
use engine_image::registry::Auth;
use engine_image::{ImageId, Lease, Platform, Reference, RunConfig, Sink, Store};
pub use git_fetch::HttpClient;
pub use interface::*;
pub use solved::Solved;
pub(crate) use step::{Runner, StepError};
pub use tree::Directory;
pub(crate) use tree::{Snapshot, Tree};

pub use crate::files::Checksums;
use crate::{BoxFuture, BuildOptions, Fetched, StepOutput};

/// Why a build pulls an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// The Dockerfile names the image.
    Base,
    /// The image is pulled for `--cache-from`. It must stay untagged, or else `docker push --all-tags` would publish
    /// this older image again.
    Cache,
}

/// The interface that the solver needs from the engine. Errors are messages for the user.
pub trait Engine: Send + Sync {
    /// Runs a command in a container, and kills it when `stop` completes. Returns the exit code once the container
    /// and its mounts are gone.
    fn execute(
        &self,
        execution: Execution,
        output: StepOutput,
        stop: BoxFuture<'static, ()>,
    ) -> BoxFuture<'_, Result<i64, String>>;

    fn pull<'a>(
        &'a self,
        reference: &'a Reference,
        auth: &'a Auth,
        platform: Option<&'a Platform>,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'a, Result<ImageId, String>>;

    /// Pulls an image like [`Engine::pull`]. The image is added to the lease as soon as it is stored, so that it cannot
    /// be removed. The default implementation only calls `pull`, and ignores the lease.
    fn pull_leased<'a>(
        &'a self,
        _lease: &'a Lease,
        _purpose: Purpose,
        reference: &'a Reference,
        auth: &'a Auth,
        platform: Option<&'a Platform>,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'a, Result<ImageId, String>> {
        self.pull(reference, auth, platform, sink)
    }

    /// Downloads a file to `into`. Never sends registry credentials.
    fn download<'a>(
        &'a self,
        url: &'a str,
        into: std::fs::File,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'a, Result<Fetched, String>>;

    /// Returns an HTTP client for the git server at `host[:port]`. The client does not follow redirects.
    fn http_client(&self, host: &str) -> Result<HttpClient, String> {
        Err(format!("this engine has no HTTP client for {host}"))
    }

    fn image_event(&self, action: &str, image: &ImageId, name: &str);
}

/// One command to run.
#[non_exhaustive]
pub struct Execution {
    /// The container ID, 64 hex digits.
    pub id: String,
    pub rootfs: engine_types::spec::Rootfs,
    /// Command, environment, user, working directory and host name.
    pub config: RunConfig,
    /// Additional variables that contain secrets and must not be stored.
    pub secret_env: Vec<String>,
    pub mounts: Vec<engine_types::spec::Mount>,
    /// The build options, which provide the network and the resource limits.
    pub limits: Arc<BuildOptions>,
}

/// Runs builds using one engine and its build cache. Cloning is cheap.
#[derive(Clone)]
pub struct Solver {
    cache: Arc<Cache>,
    engine: Arc<dyn Engine>,
    run_directory: PathBuf,
}

impl Solver {
    /// Creates a solver. Each step with mounts gets a tmpfs below `run_directory`; see [`remove_leftover_mounts`].
    pub fn new(cache: Arc<Cache>, engine: Arc<dyn Engine>, run_directory: PathBuf) -> Self {
        Self { cache, engine, run_directory }
    }

    /// Builds the request's target. Dropping the future cancels the build: running steps are killed and cleaned up.
    pub async fn solve(
        &self,
        request: Request,
        client: Arc<dyn Client>,
        progress: ProgressSink,
    ) -> Result<Arc<Solved>, SolveError> {
        if request.platforms.len() > 1 {
            return platforms::solve(self, &request, &client, &progress).await.map(Arc::new);
        }
        let runner = Runner::new(self.clone(), client, Arc::new(request.options.clone()));
        job::solve(&runner, &request, progress).await.map(Arc::new)
    }

    pub fn store(&self) -> &Store {
        self.cache.store()
    }

    /// Lists the cached layers and cache mounts. This call blocks.
    pub fn usage(&self) -> Vec<CacheRecord> {
        self.cache.usage()
    }

    /// Removes the given records unless a build uses them, and returns the removed records. Blocks.
    pub fn prune(&self, ids: &BTreeSet<String>) -> Vec<CacheRecord> {
        self.cache.prune(ids)
    }
}

/// Accepts only the images of Docker's own Dockerfile frontend, which the built-in frontend replaces.
pub fn check_frontend(image: &str) -> Result<(), SolveError> {
    Ok(crate::plan::translate::check_frontend(image)?)
}

/// Unmounts the secrets and other step mounts that were left behind when a previous engine process was killed.
pub fn remove_leftover_mounts(run_directory: &Path) {
    for entry in std::fs::read_dir(run_directory).into_iter().flatten().flatten() {
        mounts::remove_tmpfs(&entry.path());
    }
}

/// Runs disk work on a blocking thread. The work continues if the future is dropped.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|error| Err(format!("the builder failed: {error}")))
}
