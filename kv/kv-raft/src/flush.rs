//! Runs the background maintenance that flushes the state, purges the flushed log entries, and incrementally deletes
//! compacted history.
//!
//! The log is cut by size as well as by count, so that large values cannot fill a disk. `Schedule` makes
//! the decisions; this module observes the member and performs the I/O.

mod schedule;

use std::{io, sync::atomic::Ordering, time::Duration};

use tokio::time::Instant;

use self::schedule::{Backlog, LogSize, Schedule};
use crate::{Node, Pace};

/// The number of log entries that are kept even though the stored state already includes them. Slightly lagging
/// followers catch up from these entries. They also keep purges far from the entries being applied, which avoids a
/// panic (openraft#2116).
pub const KEPT_ENTRIES: u64 = 20_000;
/// The minimum number of entries per purge, which keeps purges rare.
pub(crate) const PURGE_STEP: u64 = 5_000;
/// The size limit for the log entries that are retained after the state has stored them. Without this limit, large
/// entries could fill a small disk.
pub(crate) const KEPT_BYTES: u64 = 128 << 20;

/// The free space required to store the state, in addition to the size of the changes. An attempt that does not fit
/// would use up all remaining space. Until there is room, the log retains the unstored changes.
const ROOM_TO_STORE: u64 = 2 << 20;

pub(crate) async fn run(node: Node) {
    let options = &node.inner.options;
    let machine = &node.inner.machine;
    let mut schedule = Schedule::new(Instant::now());
    let mut pace = Pace::new(&node);
    loop {
        let tuning = *machine.tuning();
        let compacted = node.compacted();
        let limit = schedule.max_idle(compacted, applied(&node), starts_later(&node), Instant::now());
        pace.next_turn_within(schedule.pause(&tuning, compacted), limit).await;

        let compacted = node.compacted();
        let should_sweep = schedule.begin_sweep_step(&tuning, compacted, Instant::now());
        if should_sweep {
            match machine.sweep(tuning.sweep_step.max(1)) {
                Ok(true) => {}
                Ok(false) => record_sweep(&node, schedule.finish_sweep(compacted, Instant::now())),
                Err(error) => return stop(&node, &error).await,
            }
        }

        let backlog = backlog(&node);
        let plan = schedule.plan(options, &tuning, backlog, Instant::now());
        if plan.trim_heap {
            let _ = tokio::task::spawn_blocking(heap_trim::trim).await;
        }
        if schedule.must_purge_first_entry(starts_later(&node)) && !purge(&node, 0).await {
            return;
        }
        // More may have been applied during the two waits above.
        if !plan.should_store(machine.unstored_bytes()) {
            continue;
        }
        schedule.begin_store(Instant::now());
        if !has_room_to_store(&node) {
            continue;
        }
        match store(&node).await {
            Ok(stored_index) => schedule.finish_store(stored_index, backlog.applied),
            Err(error) if error.kind() == io::ErrorKind::StorageFull => continue,
            Err(_) => return,
        }

        let (bytes, oldest_kept) = node.inner.log.tail(options.kept_bytes);
        let size = LogSize { bytes, oldest_kept, state_bytes: node.live_bytes().unsigned_abs() };
        let upto = schedule.next_purge(options, size, |upto| node.inner.transfers.need(upto));
        if let Some(upto) = upto
            && !purge(&node, upto).await
        {
            return;
        }
    }
}

fn applied(node: &Node) -> u64 {
    *node.inner.machine.shared.applied.borrow()
}

fn backlog(node: &Node) -> Backlog {
    let applied = applied(node);
    let records = node.inner.machine.live().state.unsealed();
    Backlog { applied, records, bytes: node.inner.machine.unstored_bytes() }
}

fn record_sweep(node: &Node, duration: Duration) {
    let unix_seconds = (node.inner.options.clock)().unsigned_abs() / 1000;
    node.statistics().sweeps.add(duration);
    node.statistics().last_sweep.store(unix_seconds, Ordering::Relaxed);
}

pub(crate) fn has_room_to_store(node: &Node) -> bool {
    node.free_bytes() >= ROOM_TO_STORE + node.inner.machine.unstored_bytes()
}

/// Stores the state, and returns the log index up to which it is durable.
pub(crate) async fn store(node: &Node) -> io::Result<u64> {
    let node = node.clone();
    // In a task of its own, so that a failure stops the member even if the caller gives up.
    let stored = tokio::spawn(async move {
        let machine = node.inner.machine.clone();
        stop_if_fatal(&node, tokio::task::spawn_blocking(move || machine.store()).await?).await
    });
    Ok(stored.await??.map_or(0, |id| id.index))
}

/// Stops the member after any storage error other than a full disk.
pub(crate) async fn stop_if_fatal<T>(node: &Node, result: io::Result<T>) -> io::Result<T> {
    if let Err(error) = &result
        && error.kind() != io::ErrorKind::StorageFull
    {
        stop(node, error).await;
    }
    result
}

/// Returns whether the log's first entry has been purged.
///
/// This matters if the cluster was bootstrapped from a snapshot, because no log entry holds that snapshot's data. A new
/// member must then receive a snapshot too, and Raft sends one only if the start of the log has been purged.
pub(crate) fn starts_later(node: &Node) -> bool {
    node.inner.log.range().start > 1
}

/// Purges the log up to an index that is already stored. Returns whether the member is still running.
async fn purge(node: &Node, upto: u64) -> bool {
    let trigger = node.inner.raft.trigger();
    trigger.snapshot().await.is_ok() && trigger.purge_log(upto).await.is_ok()
}

/// Stops the member after a storage failure, because its state can no longer be trusted.
async fn stop(node: &Node, error: &io::Error) {
    tracing::error!(%error, "could not store the state, stopping");
    let _ = node.inner.raft.shutdown().await;
}
