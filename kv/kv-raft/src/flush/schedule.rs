//! Decides when to store the state, purge the log and sweep compacted history. Reads no clock and performs no I/O.

use std::time::Duration;

use tokio::time::Instant;

use crate::{Options, tuning::Tuning};

/// The minimum number of already stored entries that stay in the log when it is purged to meet its size limit.
const MIN_KEPT: u64 = 100;
/// The size of unstored changes at which the state is stored, regardless of their age and number.
const MAX_UNSTORED_BYTES: u64 = 64 << 20;
/// The number of unstored records that counts as a burst of writes. The burst ends, and the heap is trimmed, when the
/// number of unstored records falls below a tenth of this.
const BURST: usize = 1_000;
/// The total size below which unstored changes wait for the longer `quiet_interval`, instead of `flush_interval`,
/// before they are stored. Such small changes are not worth the syncs that storing takes.
const QUIET_BYTES: u64 = 32 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The state that housekeeping carries from one iteration to the next.
pub(super) struct Schedule {
    /// The time of the last attempt to store.
    stored_at: Instant,
    /// The current interval at which the state is stored.
    interval: Duration,
    stored_index: u64,
    purged_index: u64,
    /// The number of entries that had been applied when the state was last stored, or `None` if a sweep has changed the
    /// state since.
    applied_at_store: Option<u64>,
    in_burst: bool,
    /// The compacted revision that the last complete sweep reached.
    swept_revision: i64,
    /// The time of the last sweep step.
    swept_at: Instant,
    /// The start time of the unfinished sweep, if there is one.
    sweep_began: Option<Instant>,
}

/// The changes that are applied but not yet stored.
#[derive(Clone, Copy)]
pub(super) struct Backlog {
    /// The number of applied log entries, including the stored entries.
    pub(super) applied: u64,
    pub(super) records: usize,
    pub(super) bytes: u64,
}

/// The sizes that determine how much of the log is kept.
#[derive(Clone, Copy)]
pub(super) struct LogSize {
    pub(super) bytes: u64,
    /// The WAL number of the oldest entry that remains if the log is cut down to `Options::kept_bytes`.
    pub(super) oldest_kept: u64,
    /// The size of the state, which a snapshot would transfer instead of the log.
    pub(super) state_bytes: u64,
}

/// The work that is due in one iteration.
pub(super) struct Plan {
    pub(super) trim_heap: bool,
    is_store_due: bool,
}

impl Plan {
    pub(super) fn should_store(&self, unstored_bytes: u64) -> bool {
        self.is_store_due || unstored_bytes >= MAX_UNSTORED_BYTES
    }
}

