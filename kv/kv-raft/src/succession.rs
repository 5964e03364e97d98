//! Quickly replaces a leader whose process has exited. Followers of a merely silent leader must wait for its lease to
//! expire. But an exiting process closes its connections and then refuses new connections, and a follower that sees
//! both need not wait.
//!
//! Each follower must observe the exit itself. Until then it stays with the leader and rejects candidates.
//!
//! A leader that restarts must be elected again, because a quorum may have synced entries that the leader itself had
//! not synced. A sole voter elects itself at once.

use std::{io, time::Duration};

use bytes::Bytes;
use kv_api::ErrorKind;
use openraft::{async_runtime::watch::WatchReceiver as _, raft::TransferLeaderRequest};
use tokio::time::{sleep, timeout};

use crate::{Kind, Node};

/// The number of probes of the leader's port. An exiting process closes its sockets one by one, and the listener may be
/// last.
const PROBES: u32 = 10;
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

impl Node {
    /// Handles the closing of a connection from another member. If that member is the leader and its process has
    /// exited, an election starts at once.
    pub async fn hung_up(&self, id: u64) {
        if self.leader() != Some(id) || !self.votes() {
            return;
        }
        // The leader's other connections close at the same time. Only one of the resulting calls needs to probe it.
        let Ok(_alone) = self.inner.succession.try_lock() else { return };
        if self.is_gone(id).await {
            tracing::info!(leader = format!("{id:x}"), "the leader's process is gone");
            self.stand_in_turn(id).await;
        }
    }

    async fn is_gone(&self, id: u64) -> bool {
        let Some(peer) = self.peer(id) else { return false };
        for _ in 0..PROBES {
            let limit = self.inner.options.heartbeat;
            let request = self.inner.transport.call(id, &peer, Kind::ReadIndex, Bytes::new(), limit);
            match timeout(limit, request).await {
                Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => return true,
                // The member's process has already restarted, and is no longer the leader.
                Ok(Err(error)) if matches!(error.to_string().parse(), Ok(ErrorKind::NotLeader)) => {
                    return true;
                }
                Ok(Err(_)) => sleep(PROBE_INTERVAL).await,
                Ok(Ok(_)) | Err(_) => return false,
            }
        }
        false
    }

    /// Campaigns to replace the exited leader `gone`. Each follower campaigns in its own time slot, so that votes are
    /// not split. The slots repeat, because some followers may notice the leader's exit later than others.
    async fn stand_in_turn(&self, gone: u64) {
        let (vote, voters) = {
            let metrics = self.inner.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote, metrics.membership_config.voter_ids().filter(|id| *id != gone).collect::<Vec<_>>())
        };
        // A leadership transfer to another member makes the Raft core treat the leader's lease as void.
        let void = TransferLeaderRequest::new(vote, gone, None);
        if self.inner.raft.handle_transfer_leader(void).await.is_err() {
            return;
        }
        let turn = self.inner.options.heartbeat / 2;
        let before = voters.iter().filter(|id| **id < self.inner.id).count() as u32;
        sleep(PROBE_INTERVAL + turn * before).await;
        let rounds = self.inner.options.election.as_millis() / turn.as_millis().max(1);
        for _ in 0..rounds as usize / voters.len().max(1) {
            if self.leader() != Some(gone) || self.inner.raft.trigger().elect(true).await.is_err() {
                return;
            }
            sleep(turn * voters.len() as u32).await;
        }
    }
}
