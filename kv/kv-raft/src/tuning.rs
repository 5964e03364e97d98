//! Settings for a member's housekeeping and elections. They do not affect which writes are acknowledged.

use std::{
    sync::{MutexGuard, PoisonError},
    time::Duration,
};

use crate::{Machine, Node};

/// The settings that [`Node::tune`] changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tuning {
    /// The number of changed records that triggers a store before the flush interval ends.
    pub max_unstored: usize,
    /// How long a few small changes may wait to be flushed. This overrides a shorter flush interval.
    pub quiet_interval: Duration,
    /// The number of compacted versions that one sweep step removes.
    pub sweep_step: usize,
    /// The minimum time between two sweep steps.
    pub sweep_interval: Duration,
    /// The apply duration above which a warning is logged.
    pub slow_apply: Duration,
    /// Whether a member checks that it could win before it starts an election.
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
    /// Changes the member's tuning, with immediate effect.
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
