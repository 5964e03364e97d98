//! Decides when the volumes of this machine are backed up and checked, and writes their reports. One backup or check
//! runs at a time.
//!
//! As with the store, the bucket is the only record of past backups. It is listed once for each volume, so a restart, a
//! move or a new bucket needs no special case.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use backup_core::schedule::Schedule;
use backup_core::volumes::together_with;
use swarm_api::volumes::{Backup, BackupReport, Origin, Phase, Volume};
use swarm_api::{SECOND, Timestamp};
use swarm_store::{encode, keys};
use tokio::sync::{Mutex, Notify, watch};

use super::calls::{Access, Call, Plan};
use super::dump::Dumper;
use super::job::Job;
use super::pause::{self, Container};
use super::{now, refusal};
use crate::swarm::volumes::data::Primaries;
use crate::swarm::{Node, Result};

const POLL_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The seconds between two checks of a repository, and until a check that could not be made is tried again.
const CHECK_INTERVAL: i64 = 24 * 3600;
const CHECK_RETRY_DELAY: i64 = 3600;
/// The seconds for which a requested backup waits for the device of a replicated volume.
const DEVICE_TIMEOUT: i64 = 60;

/// The volumes that this machine holds, by id.
type Held = BTreeMap<String, Volume>;

pub(super) struct Holder {
    /// What is known about each volume, by id. It is `None` until the earlier reports were read from the store.
    states: Mutex<Option<BTreeMap<String, State>>>,
    requested: Notify,
    started: Instant,
    /// The machine's uptime at the instant `started`.
    earlier_uptime: Duration,
}

impl Default for Holder {
    fn default() -> Self {
        Self {
            states: Mutex::default(),
            requested: Notify::new(),
            started: Instant::now(),
            earlier_uptime: crate::backups::machine_uptime().unwrap_or_default(),
        }
    }
}

#[derive(Default)]
struct State {
    schedule: Schedule,
    last: Option<Backup>,
    /// The bucket whose backups `schedule` and `last` describe.
    place: Option<String>,
    /// When an administrator requested a backup that has not ended yet.
    requested_at: Option<Timestamp>,
    /// The latest restore that has caused such a request.
    restored_generation: u64,
    /// Whether the last backup failed, so that another is needed even if none is due.
    has_failed: bool,
    /// Why the last prune failed. That causes no retry, since each backup would push out an older one.
    prune_error: Option<String>,
    /// When the repository is checked next. A repository that this machine takes over is checked at once.
    next_check: Timestamp,
    /// What the last check has found.
    damage: String,
    /// The report that the store has.
    stored: Option<BackupReport>,
}

impl State {
    fn from_report(report: BackupReport) -> Self {
        Self {
            last: report.last.clone(),
            requested_at: report.is_requested.then(now),
            restored_generation: report.restored_generation,
            has_failed: !report.error.is_empty(),
            next_check: report.next_check,
            damage: report.damage.clone(),
            stored: Some(report),
            ..Self::default()
        }
    }

    /// Requests one backup after each restore. Otherwise the newest backup would hold the data that the restore has
    /// replaced, and the loss of the machine would bring that back.
    fn follow_restore(&mut self, volume: &Volume, plan: &Plan) {
        let is_restored = volume.restored_generation == volume.generation;
        if is_restored && self.restored_generation != volume.generation && !plan.every.is_zero() {
            self.restored_generation = volume.generation;
            self.requested_at = Some(now());
        }
    }

    /// Notes the outcome of an attempt that began at `start`.
    fn finish(&mut self, outcome: Result<Backup, String>, start: Timestamp, uptime: Duration) {
        // A request that came during the attempt needs no second backup, if this one has the data of a later instant.
        let covered = outcome.as_ref().map_or(start, |backup| backup.time.max(start));
        self.requested_at.take_if(|requested| *requested <= covered);
        self.has_failed = outcome.is_err();
        self.prune_error = None;
        let outcome = outcome.map(|backup| {
            self.schedule.found([seconds(backup.time)], seconds(now()));
            // A first backup needs no check, and any other may have replaced what was damaged.
            if self.last.replace(backup).is_none() {
                self.next_check = in_seconds(CHECK_INTERVAL);
            } else if !self.damage.is_empty() {
                self.next_check = Timestamp::default();
            }
        });
        self.schedule.finish(outcome, uptime);
    }

