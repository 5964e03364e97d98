//! The engines of the cluster's members, and requests to many of them at once.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde_json::Value;
use swarm_api::ApiError;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::client::{Request, UNREACHABLE};
use crate::engine::{Engine, Health};
use crate::{BoxFuture, Claim, Cluster, Result, Settings, lock};

/// How long a request waits for the store or the discovery service before it continues without them.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(3);
const SLOW_CLUSTER_TIMEOUT: Duration = Duration::from_secs(12);
/// The shorter timeout for the store that applies while a machine is down, since the store may then have lost its
/// quorum.
const DEGRADED_CLUSTER_TIMEOUT: Duration = Duration::from_secs(1);
const MEMBERS_MAX_AGE: Duration = Duration::from_secs(1);

/// What each engine answered.
pub(crate) type Answers<T> = Vec<(Arc<Engine>, T)>;

pub(crate) struct Engines {
    cluster: Arc<dyn Cluster>,
    monitored: Mutex<BTreeMap<String, (Arc<Engine>, AbortOnDropHandle<()>)>>,
    refreshed: Mutex<Option<Instant>>,
    /// The background task that retries reading the list of machines after a failure. While it runs, requests use the
    /// last list instead of waiting.
    recovery: Mutex<Option<AbortOnDropHandle<()>>>,
}

impl Engines {
    pub(crate) fn new(cluster: Arc<dyn Cluster>) -> Self {
        let (monitored, refreshed, recovery) = Default::default();
        Self { cluster, monitored, refreshed, recovery }
    }

    pub(crate) fn settings(&self) -> Result<Settings> {
        self.cluster.settings().map_err(|message| ApiError::new(500, message))
    }

    /// Returns all known engines, sorted by name. Does not wait for a fresh list of members.
    pub(crate) fn known(&self) -> Vec<Arc<Engine>> {
        let mut engines: Vec<_> =
            lock(&self.monitored).values().map(|(engine, _)| Arc::clone(engine)).collect();
        engines.sort_by_cached_key(|engine| engine.name());
        engines
    }

    /// Returns all engines, according to a recent list of members.
    pub(crate) async fn all(&self) -> Vec<Arc<Engine>> {
        if lock(&self.refreshed).is_none_or(|at| at.elapsed() > MEMBERS_MAX_AGE) {
            return self.current().await;
        }
        self.known()
    }

    /// Returns all engines, according to a freshly read list of members.
    pub(crate) async fn current(&self) -> Vec<Arc<Engine>> {
        self.refresh().await;
        self.align_with_members();
        for engine in self.known() {
            if !lock(&engine.member).is_absent {
                let _ = engine.health.subscribe().wait_for(|it| *it != Health::Pending).await;
            }
        }
        *lock(&self.refreshed) = Some(Instant::now());
        self.known()
    }

    /// Returns the engines that are up, or an error if there are none.
    pub(crate) async fn up(&self) -> Result<Vec<Arc<Engine>>> {
        let mut engines = self.all().await;
        engines.retain(|engine| engine.is_up());
        if engines.is_empty() { Err(no_engine()) } else { Ok(engines) }
    }

    /// Returns the engine for requests that concern no particular machine. It is never a worker's engine, since such
    /// requests may carry secrets.
    pub(crate) async fn primary(&self) -> Result<Arc<Engine>> {
        let managers = self.up().await?.into_iter().filter(|it| it.is_manager());
        let best = managers.min_by_key(|engine| {
            let is_local = lock(&engine.member).is_local;
            (!is_local, !lock(&engine.info).swarm.control_available)
        });
        best.ok_or_else(|| ApiError::new(503, "the engine of no manager answers: see `docker info`"))
    }

