//! `rollouts`: begins rolling updates of units, and performs their steps. `rollout-core` has the logic.
//!
//! Every manager advances every rollout, and compare-and-swap lets one manager win each step. A rollout therefore does
//! not depend on the leader, which in a cluster of mixed releases might be too old to support rollouts.

use std::collections::BTreeMap;
use std::time::Duration;

use fleet_api::rollout::Update;
use fleet_registry::{RegistryError, Snapshot};
use fleet_unit::UnitName;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use rollout_core::{Cluster, Rollout, Step, Timers};
use swarm_store::{Batch, Feed};
use tokio::time::{Instant, sleep};

use super::api_error::{ApiError, api_error, body_of, understood};
use super::ours::Facts;
use super::reply::{Reply, json};
use super::units::LONGEST_BODY;
use super::{Api, Role, percent_decoded, states, units};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const LONGEST_INTERVAL: Duration = Duration::from_secs(2);
const ATTEMPTS: usize = 8;

/// A rollout that has not ended.
struct Running {
    rollout: Rollout,
    revision: i64,
    timers: Timers,
}

impl Api {
    pub(super) async fn rollout(
        &self,
        name: &str,
        caller: &Role,
        request: Request<Incoming>,
    ) -> Result<Reply, ApiError> {
        let must_confine = self.must_confine(caller, request.method(), name).await?;
        let name = percent_decoded(name).parse::<UnitName>().map_err(units::bad)?;
        match *request.method() {
            Method::GET => {
                let (rollout, _) = self.registry.rollout::<Rollout>(name.as_str()).await?;
                let none =
                    || api_error(StatusCode::NOT_FOUND, &format!("{name} was destroyed or never updated"));
                Ok(json(&rollout.ok_or_else(none)?.progress))
            }
            // A worker normally forwards this request. It gets here only in an older cluster, whose workers write units
            // themselves.
            Method::PUT if self.signer().is_worker() => {
                Err(api_error(StatusCode::FORBIDDEN, "a worker cannot store an update; use a manager"))
            }
            Method::PUT => {
                let mut update: Update =
                    understood(serde_json::from_slice(&body_of(request, LONGEST_BODY).await?))?;
                if must_confine && !update.options.0.is_empty() {
                    update.options.confine();
                }
                self.begin_rollout(&name, &update).await
            }
            _ => Err(api_error(
                StatusCode::METHOD_NOT_ALLOWED,
                "only GET and PUT supported against this resource",
            )),
        }
    }

    async fn begin_rollout(&self, name: &UnitName, update: &Update) -> Result<Reply, ApiError> {
        for _ in 0..ATTEMPTS {
            let (earlier, revision) = self.registry.rollout(name.as_str()).await?;
            let cluster = cluster(&self.snapshot().await?);
            let step = Rollout::begin(&cluster, name, update, earlier).map_err(units::bad)?;
            if self.write_step(name.as_str(), revision, &step).await? {
                return Ok(json(&step.rollout.progress));
            }
        }
        Err(RegistryError::Contended { what: format!("the update of {name}") }.into())
    }

    /// Advances the stored rollouts until it is cancelled. While no rollout is running, it only watches the store.
    pub(crate) async fn run_rollouts(self) {
        self.until_not_a_worker().await;
        let mut feed = Feed::new(self.registry.client().clone(), self.registry.rollout_key(""));
        let mut all = BTreeMap::new();
        let mut pause = POLL_INTERVAL;
        let start = Instant::now();
        loop {
            tokio::select! {
                batch = feed.next() => absorb(&mut all, &batch),
                () = sleep(pause), if !all.is_empty() => {}
            }
            let began = Instant::now();
            if let Err(error) = self.advance_rollouts(&mut all, began - start).await {
                // The scheduler reports outages of the store. They do not count against a unit's time.
                tracing::debug!(%error, "updates wait for the store");
                all.values_mut().for_each(|running| running.timers = Timers::default());
            }
            pause = (began.elapsed() * 3).clamp(POLL_INTERVAL, LONGEST_INTERVAL);
        }
    }

    async fn advance_rollouts(
        &self,
        all: &mut BTreeMap<String, Running>,
        now: Duration,
    ) -> Result<(), RegistryError> {
        if all.is_empty() {
            return Ok(());
        }
        let snapshot = self.snapshot().await?;
        let mut cluster = cluster(&snapshot);
        let view = self.view(snapshot.clone());
        for (name, running) in all {
            let awaited = running.rollout.awaited(&cluster, &running.timers).and_then(|it| it.parse().ok());
            cluster.why = awaited.and_then(|unit| Facts::of(&snapshot, &unit).explain(&view, &unit));
            if let Some(step) = running.rollout.advance(&cluster, &mut running.timers, now) {
                self.write_step(name, running.revision, &step).await?;
            }
        }
        Ok(())
    }

    /// Writes one step of a rollout. Returns false if another writer was first.
    async fn write_step(&self, name: &str, revision: i64, step: &Step) -> Result<bool, RegistryError> {
        let replacement = step.replacement.as_ref().map(|it| (&it.name, &it.options, it.keeps_previous));
        if !self.registry.put_rollout(name, revision, &step.rollout, replacement).await? {
            return Ok(false);
        }
        let progress = &step.rollout.progress;
        if let Some(reason) = &progress.failure {
            tracing::warn!(unit = name, reason, "update stopped");
        } else if !progress.running {
            tracing::info!(unit = name, "update finished");
        }
        Ok(true)
    }
}

fn absorb(all: &mut BTreeMap<String, Running>, batch: &Batch) {
    if batch.is_snapshot {
        all.clear();
    }
    for entry in &batch.entries {
        all.remove(&entry.key);
        if let Some(rollout) = entry.record::<Rollout>().filter(|it| it.progress.running) {
            all.insert(
                entry.key.clone(),
                Running { rollout, revision: entry.revision, timers: Timers::default() },
            );
        }
    }
}

fn cluster(snapshot: &Snapshot) -> Cluster {
    Cluster::new(units::entities(snapshot), snapshot.states.clone().into_iter().map(states::entity).collect())
}