    fn needs_check(&self) -> bool {
        // The clock may have been set back.
        let is_due = !(now()..=in_seconds(CHECK_INTERVAL)).contains(&self.next_check);
        is_due && self.last.is_some() && self.requested_at.is_none()
    }

    /// Notes the outcome of a check. New damage causes a backup, which uploads again what the volume still has.
    fn finish_check(&mut self, damage: Option<String>, plan: &Plan) {
        if damage.is_some() && self.damage.is_empty() && !plan.every.is_zero() {
            self.requested_at = Some(now());
        }
        self.damage = damage.unwrap_or_default();
        self.next_check = in_seconds(CHECK_INTERVAL);
    }

    fn report(&self, location: &str, uptime: Duration) -> BackupReport {
        let mut report = BackupReport::default();
        report.last.clone_from(&self.last);
        report.restored_generation = self.restored_generation;
        report.next_check = self.next_check;
        report.damage.clone_from(&self.damage);
        report.is_requested = self.requested_at.is_some();
        if !report.is_requested {
            let problem = self.schedule.report(location, uptime).problem;
            report.error = problem.or_else(|| self.prune_error.clone()).unwrap_or_default();
        }
        report
    }
}

impl Node {
    /// Backs up this machine's volumes until it is cancelled.
    pub(crate) async fn back_up_volumes(self: Arc<Self>) {
        // Containers that an earlier fleetd left paused must not wait for the store.
        self.clean_up().await;
        let (sender, held) = watch::channel(None);
        let work = async { tokio::join!(self.follow_held(sender), Box::pin(self.repeat_passes(held))).0 };
        self.membership.api.format.clone().guard(work).await;
    }

    /// Notes that a volume needs a backup now. Returns a time that is not later than that backup's.
    pub(super) async fn request_backup(&self, id: &str) -> Result<Timestamp> {
        let volume = self.volume_record(id).await?.filter(|volume| volume.machine == self.machine());
        let volume = volume.ok_or_else(|| refusal("the volume has just moved; try again"))?;
        if let Some(reason) = obstacle(&volume) {
            return Err(refusal(format!("the volume {} {reason}", volume.name)));
        }
        if self.awaits_device(&volume).await {
            return Err(refusal(format!(
                "the copies of volume {} are not ready yet; try again",
                volume.name
            )));
        }
        let mut states = self.volume_backups.holder.states.lock().await;
        ensure!(states.is_some(), refusal("its fleetd is still starting; try again"));
        let state = states.get_or_insert_default().entry(id.to_owned()).or_default();
        let time = now();
        state.requested_at = Some(time);
        self.volume_backups.holder.requested.notify_one();
        self.store_report(id, state, "").await?;
        Ok(time)
    }

    async fn follow_held(&self, sender: watch::Sender<Option<Held>>) {
        let mut replica = self.machine_store().volumes();
        let mut primaries = Primaries::new(self);
        let mut local = None;
        let mut replicated = (!drbd_device::is_available()).then(Held::new);
        loop {
            tokio::select! {
                table = replica.next() => {
                    let own = table.volumes.iter().filter(|(_, volume)| volume.machine == self.machine());
                    local = Some(Held::from_iter(own.map(|(id, volume)| (id.clone(), volume.clone()))));
                }
                own = primaries.next(self.machine()), if drbd_device::is_available() => replicated = Some(own),
            }
            // During a conversion, the local record counts.
            let held = replicated
                .clone()
                .zip(local.clone())
                .map(|(all, local)| all.into_iter().chain(local).collect());
            if *sender.borrow() != held {
                sender.send_replace(held);
            }
        }
    }

