//! Detects that a member which started empty and alone has in fact lost its data.
//!
//! IDs derive from the flags, so the first member of a cluster that has since grown gets its old IDs again. The other
//! members still call it by those IDs. No other caller can know them and yet be unknown to a cluster of one.

use std::sync::atomic::{AtomicBool, Ordering};

use kv_raft::Node;
use tokio::sync::Notify;

/// Watches the callers of a member that has bootstrapped an empty cluster of one.
#[derive(Default)]
pub struct LoneStart {
    is_watching: AtomicBool,
    called: Notify,
}

impl LoneStart {
    /// Begins to reject the calls of unknown members. Call this before the peer port opens.
    pub fn watch(&self) {
        self.is_watching.store(true, Ordering::SeqCst);
    }

    /// Waits until such a call has been rejected.
    pub async fn called_by_former_peer(&self) {
        self.called.notified().await;
    }

    /// Returns whether to reject a call that has this member's IDs. `node` is `None` while the member starts.
    pub(super) fn rejects(&self, node: Option<&Node>, from: u64) -> bool {
        if !self.is_watching.load(Ordering::SeqCst) || node.is_some_and(|node| may_know(node, from)) {
            return false;
        }
        self.called.notify_one();
        true
    }
}

/// Returns whether the caller can belong to this member's own history. A member that has peers may lag behind them, and
/// so not know a new member yet.
fn may_know(node: &Node, from: u64) -> bool {
    if node.replicates_to(from) {
        return true;
    }
    let view = node.view();
    let is_alone = view.members().is_ok_and(|members| members.len() < 2);
    !is_alone || view.was_removed(from).unwrap_or(true)
}
