//! Paces background tasks so that an idle member stays asleep. Each wake-up costs milliseconds on an emulated machine.

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::Node;

/// Paces a background task that gets new work when log entries are applied. A change of leader wakes the task too,
/// because it also causes an entry to be applied.
pub struct Pace {
    applied: watch::Receiver<u64>,
}

impl Pace {
    /// Creates the pace for one of this member's tasks.
    #[must_use]
    pub fn new(node: &Node) -> Self {
        Self { applied: node.applied() }
    }

    /// Sleeps for `pause`. If `is_idle` is set, first waits for a newly applied entry. Any entry applied since the
    /// previous call returned counts as new.
    pub async fn next_turn(&mut self, pause: Duration, is_idle: bool) {
        self.next_turn_within(pause, if is_idle { Duration::MAX } else { pause }).await;
    }

    /// Waits until a new entry has been applied, and then sleeps for `pause`. If no entry is applied, returns after
    /// `limit` in total, or after `pause` if that is longer.
    pub async fn next_turn_within(&mut self, pause: Duration, limit: Duration) {
        if limit > pause {
            let _ = timeout(limit.saturating_sub(pause), self.applied.changed()).await;
        }
        sleep(pause).await;
        self.applied.mark_unchanged();
    }
}