    async fn repeat_passes(self: &Arc<Self>, mut held: watch::Receiver<Option<Held>>) {
        loop {
            let volumes = held.borrow_and_update().clone();
            let outcome = match volumes {
                Some(volumes) => self.backup_pass(&volumes, &held).await,
                None => Ok(POLL_INTERVAL),
            };
            let delay = outcome.unwrap_or_else(|error| {
                tracing::debug!(error = %format!("{error:#}"), "the backups of volumes wait for the cluster");
                RETRY_DELAY
            });
            tokio::select! {
                () = tokio::time::sleep(delay) => {}
                () = self.volume_backups.holder.requested.notified() => {}
                _ = held.changed() => {}
            }
        }
    }

    /// Takes the backups that are due, and returns the time until the next pass.
    async fn backup_pass(
        self: &Arc<Self>,
        volumes: &Held,
        held: &watch::Receiver<Option<Held>>,
    ) -> Result<Duration> {
        let plan: Option<Plan> =
            if volumes.is_empty() { None } else { self.call_gateway_for(Call::Plan).await? };
        self.keep_states_of(|id| plan.is_some() && volumes.contains_key(id)).await?;
        let Some(plan) = plan else { return Ok(POLL_INTERVAL) };
        for id in volumes.keys() {
            // An earlier backup of this pass may have taken hours.
            let Some(volume) = ready(held).remove(id) else { continue };
            self.with_state(id, |state, _| state.follow_restore(&volume, &plan)).await;
            if self.with_state(id, |state, uptime| needs_attention(state, &plan, uptime)).await {
                self.attend(&volume, &plan, held).await;
            }
            if self.with_state(id, |state, _| state.needs_check()).await {
                self.check_repository(&volume, &plan).await;
            }
            self.publish(id, &plan).await?;
        }
        Ok(if plan.every.is_zero() { POLL_INTERVAL } else { plan.every.min(POLL_INTERVAL) })
    }

    /// Looks for a volume's backups if they are unknown, and takes one if it is due.
    async fn attend(self: &Arc<Self>, volume: &Volume, plan: &Plan, held: &watch::Receiver<Option<Held>>) {
        let start = now();
        if self.awaits_device(volume).await {
            // The next pass tries again. A scheduled backup is reported as late, but somebody waits for a requested one.
            let requested_at = self.with_state(&volume.id, |state, _| state.requested_at).await;
            if requested_at.is_some_and(|time| time < in_seconds(-DEVICE_TIMEOUT)) {
                let reason = "its copies are not ready; `rmachine status` says why";
                self.note_outcome(volume, Err(reason.to_owned()), start, plan).await;
            }
            return;
        }
        let prepare = async {
            let access = self.open_for_backup(volume).await?;
            if !self.is_due(volume, &access, plan).await? {
                return Ok(None);
            }
            let containers = pause::containers(&self.membership.engine_socket()).await?;
            let dumper = Dumper::find(&containers, volume, &access)?;
            let mut group = match dumper {
                Some(_) => Vec::new(),
                None => self.companions(volume, plan, &ready(held), &containers).await,
            };
            group.push((volume.clone(), access));
            anyhow::Ok(Some(Job { group, dumper }))
        };
        match prepare.await {
            Ok(None) => {}
            Ok(Some(job)) => self.back_up_group(&job, plan, held.clone()).await,
            Err(error) => self.note_outcome(volume, Err(format!("{error:#}")), start, plan).await,
        }
    }

    async fn check_repository(self: &Arc<Self>, volume: &Volume, plan: &Plan) {
        match self.find_damage(volume).await {
            Ok(damage) => {
                match &damage {
                    Some(damage) => tracing::warn!(volume = %volume.name, %damage, "backups are damaged"),
                    None => tracing::info!(volume = %volume.name, "backups checked"),
                }
                self.with_state(&volume.id, |state, _| state.finish_check(damage, plan)).await;
                self.volume_backups.holder.requested.notify_one();
            }
            Err(error) => {
                tracing::warn!(volume = %volume.name, error = %format!("{error:#}"), "could not check backups");
                self.with_state(&volume.id, |state, _| state.next_check = in_seconds(CHECK_RETRY_DELAY))
                    .await;
            }
        }
    }