    /// Splits `MACHINE/NAME` into that machine's engine and the name. For a name without a machine, returns all engines
    /// that are up.
    pub(crate) async fn scope<'n>(&self, name: &'n str) -> Result<(Vec<Arc<Engine>>, &'n str)> {
        let Some((machine, name)) = name.split_once('/') else { return Ok((self.up().await?, name)) };
        let engine = self.all().await.into_iter().find(|engine| engine.is_called(machine));
        let unknown = || ApiError::new(404, format!("No such machine: {machine}; `docker info` lists them"));
        Ok((vec![engine.ok_or_else(unknown)?], name))
    }

    /// Runs `work` with the container name reserved, so that no other endpoint assigns that name meanwhile. If the
    /// store does not answer in time, `work` runs without the reservation.
    pub(crate) async fn with_name<T>(&self, name: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
        // While all machines answer, a silent store is only slow, and worth waiting for.
        let all_answer = self.all_answer();
        let limit = if all_answer { SLOW_CLUSTER_TIMEOUT } else { CLUSTER_TIMEOUT };
        if name.is_empty() || !all_answer && self.is_recovering() {
            return work.await;
        }
        match timeout(limit, self.cluster.claim(name)).await.unwrap_or(Claim::Unguarded) {
            Claim::Unguarded => work.await,
            Claim::Taken => Err(ApiError::new(
                409,
                format!(
                    "Conflict. The container name \"/{name}\" is already in use by a container that is being created."
                ),
            )),
            Claim::Held(release) => {
                let outcome = work.await;
                let _ = timeout(CLUSTER_TIMEOUT, release).await;
                outcome
            }
        }
    }

    fn all_answer(&self) -> bool {
        self.known().iter().all(|engine| engine.is_up())
    }

    fn is_recovering(&self) -> bool {
        lock(&self.recovery).as_ref().is_some_and(|task| !task.is_finished())
    }

    async fn refresh(&self) {
        if self.is_recovering() {
            return;
        }
        let limit = if self.all_answer() { CLUSTER_TIMEOUT } else { DEGRADED_CLUSTER_TIMEOUT };
        let outcome = timeout(limit, self.cluster.refresh()).await;
        let Err(error) = outcome.unwrap_or_else(|_| Err("timed out".to_owned())) else { return };
        tracing::warn!(%error, "could not read the list of machines; using the last one");
        let cluster = Arc::clone(&self.cluster);
        let recovery = tokio::spawn(async move {
            while timeout(SLOW_CLUSTER_TIMEOUT, cluster.refresh()).await != Ok(Ok(())) {
                tokio::time::sleep(MEMBERS_MAX_AGE).await;
            }
        });
        *lock(&self.recovery) = Some(AbortOnDropHandle::new(recovery));
    }

    fn align_with_members(&self) {
        let mut monitored = lock(&self.monitored);
        let mut former = std::mem::take(&mut *monitored);
        for member in self.cluster.members() {
            let (engine, monitor) = former.remove(&member.id).unwrap_or_else(|| {
                let engine = Arc::new(Engine::new(member.clone(), Arc::clone(&self.cluster)));
                (Arc::clone(&engine), AbortOnDropHandle::new(tokio::spawn(engine.monitor())))
            });
            *lock(&engine.member) = member;
            monitored.insert(engine.id.clone(), (engine, monitor));
        }
        for (engine, monitor) in former.into_values() {
            drop(monitor);
            engine.set_health(Health::Down("it has left the cluster".to_owned()));
        }
    }
}

fn no_engine() -> ApiError {
    ApiError::new(503, "No healthy node available in the cluster: see `docker info`")
}

/// Runs the same operation on all these engines concurrently.
pub(crate) fn each<'a, T: Send + 'a, F: Future<Output = T> + Send + 'a>(
    engines: &[Arc<Engine>],
    mut work: impl FnMut(Arc<Engine>) -> F,
) -> BoxFuture<'a, Answers<T>> {
    let all = join_all(engines.iter().map(|engine| work(Arc::clone(engine))));
    let engines = engines.to_vec();
    Box::pin(async move { engines.into_iter().zip(all.await).collect() })
}

/// Queries all `engines` and returns the successful responses. If there are none, returns the most informative error.
pub(crate) async fn query_all(engines: &[Arc<Engine>], request: &Request) -> Result<Answers<Value>> {
    successes(each(engines, |engine| async move { engine.query(request).await }).await)
}

/// Makes a change on every engine that has the object. It fails if any of them refuses.
pub(crate) async fn change_all(engines: &[Arc<Engine>], request: &Request) -> Result<Answers<Value>> {
    let answers = each(engines, |engine| async move { engine.query(request).await }).await;
    let refusal = answers.iter().find_map(|(engine, answer)| {
        let error = answer.as_ref().err().filter(|error| ![404, UNREACHABLE].contains(&error.status))?;
        Some(engine.blame(error.clone()))
    });
    refusal.map_or_else(|| successes(answers), Err)
}

/// Returns the successful answers, or an error if there are none.
pub(crate) fn successes<T>(answers: Answers<Result<T>>) -> Result<Answers<T>> {
    if answers.iter().any(|(_, answer)| answer.is_ok()) {
        return Ok(answers.into_iter().filter_map(|(engine, answer)| Some((engine, answer.ok()?))).collect());
    }
    let errors = answers.into_iter().filter_map(|(_, answer)| answer.err());
    Err(errors
        .min_by_key(|error| (error.status == UNREACHABLE, error.status == 404))
        .unwrap_or_else(no_engine))
}
