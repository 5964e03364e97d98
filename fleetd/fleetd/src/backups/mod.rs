//! Runs a manager's scheduled backups. `backup-core` makes the decisions, and `upload` contains the work that only the
//! leader does.
//!
//! Backup problems are not part of `/health`: a bucket that is down must not take a machine out of a load balancer, or
//! move a floating address.

pub(crate) mod upload;

use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use backup_core::report::Report;
use backup_core::schedule::Schedule;
use backup_core::{SETTINGS_KEY, Settings};
use backup_store::directory;
use swarm_node::cluster::Cluster;
use time::OffsetDateTime;
use tokio::sync::Notify;

use crate::api::Api;

const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// The poll interval right after a start, when the store may not answer yet or have no leader.
const FIRST_POLL_INTERVAL: Duration = Duration::from_secs(3);
/// The delay before a new manager's first backup. A new manager has more urgent work, and a new cluster has nothing to
/// save yet. Restarting fleetd does not reset the delay.
const WARM_UP: Duration = Duration::from_mins(10);
/// How long a rotation of the CA postpones the backups on disk. A rotation that waits for a lost machine must not end
/// them.
const ROTATION_WAIT: Duration = Duration::from_hours(1);

/// The state that the backup task shares with the API.
pub(crate) struct Backups {
    started: Instant,
    /// The machine's uptime at the instant `started`.
    earlier_uptime: Duration,
    /// How long the machine had been a manager at the instant `started`.
    earlier_service: Duration,
    state: Mutex<State>,
    /// Wakes the backup task from its pause.
    pub(crate) wake: Notify,
}

#[derive(Default)]
struct State {
    /// The settings as last read from the store.
    settings: Settings,
    disk: Schedule,
    /// The upload schedule, which exists only while this manager is the leader.
    bucket: Option<Schedule>,
    /// An upload was requested, and has not succeeded yet.
    owes_upload: bool,
    /// The name of the last upload. It is set only until the older uploads have been pruned.
    unpruned: Option<String>,
    /// How many backups were requested. `served` counts how many of those requests have been handled.
    requested: u64,
    served: u64,
}

/// Takes scheduled backups until it is cancelled. The caller restarts this task when the machine's role changes.
pub(crate) async fn keep(api: Api) {
    if api.signer().is_worker() {
        // This worker may still have backups from when it was a manager.
        erase();
    }
    api.until_not_a_worker().await;
    let backups = api.backups.get_or_init(|| Backups {
        started: Instant::now(),
        earlier_uptime: machine_uptime().unwrap_or_default(),
        // An error is ignored here, because the first backup reports an unusable directory.
        earlier_service: directory::age().unwrap_or(WARM_UP),
        state: Mutex::default(),
        wake: Notify::new(),
    });
    loop {
        let requested = backups.state().requested;
        let is_requested = requested > backups.state().served;
        Box::pin(backups.pass(&api, is_requested)).await;
        backups.state().served = requested;
        let every = backups.state().settings.every;
        let interval =
            if backups.started.elapsed() < POLL_INTERVAL { FIRST_POLL_INTERVAL } else { POLL_INTERVAL };
        let pause = if every.is_zero() { interval } else { every.min(interval) };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = backups.wake.notified() => {}
        }
    }
}

/// Returns whether a rotation of the CA has recently begun. A snapshot would give the new CA to a holder of the old one.
async fn is_changing_ca(api: &Api) -> bool {
    let Ok(Some(record)) = Cluster(api.registry.client().clone()).record().await else { return false };
    let age = now() - record.swarm.updated_at.0 / swarm_api::SECOND;
    record.swarm.root_rotation_in_progress && age.unsigned_abs() < ROTATION_WAIT.as_secs()
}

/// Deletes the backups of a machine that is not a manager any more.
pub(crate) fn erase() {
    if let Err(error) = directory::erase() {
        tracing::warn!(error = %format!("{error:#}"), "could not delete the backups");
    }
}