    async fn is_due(self: &Arc<Self>, volume: &Volume, access: &Access, plan: &Plan) -> Result<bool> {
        let is_known =
            self.with_state(&volume.id, |state, _| state.place.as_ref() == Some(&access.place)).await;
        let listed = if is_known { None } else { Some(self.list_backups(access).await?) };
        let decide = |state: &mut State, uptime| {
            if let Some(mut backups) = listed {
                state.schedule.found(backups.iter().map(|backup| seconds(backup.time)), seconds(now()));
                state.schedule.poll(plan.every, seconds(now()), uptime);
                state.last = backups.pop();
                if state.last.is_none() {
                    state.damage.clear();
                }
                state.place = Some(access.place.clone());
            }
            state.requested_at.is_some()
                || state.has_failed
                || state.schedule.is_due(plan.every, seconds(now()))
        };
        Ok(self.with_state(&volume.id, decide).await)
    }

    /// Returns the other volumes that must be read at the same instant. One that cannot be backed up is left out, and so
    /// is one that a dump stands for.
    async fn companions(
        &self,
        volume: &Volume,
        plan: &Plan,
        ready: &Held,
        containers: &[Container],
    ) -> Vec<(Volume, Access)> {
        let names: BTreeSet<&str> = ready.values().map(|it| it.name.as_str()).collect();
        let mounts: Vec<_> = containers.iter().map(|container| &container.volumes() & &names).collect();
        let together = together_with(&volume.name, &mounts);
        let mut group = Vec::new();
        for other in ready.values().filter(|it| it.id != volume.id && together.contains(it.name.as_str())) {
            let start = now();
            let opened = self.open_for_backup(other).await;
            match opened.and_then(|access| Ok((Dumper::find(containers, other, &access)?, access))) {
                Ok((None, access)) => group.push((other.clone(), access)),
                Ok((Some(_), _)) => {}
                Err(error) => self.note_outcome(other, Err(format!("{error:#}")), start, plan).await,
            }
        }
        group
    }

    async fn back_up_group(
        self: &Arc<Self>,
        job: &Job,
        plan: &Plan,
        mut held: watch::Receiver<Option<Held>>,
    ) {
        let start = now();
        let group = &job.group;
        let volumes: Vec<&Volume> = group.iter().map(|(volume, _)| volume).collect();
        let mut backups = Vec::new();
        let is_superseded = |held: &Option<Held>| {
            let is_present =
                |old: &Volume, new: &Volume| new.generation == old.generation && obstacle(new).is_none();
            !volumes
                .iter()
                .all(|old| held.iter().filter_map(|it| it.get(&old.id)).any(|new| is_present(old, new)))
        };
        let outcome = tokio::select! {
            outcome = Box::pin(self.run_job(job, &mut backups)) => outcome,
            _ = held.wait_for(is_superseded) => Err(anyhow!("a move or a restore has interrupted it")),
        };
        self.clean_up().await;
        if job.dumper.is_some() {
            self.kill_dumps().await;
        }
        let failure = outcome.err().map(|error| format!("{error:#}"));
        for (index, volume) in volumes.iter().enumerate() {
            let outcome = backups.get(index).cloned().ok_or_else(|| failure.clone().unwrap_or_default());
            self.note_outcome(volume, outcome, start, plan).await;
        }
        // The retries for one volume must not push out the older backups of the others.
        if failure.is_some() {
            return;
        }
        for ((volume, access), backup) in group.iter().zip(&backups) {
            if let Err(error) = self.prune(access, backup, plan.keep).await {
                let error = format!("the backup succeeded, but older ones could not be deleted: {error:#}");
                tracing::warn!(volume = %volume.name, %error, "pruning failed");
                self.with_state(&volume.id, |state, _| state.prune_error = Some(error)).await;
            }
        }
    }

