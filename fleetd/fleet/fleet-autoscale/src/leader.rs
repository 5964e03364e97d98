//! The autoscaling loop, which runs on every manager but acts only on the leader. It sends no requests if there are no
//! autoscalers.

use std::collections::BTreeMap;
use std::time::Duration;

use autoscale_core::{Policy, Scaler, Settings};
use fleet_api::autoscale::Kind;
use fleet_registry::{Registry, RegistryError, Snapshot};
use futures_util::future::join_all;
use kv_client::compare;
use kv_client::pb::Compare;
use swarm_control::Control;
use swarm_store::Feed;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::measure::Machines;
use crate::records::{self, Records};
use crate::round::{Job, Round};

/// The delay between a change of the swarm's state and the next search of its services for autoscaling labels.
const SEARCH_DELAY: Duration = Duration::from_secs(2);
const INVALID_POLICY_INTERVAL: Duration = Duration::from_secs(60);

/// The latest load of each autoscaled template or service, by name. Only the leader has this data.
pub type Usage = watch::Sender<BTreeMap<String, String>>;

/// Runs the autoscaling loop until it is cancelled. If `control` is `None`, templates are scaled but swarm services are
/// not.
pub async fn run(
    registry: &Registry,
    machine: &str,
    control: Option<&Control>,
    machines: &impl Machines,
    usage: &Usage,
) {
    let mut feed = Feed::new(registry.client().clone(), records::key(registry, ""));
    let start = Instant::now();
    let mut state = State::default();
    state.absorb(&feed.next().await);
    loop {
        let now = start.elapsed();
        let change = control.map(Control::next_change);
        let orphans = state.refresh(control.and_then(Control::autoscaled));
        if !orphans.is_empty() || state.jobs.values().any(|job| job.due <= now) {
            // Errors are not logged here, because the scheduler logs outages of the store.
            match leadership(registry, machine).await {
                Ok(Some((fence, snapshot))) => {
                    state.act(&Round { registry, control, machines, snapshot, fence, now }, &orphans).await;
                }
                Ok(None) | Err(_) => state.jobs.values_mut().for_each(|job| job.pause("")),
            }
        }
        usage.send_replace(state.usage());
        let wake = state.reschedule(now, start.elapsed());
        let services_changed = async {
            change?.await;
            tokio::time::sleep(SEARCH_DELAY).await;
            Some(())
        };
        tokio::select! {
            biased;
            batch = feed.next() => state.absorb(&batch),
            Some(()) = services_changed => {}
            () = tokio::time::sleep(SEARCH_DELAY), if !orphans.is_empty() => {}
            () = tokio::time::sleep_until(start + wake.unwrap_or_default()), if wake.is_some() => {}
        }
    }
}

/// Returns the cluster's state, and a transaction condition that holds while this machine is the leader. Returns `None`
/// if another machine is the leader.
async fn leadership(
    registry: &Registry,
    machine: &str,
) -> Result<Option<(Compare, Snapshot)>, RegistryError> {
    let leader = registry.client().leader(&registry.keys().scheduler()).await?;
    let Some(leader) = leader.filter(|leader| leader.value == machine.as_bytes()) else { return Ok(None) };
    Ok(Some((compare::created_at(leader.key, leader.create_revision), registry.snapshot().await?)))
}

#[derive(Default)]
struct State {
    records: Records,
    jobs: BTreeMap<String, Job>,
}

impl State {
    fn absorb(&mut self, batch: &swarm_store::Batch) {
        if batch.is_snapshot {
            self.records.clear();
        }
        for entry in &batch.entries {
            records::apply(&mut self.records, entry);
        }
    }

    /// Updates the autoscaling jobs to match the current policies. Returns the ids of the stored records whose service
    /// no longer exists or is no longer autoscaled.
    fn refresh(&mut self, services: Option<BTreeMap<String, Settings>>) -> Vec<String> {
        let templates = self.records.iter().filter(|(_, record)| record.autoscaler.kind == Kind::Template);
        let templates = templates.map(|(id, record)| (id, Kind::Template, &record.autoscaler.policy));
        let labelled = services.iter().flatten().map(|(id, settings)| (id, Kind::Service, settings));
        let mut old = std::mem::take(&mut self.jobs);
        for (id, kind, settings) in templates.chain(labelled) {
            let job = old.remove(id).filter(|job| job.settings == *settings).unwrap_or_else(|| Job {
                id: id.clone(),
                kind,
                settings: settings.clone(),
                scaler: Policy::parse(settings).map(Scaler::new).map_err(|error| error.to_string()),
                due: Duration::ZERO,
                usage: String::new(),
            });
            self.jobs.insert(id.clone(), job);
        }
        self.records.keys().filter(|id| services.is_some() && !self.jobs.contains_key(*id)).cloned().collect()
    }

    async fn act(&mut self, round: &Round<'_, impl Machines>, orphans: &[String]) {
        let mut rounds = Vec::new();
        for (id, job) in self.jobs.iter_mut().filter(|(_, job)| job.due <= round.now) {
            rounds.push(round.run(job, self.records.get(id).cloned().unwrap_or_default()));
        }
        join_all(rounds).await;
        for id in orphans {
            round.forget(id).await;
        }
    }

    /// Sets the next due time of each job that ran in this round, and returns the time at which the first job is due.
    ///
    /// Due times are multiples of the job's interval, so that jobs can share a snapshot. They are also at least half an
    /// interval away, so that rates are measured over a meaningful period.
    fn reschedule(&mut self, began: Duration, now: Duration) -> Option<Duration> {
        for job in self.jobs.values_mut().filter(|job| job.due <= began) {
            let interval =
                job.scaler.as_ref().map_or(INVALID_POLICY_INTERVAL, |scaler| scaler.policy().interval);
            job.due = interval * (now.div_duration_f64(interval).round() as u32 + 1);
        }
        self.jobs.values().map(|job| job.due).min()
    }

    fn usage(&self) -> BTreeMap<String, String> {
        let named = |job: &Job| Some((self.records.get(&job.id)?.autoscaler.name.clone(), job.usage.clone()));
        self.jobs.values().filter_map(named).collect()
    }
}