impl Schedule {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            stored_at: now,
            interval: Duration::ZERO,
            stored_index: 0,
            purged_index: 0,
            applied_at_store: Some(0),
            in_burst: false,
            swept_revision: 0,
            swept_at: now,
            sweep_began: None,
        }
    }

    /// Returns the minimum time until the next iteration.
    pub(super) fn pause(&self, tuning: &Tuning, compacted: i64) -> Duration {
        if compacted > self.swept_revision { tuning.sweep_interval.min(POLL_INTERVAL) } else { POLL_INTERVAL }
    }

    /// Returns how long the next iteration may wait if no entry is applied meanwhile.
    pub(super) fn max_idle(
        &self,
        compacted: i64,
        applied: u64,
        is_first_entry_purged: bool,
        now: Instant,
    ) -> Duration {
        let has_work = compacted > self.swept_revision || self.in_burst || !is_first_entry_purged;
        if has_work {
            Duration::ZERO
        } else if self.applied_at_store == Some(applied) {
            Duration::MAX
        } else {
            self.interval.saturating_sub(now - self.stored_at)
        }
    }

    /// Returns whether a sweep step is due, and if so records its start.
    pub(super) fn begin_sweep_step(&mut self, tuning: &Tuning, compacted: i64, now: Instant) -> bool {
        let is_due = compacted > self.swept_revision && now - self.swept_at >= tuning.sweep_interval;
        if is_due {
            self.swept_at = now;
            self.applied_at_store = None;
            self.sweep_began.get_or_insert(now);
        }
        is_due
    }

    /// Records that history is swept up to `compacted`, and returns the duration of the whole sweep.
    pub(super) fn finish_sweep(&mut self, compacted: i64, now: Instant) -> Duration {
        self.swept_revision = compacted;
        now - self.sweep_began.take().unwrap_or(now)
    }

    /// Decides whether to store the state and whether to trim the heap.
    pub(super) fn plan(
        &mut self,
        options: &Options,
        tuning: &Tuning,
        backlog: Backlog,
        now: Instant,
    ) -> Plan {
        self.in_burst |= backlog.records >= BURST;
        let is_quiet = !self.in_burst && self.applied_at_store.is_some() && backlog.bytes < QUIET_BYTES;
        self.interval = options.flush_interval;
        if is_quiet {
            self.interval = self.interval.max(tuning.quiet_interval);
        }
        let is_interval_over = now - self.stored_at >= self.interval;
        let is_burst_over = self.in_burst && is_interval_over && backlog.records < BURST / 10;
        if is_burst_over {
            self.in_burst = false;
        }
        let is_first_store = self.stored_index == 0 && backlog.applied > 1;
        let has_changed = self.applied_at_store != Some(backlog.applied);
        let is_due = has_changed && (is_interval_over || is_first_store);
        Plan {
            trim_heap: is_burst_over,
            is_store_due: is_due || backlog.records >= tuning.max_unstored.max(1),
        }
    }

    /// Returns whether to purge the log's first entry, which happens as soon as any state is stored.
    pub(super) fn must_purge_first_entry(&self, is_first_entry_purged: bool) -> bool {
        self.stored_index > 0 && !is_first_entry_purged
    }

    /// Records an attempt to store the state. This restarts the interval, even if the attempt then fails for lack of
    /// space.
    pub(super) fn begin_store(&mut self, now: Instant) {
        self.stored_at = now;
    }

    pub(super) fn finish_store(&mut self, stored_index: u64, applied: u64) {
        self.stored_index = stored_index;
        self.applied_at_store = Some(applied);
    }

    /// Returns the index up to which the log should be purged now, and records that purge. `is_needed` reports whether
    /// purging up to a given index would remove entries that a follower needs after its snapshot.
    pub(super) fn next_purge(
        &mut self,
        options: &Options,
        size: LogSize,
        is_needed: impl FnOnce(u64) -> bool,
    ) -> Option<u64> {
        let (upto, is_due) =
            cut(options, self.stored_index, (size.bytes, size.oldest_kept), self.purged_index);
        // Once the log is larger than the state, sending another snapshot is cheaper.
        let is_worth_keeping = size.bytes <= size.state_bytes.max(options.kept_bytes * 2);
        if !is_due || (is_worth_keeping && is_needed(upto)) {
            return None;
        }
        self.purged_index = upto;
        Some(upto)
    }
}

