//! The pending deadlines, ordered by time.

use std::collections::BTreeSet;

use crate::ids::{JobId, UnitId};
use crate::moment::Moment;

/// The purpose of a deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timeout {
    /// A service's current step has timed out, or its restart is due.
    Service(UnitId),
    Watchdog(UnitId),
    Timer(UnitId),
    Job(JobId),
    /// A background task, such as mounting, has timed out.
    Work(UnitId),
    /// Look at a forking service's PID file again.
    PidFile(UnitId),
    Shutdown,
}

impl From<JobId> for Timeout {
    fn from(job: JobId) -> Self {
        Self::Job(job)
    }
}

/// The pending deadlines, with at most one for each `Timeout`.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    queue: BTreeSet<(Moment, Timeout)>,
}

impl Deadlines {
    pub(crate) fn set(&mut self, timeout: Timeout, at: Moment) {
        self.clear(timeout);
        self.queue.insert((at, timeout));
    }

    pub(crate) fn clear(&mut self, timeout: Timeout) {
        if let Some(entry) = self.queue.iter().find(|(_, known)| *known == timeout).copied() {
            self.queue.remove(&entry);
        }
    }

    pub(crate) fn get(&self, timeout: Timeout) -> Option<Moment> {
        self.queue.iter().find(|(_, known)| *known == timeout).map(|(at, _)| *at)
    }

    pub(crate) fn first(&self) -> Option<Moment> {
        self.queue.first().map(|(at, _)| *at)
    }

    /// Removes and returns the earliest deadline that is due.
    pub(crate) fn take_due(&mut self, now: Moment) -> Option<Timeout> {
        let (at, timeout) = self.queue.first().copied()?;
        (at <= now).then(|| {
            self.queue.pop_first();
            timeout
        })
    }
}
