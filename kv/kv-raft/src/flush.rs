//! Housekeeping: storing the state, purging the log behind it, sweeping compacted history in small steps.
//!
//! The log is cut by size as well as by count, so that large values cannot fill a disk.

use std::{io, sync::atomic::Ordering, time::Duration};

use tokio::time::Instant;

use crate::{Node, Options, Pace};

/// Entries kept behind what is stored: for followers that fall behind a little, and as a wide berth around the
/// entries being applied (openraft#2116).
pub const KEPT_ENTRIES: u64 = 20_000;
/// Purged at once at least, so that purging is rare.
pub(crate) const PURGE_STEP: u64 = 5_000;
/// A log of large entries is cut earlier: a small disk must not fill up with what is stored elsewhere.
pub(crate) const KEPT_BYTES: u64 = 128 << 20;
/// But never closer behind what is stored than this.
const MIN_KEPT: u64 = 100;
/// The state is stored only while this much is free beside its changes: a store that does not fit takes all that is
/// left. Until there is room again the log keeps what memory has.
const ROOM_TO_STORE: u64 = 2 << 20;
/// Large values are stored at this size, without waiting for the interval or for their number.
const MAX_UNSTORED_BYTES: u64 = 64 << 20;
/// So many changes between two stores are a burst; after it, when there are a tenth, memory is given back.
const BURST: usize = 1_000;
/// Less is not worth the syncs of a store before the quiet interval is over.
const QUIET_BYTES: u64 = 32 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) async fn run(node: Node) {
    let mut stored_at = Instant::now();
    let (mut purged, mut stored) = (0, 0);
    // How far the log was applied at the last store; none after a sweep.
    let mut seen = Some(0);
    let (mut swept_to, mut swept_at) = (0, Instant::now());
    let mut burst = false;
    let mut sweep_began = None;
    let (mut pace, mut interval) = (Pace::new(&node), Duration::ZERO);
    loop {
        let tuning = *node.0.machine.tuning();
        let is_sweeping = node.compacted() > swept_to;
        let is_stored = seen == Some(*node.0.machine.0.applied.borrow());
        let pause = if is_sweeping { tuning.sweep_interval } else { POLL_INTERVAL };
        let limit = match is_stored {
            _ if is_sweeping || burst || !starts_later(&node) => Duration::ZERO,
            true => Duration::MAX,
            false => interval.saturating_sub(stored_at.elapsed()),
        };
        pace.next_turn_within(pause.min(POLL_INTERVAL), limit).await;
        let compacted = node.compacted();
        let swept = compacted > swept_to && swept_at.elapsed() >= tuning.sweep_interval;
        if swept {
            swept_at = Instant::now();
            seen = None;
            let began = *sweep_began.get_or_insert(swept_at);
            match node.0.machine.sweep(tuning.sweep_step.max(1)) {
                Ok(true) => {}
                Ok(false) => {
                    swept_to = compacted;
                    sweep_began = None;
                    let now = (node.0.options.clock)().unsigned_abs() / 1000;
                    node.statistics().sweeps.add(began.elapsed());
                    node.statistics().last_sweep.store(now, Ordering::Relaxed);
                }
                Err(error) => return stop(&node, &error).await,
            }
        }
        let applied = *node.0.machine.0.applied.borrow();
        let unstored = node.0.machine.live().state.unsealed();
        burst |= unstored >= BURST;
        interval = node.0.options.flush_interval;
        if !burst && seen.is_some() && node.0.machine.unstored_bytes() < QUIET_BYTES {
            interval = interval.max(tuning.quiet_interval);
        }
        let rested = stored_at.elapsed() >= interval;
        if burst && rested && unstored < BURST / 10 {
            burst = false;
            let _ = tokio::task::spawn_blocking(heap_trim::trim).await;
        }
        if stored > 0 && !starts_later(&node) && !purge(&node, 0).await {
            return;
        }
        let due = (rested || stored == 0 && applied > 1) && seen != Some(applied);
        if !due
            && unstored < tuning.max_unstored.max(1)
            && node.0.machine.unstored_bytes() < MAX_UNSTORED_BYTES
        {
            continue;
        }
        stored_at = Instant::now();
        if !has_room_to_store(&node) {
            continue;
        }
        stored = match store(&node).await {
            Ok(stored) => stored,
            Err(error) if error.kind() == io::ErrorKind::StorageFull => continue,
            Err(_) => return,
        };
        seen = Some(applied);
        let tail = node.0.log.tail(node.0.options.kept_bytes);
        let (safe, due) = cut(&node.0.options, stored, tail, purged);
        // Once the log is larger than the state, another snapshot is the shorter way.
        let is_worth_keeping = tail.0 <= node.live_bytes().unsigned_abs().max(node.0.options.kept_bytes * 2);
        if due && !(is_worth_keeping && node.0.transfers.need(safe)) {
            purged = safe;
            if !purge(&node, safe).await {
                return;
            }
        }
    }
}

