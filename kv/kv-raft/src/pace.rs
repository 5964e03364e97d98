//! The pace of background tasks. An idle member must sleep: a wake-up costs an emulated machine milliseconds.

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::Node;

/// Spaces the turns of a task whose work comes with applied entries. A new leader applies one too.
pub struct Pace {
    applied: watch::Receiver<u64>,
}

impl Pace {
    /// For a task of this member.
    #[must_use]
    pub fn new(node: &Node) -> Self {
        Self { applied: node.applied() }
    }

    /// Sleeps for `pause`. A task that `is_idle` first waits for an entry that was applied since its last turn began.
    pub async fn next_turn(&mut self, pause: Duration, is_idle: bool) {
        self.next_turn_within(pause, if is_idle { Duration::MAX } else { pause }).await;
    }

    /// The same for a task that is idle for no longer than `limit`.
    pub async fn next_turn_within(&mut self, pause: Duration, limit: Duration) {
        if limit > pause {
            let _ = timeout(limit.saturating_sub(pause), self.applied.changed()).await;
        }
        sleep(pause).await;
        self.applied.mark_unchanged();
    }
}
