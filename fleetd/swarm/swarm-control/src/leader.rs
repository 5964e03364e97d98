//! Runs the orchestrator's passes on the leader, and writes the resulting plans to the store.
//!
//! A transaction succeeds only while this process is the leader, and only if it directly follows this leader's previous
//! transaction. So neither a deposed leader nor a delayed request can change anything.
//!
//! A pass looks at all tasks and keeps no index that could go stale. After each pass, the leader pauses for twice the
//! time that planning took.

use std::collections::BTreeSet;
use std::time::Duration;

use kv_client::{Ownership, Txn, compare, op};
use swarm_api::{Nanos, Timestamp};
use swarm_core::placement::Holder;
use swarm_core::volumes::DataChange;
use swarm_core::{Change, Fleet, Inputs, Orchestrator, State};
use swarm_store::{OPS_PER_TXN, keys};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::codec::{self, Write};
use crate::mirror::Mirror;
use crate::{Control, Reservations, new_id, now};

const BYTES_PER_TXN: usize = 512 << 10;
const CATCH_UP: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(500);
/// The longest time that the leader waits between two reconciliation passes.
const LONGEST_SLEEP: Duration = Duration::from_secs(60);

/// The state of one term as leader. Call [`Leader::pass`] and [`Leader::wait`] alternately.
pub struct Leader {
    control: Control,
    ownership: Ownership,
    orchestrator: Orchestrator,
    /// When this process became the leader. Waits are measured from this time on the monotonic clock, so a jump of the
    /// wall clock does not affect them.
    epoch: Timestamp,
    /// The time of `epoch` on the monotonic clock.
    epoch_instant: Instant,
    /// Why the last pass failed.
    last_error: String,
    mirror: watch::Receiver<Mirror>,
    /// The revision of the last transaction; none when its outcome is unknown.
    written: Option<i64>,
    fleet: Fleet,
    reserved: Reservations,
    /// The earliest time for the next pass, even if something changes.
    rest_until: Instant,
    wake_at: Instant,
}

#[derive(Debug, thiserror::Error)]
enum PassError {
    #[error(transparent)]
    Store(#[from] kv_client::Error),
    #[error("the watch of the store is behind")]
    Behind,
    #[error("a user's request or another leader came in between")]
    Conflict,
}

/// Steps that share a transaction.
#[derive(Default)]
struct Batch {
    writes: Vec<Write>,
    /// Whether the batch allocates an address, which a user's request might also have taken.
    allocates: bool,
    /// Whether the batch writes records that users also write.
    changes_specs: bool,
}

impl Leader {
    /// Starts a term for the winner of an election. No machine is declared down during `grace_period`.
    pub fn new(control: Control, ownership: Ownership, grace_period: Duration) -> Self {
        let epoch = now();
        let epoch_instant = Instant::now();
        Self {
            mirror: control.mirror.subscribe(),
            control,
            ownership,
            orchestrator: Orchestrator::new(epoch + nanos(grace_period)),
            epoch,
            epoch_instant,
            last_error: String::new(),
            written: None,
            fleet: Fleet::default(),
            reserved: Reservations::new(),
            rest_until: Instant::now(),
            wake_at: Instant::now(),
        }
    }

    /// Sets which machines are being drained only for a restart. Call this before any pass sees that those machines are
    /// drained.
    pub fn set_restarting(&mut self, machines: BTreeSet<String>) {
        self.orchestrator.set_restarting(machines);
    }

    /// Runs a pass if one is due, and returns the reservations of tasks and plain containers. A failed pass is logged
    /// and repeated later.
    pub async fn pass(&mut self, fleet: Fleet) -> &Reservations {
        let is_due = fleet != self.fleet
            || self.wake_at <= Instant::now()
            || self.mirror.has_changed().unwrap_or(false);
        self.fleet = fleet;
        if is_due && let Err(error) = self.try_pass().await {
            self.written = None;
            self.wake_at = Instant::now();
            self.rest_until = Instant::now() + RETRY / 25;
            if !matches!(error, PassError::Conflict) {
                if std::mem::replace(&mut self.last_error, error.to_string()) != self.last_error {
                    tracing::warn!(%error, "tasks are not reconciled");
                }
                self.rest_until += RETRY;
            }
        } else if is_due {
            self.last_error.clear();
        }
        &self.reserved
    }

    /// Waits until a pass is due. Cancel safe.
    pub async fn wait(&mut self) {
        sleep_until(self.rest_until).await;
        let _ = timeout_at(self.wake_at, self.mirror.changed()).await;
        self.wake_at = Instant::now();
    }

