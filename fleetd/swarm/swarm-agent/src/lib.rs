//! Runs the swarm tasks of one machine, and passes the cluster's networks to its engine.
//!
//! ```text
//! store ── assignments ──▶ one runner per task ── Docker API ──▶ engine
//!       ◀─ reports, presence ─┘
//!       ── mesh ─────────▶ network ◀── engine-node-api ──▶ engine
//!       ◀─ volumes ──────▶ volumes ◀── engine-node-api ──▶ engine
//! ```
//!
//! The agent stores nothing. It acts only on what it has read from both the store and the engine, so an outage of
//! either, or its own restart, stops no container and starts none twice.

mod container;
pub mod departure;
mod engine;
mod images;
pub mod logs;
mod network;
mod presence;
mod reports;
mod reserved;
mod task;
pub mod volumes;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use bytes::Bytes;
use engine_client::Request;
use http::Method;
use kv_client::LeaseKeeper;
use swarm_core::images::Need;
use swarm_store::{Assignments, MachineStore};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;

use engine::Engine;
pub use engine::EngineError;
pub use images::provide_image;
pub use network::encryption::{encrypts_by_default, has_wireguard};

/// The pause before a call to the engine is repeated.
const RETRY: Duration = Duration::from_millis(250);
/// The pauses before a call to the store is repeated.
const STORE_RETRIES: Backoff = Backoff::from_millis(250, 1000);
/// How long to wait before stopping a task, so that all machines can take it out of their load balancers.
const DRAIN: Duration = Duration::from_secs(2);
/// The default TTL of the lease that makes the node count as ready.
const DEFAULT_TTL: Duration = Duration::from_secs(5);
/// How many containers are created or started at a time.
const PARALLEL_STARTS: usize = 8;

/// A future that borrows nothing.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Fetches the content of a secret or config from a manager. The arguments are the task's id and the id of the secret
/// or config.
pub type Secrets = Arc<dyn Fn(String, String) -> BoxFuture<Result<Bytes, String>> + Send + Sync>;

/// Gives the engine an image that it lacks and that may be in no registry, if it can. The argument is the image's name.
pub type ImageSource = Arc<dyn Fn(String) -> BoxFuture<()> + Send + Sync>;

/// Gives the engine an image that a task needs, from another machine or a backup. It returns the image's id, or `None`
/// if the cluster does not have the image.
pub type ImageProvider = Arc<dyn Fn(Need) -> BoxFuture<Result<Option<String>, String>> + Send + Sync>;

/// What the agent must know of its machine.
#[derive(Clone)]
pub struct Config {
    /// The machine's id.
    pub machine: String,
    /// The socket on which the machine's engine serves the Docker API.
    pub engine_socket: PathBuf,
    /// The advertised address.
    pub address: IpAddr,
    /// Where other machines send VXLAN packets.
    pub data_address: IpAddr,
    /// The source of secrets and configs.
    pub secrets: Secrets,
}

/// What the agent's loops share.
struct Agent {
    config: Config,
    ttl: Duration,
    machine_lease: watch::Receiver<Option<Arc<LeaseKeeper>>>,
    /// The names of the replicated volumes whose tasks get no connections.
    stalled: watch::Receiver<BTreeSet<String>>,
    engine: Engine,
    /// Whether the engine's event stream is broken.
    engine_down: watch::Sender<bool>,
    /// Signals that a container placed by the cluster endpoint may have changed.
    placed_changed: Notify,
    store: MachineStore,
    /// This machine's assignments, or `None` until the store has answered.
    assignments: watch::Sender<Option<Assignments>>,
    networks: watch::Sender<network::Applied>,
    reports: reports::Reports,
    images: images::Images,
    volumes: volumes::Volumes,
    starts: Semaphore,
}

/// Runs the agent until the future is dropped, which leaves all containers as they are.
pub async fn run(config: Config, client: kv_client::Client) {
    run_with_ttl(config, client, DEFAULT_TTL).await;
}

/// Runs the agent like [`run`]. The node counts as down once it has been unable to reach the store for `ttl`.
pub async fn run_with_ttl(config: Config, client: kv_client::Client, ttl: Duration) {
    run_with_images(config, client, ttl, None).await;
}

