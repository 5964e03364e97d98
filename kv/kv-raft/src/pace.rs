//! The pace of background tasks. An idle member must sleep: a wake-up costs an emulated machine milliseconds.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::Node;

/// An idle task still takes a turn this often.
const LONGEST_REST: Duration = Duration::from_secs(5);

/// Spaces the turns of a task whose work comes with applied entries. A new leader applies one too.
pub struct Pace(watch::Receiver<u64>);

impl Pace {
    /// For a task of this member.
    #[must_use]
    pub fn new(node: &Node) -> Self {
        Self(node.applied())
    }

    /// Sleeps for `pause`. A task that `is_idle` first waits for an entry that was applied since its last turn began.
    pub async fn next_turn(&mut self, pause: Duration, is_idle: bool) {
        self.next_turn_within(pause, if is_idle { Duration::MAX } else { pause }).await;
    }

    /// The same for a task that is idle for no longer than `limit`.
    pub async fn next_turn_within(&mut self, pause: Duration, limit: Duration) {
        if limit > pause {
            let _ = timeout(LONGEST_REST.min(limit.saturating_sub(pause)), self.0.changed()).await;
        }
        sleep(pause).await;
        self.0.mark_unchanged();
    }
}

/// Stops Raft's timer while this member leads and has no other: it has no heartbeat to send and no election to begin.
pub(crate) async fn rest_while_alone(node: Node) {
    let mut metrics = node.0.raft.server_metrics();
    loop {
        let is_alone = {
            let now = metrics.borrow_watched();
            now.state.is_leader() && now.membership_config.nodes().map(|(id, _)| *id).eq([node.id()])
        };
        node.0.raft.runtime_config().tick(!is_alone);
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