    /// Resumes paused containers and removes what is left of loading a dump, for as long as that takes.
    async fn clean_up(&self) {
        let socket = self.membership.engine_socket();
        let mut is_logged = false;
        while let Err(error) = pause::resume(&socket).await.and(self.remove_abandoned_load().await) {
            if !std::mem::replace(&mut is_logged, true) {
                tracing::warn!(error = %format!("{error:#}"), "could not clean up after a backup; trying again");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn note_outcome(
        &self,
        volume: &Volume,
        outcome: Result<Backup, String>,
        start: Timestamp,
        plan: &Plan,
    ) {
        match &outcome {
            Ok(backup) => {
                tracing::info!(volume = %volume.name, snapshot = %backup.snapshot, "volume backed up")
            }
            Err(error) => tracing::warn!(volume = %volume.name, %error, "backup of a volume failed"),
        }
        self.with_state(&volume.id, |state, uptime| state.finish(outcome, start, uptime)).await;
        // The next pass tries again.
        let _ = self.publish(&volume.id, plan).await;
    }

    /// Reads the stored reports if that has not happened yet, and deletes those of the volumes that are not `wanted`.
    async fn keep_states_of(&self, wanted: impl Fn(&str) -> bool) -> Result<()> {
        let client = self.membership.cluster.client();
        let prefix = keys::backup_report(self.machine(), "");
        let mut states = self.volume_backups.holder.states.lock().await;
        if states.is_none() {
            let stored = client.get_prefix(prefix.clone()).await?.kvs.into_iter().map(|pair| {
                // A report that cannot be read is replaced.
                let report = serde_json::from_slice(&pair.value).unwrap_or_default();
                (String::from_utf8_lossy(&pair.key[prefix.len()..]).into_owned(), State::from_report(report))
            });
            *states = Some(stored.collect());
        }
        let states = states.get_or_insert_default();
        for id in Vec::from_iter(states.keys().filter(|id| !wanted(id)).cloned()) {
            client.delete(format!("{prefix}{id}")).await?;
            states.remove(&id);
        }
        Ok(())
    }

    async fn with_state<T>(&self, id: &str, change: impl FnOnce(&mut State, Duration) -> T) -> T {
        let mut states = self.volume_backups.holder.states.lock().await;
        change(states.get_or_insert_default().entry(id.to_owned()).or_default(), self.uptime())
    }

    async fn publish(&self, id: &str, plan: &Plan) -> Result<()> {
        let mut states = self.volume_backups.holder.states.lock().await;
        self.store_report(
            id,
            states.get_or_insert_default().entry(id.to_owned()).or_default(),
            &plan.location,
        )
        .await
    }

    async fn store_report(&self, id: &str, state: &mut State, location: &str) -> Result<()> {
        let report = state.report(location, self.uptime());
        if state.stored.as_ref() != Some(&report) {
            // A write that times out may still take effect.
            state.stored = None;
            self.membership
                .cluster
                .client()
                .put(keys::backup_report(self.machine(), id), encode(&report))
                .await?;
            state.stored = Some(report);
        }
        Ok(())
    }

    fn uptime(&self) -> Duration {
        self.volume_backups.holder.earlier_uptime + self.volume_backups.holder.started.elapsed()
    }
}

/// Returns whether a volume's bucket must be contacted now.
fn needs_attention(state: &mut State, plan: &Plan, uptime: Duration) -> bool {
    if state.place.take_if(|place| *place != plan.place).is_some() {
        state.schedule = Schedule::default();
    }
    state.schedule.poll(plan.every, seconds(now()), uptime) || state.requested_at.is_some()
}

/// Returns the held volumes that can be backed up now.
fn ready(held: &watch::Receiver<Option<Held>>) -> Held {
    let mut volumes = held.borrow().clone().unwrap_or_default();
    volumes.retain(|_, volume| obstacle(volume).is_none());
    volumes
}

/// Returns why a volume cannot be backed up now. The bulk of a move can take hours, and is no obstacle.
fn obstacle(volume: &Volume) -> Option<&'static str> {
    let is_busy = volume.transfer.as_ref().is_some_and(|transfer| match transfer.phase {
        Phase::Failed => false,
        Phase::Copying => transfer.backup.is_some(),
        _ => true,
    });
    if !volume.options.is_empty() {
        Some("has driver options, so its data is outside the engine and is not backed up")
    } else if volume.origin != Origin::Marked {
        Some("does not exist on its machine yet")
    } else if is_busy {
        Some("is being moved or restored; try again when that has ended")
    } else {
        None
    }
}

fn in_seconds(count: i64) -> Timestamp {
    Timestamp(now().0 + count * SECOND)
}

fn seconds(time: Timestamp) -> i64 {
    time.0 / SECOND
}
