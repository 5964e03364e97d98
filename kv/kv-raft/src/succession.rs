//! A leader whose process ended. One that is only silent keeps its followers waiting until its lease is over; but a
//! process that ends closes its connections, and then its port refuses new ones. Who sees both need not wait.
//!
//! Each follower has to see it for itself. One that does not keeps to the leader, and refuses those who stand.
//!
//! A leader that restarts stands for election again, because a quorum may have synced entries that it had not. A
//! sole voter elects itself at once.

use std::{io, time::Duration};

use bytes::Bytes;
use kv_api::ErrorKind;
use openraft::{async_runtime::watch::WatchReceiver as _, raft::TransferLeaderRequest};
use tokio::time::{sleep, timeout};

use crate::{Kind, Node};

/// A process that ends closes one connection after the other, its port perhaps last.
const PROBES: u32 = 10;
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

impl Node {
    /// A connection that another member had opened to this one is closed. If that member leads and its process is
    /// gone, the others replace it at once.
    pub async fn hung_up(&self, id: u64) {
        if self.leader() != Some(id) || !self.votes() {
            return;
        }
        // Its other connections close as well.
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
                // Its process has restarted already: it leads no more.
                Ok(Err(error)) if matches!(error.to_string().parse(), Ok(ErrorKind::NotLeader)) => {
                    return true;
                }
                Ok(Err(_)) => sleep(PROBE_INTERVAL).await,
                Ok(Ok(_)) | Err(_) => return false,
            }
        }
        false
    }

    /// The followers stand for election one after the other, so that votes are not split; round and round, because
    /// some may notice later that the leader is gone.
    async fn stand_in_turn(&self, gone: u64) {
        let (vote, voters) = {
            let metrics = self.inner.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote, metrics.membership_config.voter_ids().filter(|id| *id != gone).collect::<Vec<_>>())
        };
        // Handing over to another member is how the log's core learns that a leader's lease is void.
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