/// Returns the index up to which the log may be purged, and whether a purge is worthwhile.
///
/// `tail` holds the log's size in bytes, and the WAL number of the oldest entry that fits within the size limit. The
/// entry with index `n` has WAL number `n + 1`.
fn cut(options: &Options, stored: u64, tail: (u64, u64), purged: u64) -> (u64, bool) {
    let (bytes, oldest) = tail;
    let by_count = stored.saturating_sub(options.kept_entries);
    let by_size = oldest.saturating_sub(2).min(stored.saturating_sub(MIN_KEPT));
    let upto = by_count.max(by_size);
    let due = upto >= purged + options.purge_step || upto > purged && bytes > options.kept_bytes * 2;
    (upto, due)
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
        // With entries of 10 KiB, about a hundred fit in `kept_bytes`, and a purge is due at twice that number.
        let large = |last: u64| (last * 10_240, last + 1 - 102);
        assert_eq!(cut(&options, 150, large(150), 0), (47, false));
        assert_eq!(cut(&options, 250, large(250), 0), (147, true));
        // Entries that are not yet in the stored state are kept, however large the log is.
        assert_eq!(cut(&options, 120, (250 * 10_240, 149), 0), (20, true));
        assert_eq!(cut(&options, 50, (250 * 10_240, 149), 0), (0, false));
    }

    const SECOND: Duration = Duration::from_secs(1);
    const SMALL: Backlog = Backlog { applied: 12, records: 1, bytes: 100 };
    const UNCHANGED: Backlog = Backlog { applied: 11, records: 0, bytes: 0 };

    fn after_first_store(now: Instant) -> Schedule {
        let mut schedule = Schedule::new(now);
        schedule.finish_store(10, 11);
        schedule
    }

    fn plan(schedule: &mut Schedule, backlog: Backlog, now: Instant) -> Plan {
        let options = Options { flush_interval: SECOND, ..Options::default() };
        let tuning = Tuning { quiet_interval: SECOND * 10, max_unstored: 5_000, ..Tuning::default() };
        schedule.plan(&options, &tuning, backlog, now)
    }

    #[test]
    fn the_first_entries_are_stored_and_purged_at_once() {
        let start = Instant::now();
        let mut schedule = Schedule::new(start);
        assert!(plan(&mut schedule, SMALL, start).should_store(0));
        assert!(!schedule.must_purge_first_entry(false));
        schedule.finish_store(11, 12);
        assert!(schedule.must_purge_first_entry(false));
        assert_eq!(schedule.max_idle(0, 12, false, start), Duration::ZERO);
        assert_eq!(schedule.max_idle(0, 12, true, start), Duration::MAX);
    }

    #[test]
    fn larger_changes_are_stored_sooner() {
        let start = Instant::now();
        let delay = |backlog: Backlog| {
            let mut schedule = after_first_store(start);
            (0..60_u32).find(|seconds| {
                plan(&mut schedule, backlog, start + SECOND * *seconds).should_store(backlog.bytes)
            })
        };
        assert_eq!(delay(UNCHANGED), None);
        assert_eq!(delay(SMALL), Some(10));
        assert_eq!(delay(Backlog { bytes: QUIET_BYTES, ..SMALL }), Some(1));
        assert_eq!(delay(Backlog { bytes: MAX_UNSTORED_BYTES, ..SMALL }), Some(0));
        assert_eq!(delay(Backlog { records: 5_000, ..SMALL }), Some(0));
    }

    #[test]
    fn a_failed_store_is_retried_after_the_interval() {
        let start = Instant::now();
        let mut schedule = after_first_store(start);
        schedule.begin_store(start + SECOND * 10);
        assert!(!plan(&mut schedule, SMALL, start + SECOND * 19).should_store(0));
        assert_eq!(schedule.max_idle(0, 12, true, start + SECOND * 19), SECOND);
        assert!(plan(&mut schedule, SMALL, start + SECOND * 20).should_store(0));
    }

    #[test]
    fn the_heap_is_trimmed_once_after_a_burst() {
        let start = Instant::now();
        let mut schedule = after_first_store(start);
        assert!(!plan(&mut schedule, Backlog { records: BURST, ..SMALL }, start).trim_heap);
        assert!(plan(&mut schedule, SMALL, start + SECOND).trim_heap);
        assert!(!plan(&mut schedule, SMALL, start + SECOND * 20).trim_heap);
    }

    #[test]
    fn a_sweep_is_paced_and_then_stored() {
        let start = Instant::now();
        let mut schedule = after_first_store(start);
        let tuning = Tuning::default();
        assert!(schedule.begin_sweep_step(&tuning, 5, start + SECOND));
        assert!(!schedule.begin_sweep_step(&tuning, 5, start + SECOND));
        assert!(schedule.begin_sweep_step(&tuning, 5, start + SECOND * 2));
        assert_eq!(schedule.finish_sweep(5, start + SECOND * 2), SECOND);
        assert!(!schedule.begin_sweep_step(&tuning, 5, start + SECOND * 3));
        assert!(plan(&mut schedule, UNCHANGED, start + SECOND * 3).should_store(0));
    }

    #[test]
    fn a_snapshot_transfer_delays_a_purge_until_the_log_outgrows_the_state() {
        let options = Options { kept_entries: 5, purge_step: 1, kept_bytes: 100, ..Options::default() };
        let mut schedule = after_first_store(Instant::now());
        let size = LogSize { bytes: 1000, oldest_kept: 1, state_bytes: 1000 };
        assert_eq!(schedule.next_purge(&options, size, |_| true), None);
        assert_eq!(schedule.next_purge(&options, LogSize { bytes: 1001, ..size }, |_| true), Some(5));
        assert_eq!(schedule.next_purge(&options, size, |_| false), None, "already purged");
    }
}
