//! Tracks the snapshots that a leader is sending. The log must keep the entries after each snapshot. Otherwise the
//! follower would need another snapshot, and with a large state and steady writes would never catch up.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

/// The grace period after a snapshot has arrived at a follower. During this period, the log entries that follow the
/// snapshot are still protected from purges. Afterwards, openraft is replicating to the follower and retains the
/// necessary entries by itself.
const AFTER_ARRIVAL: Duration = Duration::from_secs(2);

/// The snapshots that are sent to followers. Each entry holds a snapshot's last log index and its arrival time, which
/// is `None` until the snapshot arrives.
#[derive(Default)]
pub(crate) struct Transfers {
    snapshots: Mutex<Vec<(u64, Option<Instant>)>>,
}

/// A guard for a snapshot that is being sent. If the guard is dropped before the snapshot arrives, the log entries
/// after the snapshot are no longer protected from purges.
pub(crate) struct Transfer<'a> {
    all: &'a Transfers,
    index: u64,
}

impl Transfers {
    pub(crate) fn begin(&self, index: u64) -> Transfer<'_> {
        self.current().push((index, None));
        Transfer { all: self, index }
    }

    /// Returns whether purging up to this index would remove an entry that a follower needs after its snapshot.
    pub(crate) fn need(&self, upto: u64) -> bool {
        self.current().iter().any(|(index, _)| *index < upto)
    }

    fn current(&self) -> MutexGuard<'_, Vec<(u64, Option<Instant>)>> {
        let mut all = self.snapshots.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|(_, arrived)| arrived.is_none_or(|at| at.elapsed() < AFTER_ARRIVAL));
        all
    }
}

impl Transfer<'_> {
    pub(crate) fn arrived(&self) {
        self.all.current().push((self.index, Some(Instant::now())));
    }
}

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        let mut all = self.all.current();
        if let Some(at) = all.iter().position(|transfer| *transfer == (self.index, None)) {
            all.swap_remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn entries_are_needed_until_shortly_after_a_snapshot_arrived() {
        let transfers = Transfers::default();
        let failing = transfers.begin(10);
        let arriving = transfers.begin(20);
        tokio::time::advance(AFTER_ARRIVAL * 100).await;
        assert!(transfers.need(11) && !transfers.need(10));
        drop(failing);
        arriving.arrived();
        drop(arriving);
        assert!(transfers.need(21) && !transfers.need(20));
        tokio::time::advance(AFTER_ARRIVAL).await;
        assert!(!transfers.need(21));
    }
}
