//! The pace of a member's housekeeping and elections. None of it bears on what is acknowledged.

use std::{
    sync::{MutexGuard, PoisonError},
    time::Duration,
};

use crate::{Machine, Node};

/// What [`Node::tune`] sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tuning {
    /// So many changed records are stored without waiting for the flush interval.
    pub max_unstored: usize,
    /// A few small changes wait this long to be stored, if the flush interval is shorter.
    pub quiet_interval: Duration,
    /// Compacted versions that are removed at a time.
    pub sweep_step: usize,
    /// The least time between two such steps.
    pub sweep_interval: Duration,
    /// Applying that takes longer is logged.
    pub slow_apply: Duration,
    /// A member asks whether it could win before it begins an election.
    pub pre_vote: bool,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            max_unstored: 60_000,
            quiet_interval: Duration::ZERO,
            sweep_step: 500,
            sweep_interval: Duration::from_millis(50),
            slow_apply: Duration::from_millis(100),
            pre_vote: true,
        }
    }
}

impl Node {
    /// Takes effect at once.
    pub fn tune(&self, tuning: Tuning) {
        *self.inner.machine.tuning() = tuning;
        self.inner.raft.runtime_config().pre_vote(tuning.pre_vote);
    }
}

impl Machine {
    pub(crate) fn tuning(&self) -> MutexGuard<'_, Tuning> {
        self.shared.tuning.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
