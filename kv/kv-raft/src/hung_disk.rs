//! Detects a hung disk. A member with a hung disk still serves what the other members commit, so only health checks can
//! reveal the problem.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use crate::Node;

/// The start time of the write in progress, if any.
#[derive(Default)]
pub(crate) struct CurrentWrite {
    started: Mutex<Option<Instant>>,
}

impl CurrentWrite {
    pub(crate) fn begin(&self) {
        *self.began() = Some(Instant::now());
    }

    pub(crate) fn end(&self) {
        *self.began() = None;
    }

    fn began(&self) -> MutexGuard<'_, Option<Instant>> {
        self.started.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The next entry to commit, and when it was first seen waiting.
#[derive(Default)]
pub(crate) struct PendingEntry {
    entry: Mutex<Option<(u64, Instant)>>,
}

impl Node {
    /// Returns how long the oldest pending write to the log or the state has been waiting. Returns `None` unless that
    /// wait exceeds the request timeout.
    #[must_use]
    pub fn disk_hung_for(&self) -> Option<Duration> {
        let writes = [&self.inner.log_writes.current, &self.inner.machine.shared.current_store];
        let waited = writes.iter().filter_map(|write| *write.began()).min()?.elapsed();
        // A write also waits when the disk is full, but a separate alarm reports that.
        (waited > self.inner.options.request_timeout && !self.is_disk_full()).then_some(waited)
    }

    /// Returns how long this leader's next entry has waited for a quorum, if that exceeds the request timeout. The wait
    /// is measured from the first call of this method that found the entry waiting.
    #[must_use]
    pub fn commit_hung_for(&self) -> Option<Duration> {
        let status = self.status();
        let is_waiting = self.is_leader()
            && self.has_leader()
            && status.applied_index < status.last_index
            && !self.lacks_space();
        let mut pending = self.inner.pending.entry.lock().unwrap_or_else(PoisonError::into_inner);
        let same = pending.filter(|(index, _)| *index == status.applied_index);
        *pending = is_waiting.then(|| same.unwrap_or_else(|| (status.applied_index, Instant::now())));
        pending
            .map(|(_, since)| since.elapsed())
            .filter(|waited| *waited > self.inner.options.request_timeout)
    }
}