/// Reads the cluster's backup settings from the store, which needs a quorum.
pub(crate) async fn settings(api: &Api) -> Result<Settings> {
    let stored = api.registry.client().get(SETTINGS_KEY).await.context("the store does not answer")?;
    let Some(stored) = stored else { return Ok(Settings::default()) };
    // serde's message could quote the secret.
    let settings = serde_json::from_slice::<Settings>(&stored.value).ok().filter(|it| it.check().is_ok());
    settings.with_context(|| format!("{SETTINGS_KEY} is damaged; delete that key, and set the backups again"))
}

impl Backups {
    /// Requests an immediate backup. Returns the current time, which is a lower bound for that backup's timestamp.
    pub(crate) fn request(&self) -> i64 {
        let time = now();
        self.state().requested += 1;
        self.wake.notify_one();
        time
    }

    /// Reports the state of the backups, without using the store.
    pub(crate) fn report(&self) -> Report {
        let state = self.state();
        let uptime = self.uptime();
        let mut report = Report::default();
        report.is_busy = state.requested > state.served;
        report.disk = state.disk.report("its disk", uptime);
        if let (Some(schedule), Some(upload)) = (&state.bucket, &state.settings.upload) {
            report.bucket = Some(schedule.report(&upload.bucket.location.to_string(), uptime));
        }
        drop(state);
        match directory::list() {
            Ok(files) => report.files = files,
            Err(error) => report.disk.problem = Some(format!("{error:#}")),
        }
        report
    }

    async fn pass(&self, api: &Api, is_requested: bool) {
        let has_files = self.find_files();
        let read = settings(api).await;
        if let Ok(settings) = &read {
            self.adopt(settings);
        }
        let every = self.state().settings.every;
        // Requesting a backup ends the warm-up, so that the backup is retried if it fails.
        let is_new = !has_files && self.earlier_service + self.started.elapsed() < every.min(WARM_UP);
        if is_new && self.state().requested == 0 {
            return;
        }
        let is_due = self.state().disk.poll(every, now(), self.uptime());
        match read {
            Ok(settings) => {
                if is_requested || is_due && !is_changing_ca(api).await {
                    self.finish(directory::add(api.registry.client(), now(), settings.keep).await);
                }
                self.upload_if_due(api, &settings, is_requested).await;
            }
            // Copies of a store that has stopped would only push out older backups.
            Err(error) if is_requested => self.finish(Err(error)),
            Err(error) if is_due => tracing::warn!(error = %format!("{error:#}"), "backup postponed"),
            Err(_) => {}
        }
    }

    /// Adopts the settings. If they have changed, earlier failures are cleared.
    fn adopt(&self, settings: &Settings) {
        let mut state = self.state();
        if state.settings != *settings {
            state.settings = settings.clone();
            state.disk.finish(Ok(()), self.uptime());
            state.bucket = None;
            state.unpruned = None;
        }
    }

    /// Looks for backups on disk, passes their times to the schedule of local backups, and returns whether there are
    /// any.
    fn find_files(&self) -> bool {
        // An error is ignored here, because the backup report shows that the directory cannot be read.
        let files = directory::list().unwrap_or_default();
        self.state().disk.found(files.iter().map(|file| file.time), now());
        !files.is_empty()
    }

    fn finish(&self, outcome: Result<()>) {
        let outcome = outcome.map_err(|error| format!("{error:#}"));
        match &outcome {
            Ok(()) => tracing::info!("backup saved"),
            Err(error) => tracing::warn!(%error, "backup failed"),
        }
        self.find_files();
        self.state().disk.finish(outcome, self.uptime());
    }

    fn uptime(&self) -> Duration {
        self.earlier_uptime + self.started.elapsed()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder of this lock panics")
    }
}

pub(crate) fn machine_uptime() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/uptime").ok()?;
    text.split_once('.')?.0.parse().ok().map(Duration::from_secs)
}

fn now() -> i64 {
    OffsetDateTime::now_utc().unix_timestamp()
}