/// Runs the agent like [`run_with_ttl`]. A missing image is requested from `source` before it is pulled.
pub async fn run_with_images(
    config: Config,
    client: kv_client::Client,
    ttl: Duration,
    source: Option<ImageSource>,
) {
    let provider: ImageProvider = Arc::new(move |need| {
        let request = source.as_ref().map(|source| source(need.name));
        Box::pin(async move {
            if let Some(request) = request {
                request.await;
            }
            Ok(None)
        })
    });
    run_with_provider(config, client, ttl, provider).await;
}

/// Runs the agent like [`run_with_ttl`]. `provider` is asked for a missing image that is pinned, that may have been
/// pushed, or whose registry does not deliver it.
pub async fn run_with_provider(
    config: Config,
    client: kv_client::Client,
    ttl: Duration,
    provider: ImageProvider,
) {
    run_with_lease(config, client, ttl, provider, watch::channel(None).1).await;
}

/// Runs the agent like [`run_with_provider`]. While `machine_lease` has a lease, the node is announced under it, and the
/// agent needs no lease of its own.
pub async fn run_with_lease(
    config: Config,
    client: kv_client::Client,
    ttl: Duration,
    provider: ImageProvider,
    machine_lease: watch::Receiver<Option<Arc<LeaseKeeper>>>,
) {
    run_with_stalls(config, client, ttl, provider, machine_lease, watch::channel(BTreeSet::new()).1).await;
}

/// Runs the agent like [`run_with_lease`]. The machine's load balancers leave out the tasks that mount a `stalled`
/// volume, because those could answer from their caches after the volume's other copy has taken over.
pub async fn run_with_stalls(
    config: Config,
    client: kv_client::Client,
    ttl: Duration,
    provider: ImageProvider,
    machine_lease: watch::Receiver<Option<Arc<LeaseKeeper>>>,
    stalled: watch::Receiver<BTreeSet<String>>,
) {
    let agent = Arc::new(Agent {
        ttl,
        machine_lease,
        stalled,
        engine: Engine::new(&config.engine_socket),
        engine_down: watch::Sender::default(),
        placed_changed: Notify::new(),
        store: MachineStore::new(client.clone(), &config.machine),
        assignments: watch::Sender::default(),
        networks: watch::Sender::default(),
        reports: reports::Reports::default(),
        images: images::Images::new(provider),
        volumes: volumes::Volumes::default(),
        starts: Semaphore::new(PARALLEL_STARTS),
        config,
    });
    tokio::join!(
        presence::keep(&agent, &client),
        follow_assignments(&agent),
        agent.reports.send_to(&agent.store),
        network::run(&agent),
        volumes::run(&agent, &client),
        task::supervise(&agent),
    );
}

async fn follow_assignments(agent: &Agent) {
    let mut replica = agent.store.assignments();
    loop {
        agent.assignments.send_replace(Some(replica.next().await.clone()));
    }
}

/// Whether the store knows that a machine has an agent.
pub async fn is_registered(machine: &str, client: &kv_client::Client) -> kv_client::Result<bool> {
    Ok(presence::stored(machine, client).await?.is_some())
}

/// Removes the containers of all tasks and all swarm networks from the engine, and releases its volumes. Call it after
/// [`run`] was dropped. Continues after a failure, and returns the first error.
pub async fn leave(engine_socket: &Path) -> Result<(), EngineError> {
    /// The stop timeout. It is short because any task that still runs has already been replaced.
    const GRACE_SECONDS: u64 = 2;
    let engine = Engine::new(engine_socket);
    let mut removals = JoinSet::new();
    for container in engine.task_containers(None).await?.into_values() {
        let engine = engine.clone();
        removals.spawn(async move {
            let stopped = engine.stop(&container, GRACE_SECONDS).await;
            engine.remove(&container).await.and(stopped)
        });
    }
    let mut results = removals.join_all().await;
    results.push(engine.call(Request::new(Method::DELETE, "/_node/networks")).await.map(drop));
    results.into_iter().collect()
}

/// Repeats a call to the store until it succeeds.
async fn retry<T, F: Future<Output = kv_client::Result<T>>>(call: impl Fn() -> F) -> T {
    let mut retries = STORE_RETRIES;
    loop {
        match call().await {
            Ok(value) => return value,
            Err(error) => tracing::debug!(%error, "the store is unavailable"),
        }
        tokio::time::sleep(retries.pause()).await;
    }
}