    async fn try_pass(&mut self) -> Result<(), PassError> {
        let control = self.control.clone();
        // If the revision of the last write is unknown, an empty transaction yields a revision that covers all earlier
        // writes.
        let written = match self.written {
            Some(revision) => revision,
            None => self.commit(Batch::default(), &mut 0).await?,
        };
        timeout(CATCH_UP, control.catch_up(written)).await.map_err(|_| PassError::Behind)?;
        let _turn = control.writing.lock().await;
        let (batches, mut serial) = self.plan();
        for batch in batches {
            self.commit(batch, &mut serial).await?;
        }
        Ok(())
    }

    fn plan(&mut self) -> (Vec<Batch>, i64) {
        let began = Instant::now();
        let date = now();
        let now = self.epoch + nanos(began - self.epoch_instant);
        let mirror = self.mirror.borrow_and_update();
        let ledger = mirror.ledger().with(Holder::Units, &self.fleet.reserved);
        let fleet =
            Fleet { reserved: ledger.held_by_others(Holder::Tasks), draining: self.fleet.draining.clone() };
        let inputs = Inputs { now, fleet: &fleet, new_id: &mut new_id };
        let (data, plan) =
            self.orchestrator.plan_with_volumes(&mirror.state, &mirror.homes, &mirror.catalog, inputs, date);
        let sleep = plan.wake_at.map_or(LONGEST_SLEEP, |time| Duration::from_nanos(time.0.abs_diff(now.0)));
        self.wake_at = began + sleep.min(LONGEST_SLEEP);
        // Reports that arrive meanwhile share a pass, and planning takes at most a third of a processor.
        self.rest_until = began + 3 * began.elapsed();
        self.reserved = ledger.with(Holder::Tasks, &plan.reserved).held_by_others(Holder::Units);
        // Publish the machines' public keys first, because a starting task may need them.
        let mut all = key_batches(&mirror);
        all.extend(batches(&mirror.state, &data, plan.steps));
        (all, mirror.serial)
    }

    async fn commit(&mut self, batch: Batch, serial: &mut i64) -> Result<i64, PassError> {
        let txn = Txn::new()
            .when([self.ownership.still_ours()])
            .when(self.written.take().map(|revision| compare::modified_at(keys::PASS, revision)))
            .when(
                (batch.allocates || batch.changes_specs).then(|| compare::modified_at(keys::SERIAL, *serial)),
            )
            .then(batch.writes.into_iter().map(Write::into_op))
            .then(batch.changes_specs.then(|| op::put(keys::SERIAL, "")))
            .then([op::put(keys::PASS, "")]);
        let response = self.control.client.txn(txn).await?;
        if !response.succeeded {
            return Err(PassError::Conflict);
        }
        let revision = response.header.unwrap_or_default().revision;
        if batch.changes_specs {
            *serial = revision;
        }
        Ok(*self.written.insert(revision))
    }
}

fn nanos(duration: Duration) -> Nanos {
    duration.as_nanos().try_into().unwrap_or(Nanos::MAX)
}

fn key_batches(mirror: &Mirror) -> Vec<Batch> {
    let batch = |changes: &[(&str, Option<&String>)]| Batch {
        writes: changes.iter().map(|(machine, key)| Write::new(keys::published_key(machine), key)).collect(),
        ..Batch::default()
    };
    mirror.public_keys.changes(&mirror.state).chunks(OPS_PER_TXN).map(batch).collect()
}

fn batches(state: &State, data: &[Vec<DataChange>], steps: Vec<Vec<Change>>) -> Vec<Batch> {
    let mut batches = Vec::new();
    let mut batch = Batch::default();
    let data = data.iter().map(|step| {
        let has_volume = step.iter().any(|change| !matches!(change, DataChange::Home(..)));
        (Vec::from_iter(step.iter().filter_map(codec::data_write)), Vec::new(), has_volume)
    });
    let steps = steps.into_iter().map(|step| (step.iter().flat_map(codec::writes).collect(), step, false));
    for (writes, step, has_volume) in data.chain(steps) {
        let size: usize = batch.writes.iter().chain(&writes).map(Write::size).sum();
        if !batch.writes.is_empty()
            && (batch.writes.len() + writes.len() > OPS_PER_TXN || size > BYTES_PER_TXN)
        {
            batches.push(std::mem::take(&mut batch));
        }
        batch.writes.extend(writes);
        batch.changes_specs |= has_volume;
        for change in &step {
            batch.allocates |=
                matches!(change, Change::Endpoint(key, _) if !state.endpoints.contains_key(key));
            batch.changes_specs |= matches!(change, Change::Service(..) | Change::Node(..));
        }
    }
    batches.extend((!batch.writes.is_empty()).then_some(batch));
    batches
}
