//! A disk that does not answer. Its member still serves what the others commit, so only the health checks can show it.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use crate::Node;

/// When the log's unfinished write began.
#[derive(Default)]
pub(crate) struct CurrentWrite(Mutex<Option<Instant>>);

impl CurrentWrite {
    pub(crate) fn begin(&self) {
        *self.began() = Some(Instant::now());
    }

    pub(crate) fn end(&self) {
        *self.began() = None;
    }

    fn began(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Node {
    /// How long a write to the log has been waiting, if that is longer than a request may take.
    #[must_use]
    pub fn disk_hung_for(&self) -> Option<Duration> {
        let waited = self.0.log_writes.current.began().as_ref()?.elapsed();
        // A write also waits for room, which has an alarm of its own.
        (waited > self.0.options.request_timeout && !self.is_disk_full()).then_some(waited)
    }
}