pub(crate) fn has_room_to_store(node: &Node) -> bool {
    node.free_bytes() >= ROOM_TO_STORE + node.0.machine.unstored_bytes()
}

/// Stores the state; answers the index that is safe then.
pub(crate) async fn store(node: &Node) -> io::Result<u64> {
    let node = node.clone();
    // In a task of its own, so that a failure stops the member even if the caller gives up.
    let stored = tokio::spawn(async move {
        let machine = node.0.machine.clone();
        stop_if_fatal(&node, tokio::task::spawn_blocking(move || machine.store()).await?).await
    });
    Ok(stored.await??.map_or(0, |id| id.index))
}

/// Stops the member after any error of the storage but a full disk.
pub(crate) async fn stop_if_fatal<T>(node: &Node, result: io::Result<T>) -> io::Result<T> {
    if let Err(error) = &result
        && error.kind() != io::ErrorKind::StorageFull
    {
        stop(node, error).await;
    }
    result
}

/// Whether the log's first entry is purged. The cluster may have begun with the data of a snapshot, which is in no entry:
/// a new member must get a whole state, and gets one when the log does not reach back to the beginning.
pub(crate) fn starts_later(node: &Node) -> bool {
    node.0.log.range().start > 1
}

/// Purges the log up to this index, which is stored; answers whether the member still runs.
async fn purge(node: &Node, upto: u64) -> bool {
    let trigger = node.0.raft.trigger();
    trigger.snapshot().await.is_ok() && trigger.purge_log(upto).await.is_ok()
}

/// Up to where the log may be purged, and whether that is worth it. `tail` is the log's bytes, and the number of the
/// oldest entry of those that are kept by size; entry `n` has number `n + 1`.
fn cut(options: &Options, stored: u64, tail: (u64, u64), purged: u64) -> (u64, bool) {
    let (bytes, oldest) = tail;
    let by_count = stored.saturating_sub(options.kept_entries);
    let by_size = oldest.saturating_sub(2).min(stored.saturating_sub(MIN_KEPT));
    let safe = by_count.max(by_size);
    let due = safe >= purged + options.purge_step || safe > purged && bytes > options.kept_bytes * 2;
    (safe, due)
}

/// The storage failed: nothing this member says can be trusted any more.
async fn stop(node: &Node, error: &io::Error) {
    tracing::error!(%error, "could not store the state, stopping");
    let _ = node.0.raft.shutdown().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_cut_by_count_or_by_size() {
        let options =
            Options { kept_entries: 1000, purge_step: 100, kept_bytes: 1 << 20, ..Options::default() };
        let small = |last: u64| (last * 10, 1);
        assert_eq!(cut(&options, 900, small(900), 0), (0, false));
        assert_eq!(cut(&options, 1100, small(1100), 0), (100, true));
        assert_eq!(cut(&options, 1150, small(1150), 100), (150, false), "too little to be worth it");
        // Entries of 10 KiB: a hundred are kept by size, and twice as many are too many.
        let large = |last: u64| (last * 10_240, last + 1 - 102);
        assert_eq!(cut(&options, 150, large(150), 0), (47, false));
        assert_eq!(cut(&options, 250, large(250), 0), (147, true));
        // What is not stored yet is kept, however large.
        assert_eq!(cut(&options, 120, (250 * 10_240, 149), 0), (20, true));
        assert_eq!(cut(&options, 50, (250 * 10_240, 149), 0), (0, false));
    }
}
