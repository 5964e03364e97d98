//! Replaces a leader that cannot receive calls. A leader behind a firewall can still send heartbeats, because they use
//! outgoing connections. It therefore stays the leader, although every request forwarded to it fails.
//!
//! A follower probes the leader when a call to it is slow or fails. If the follower receives heartbeats but cannot call
//! the leader, and can reach a quorum without the leader, it requests leadership in its heartbeat responses. The leader
//! transfers leadership as for `move-leader`, so leases stay valid. An idle cluster sends no probes.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use kv_api::ErrorKind;
use tokio::{sync::Notify, task::JoinSet, time::sleep};

use crate::{Kind, Node, is_quorum};

/// The maximum number of consecutive probes of the leader, each of which may take as long as a silence of the leader. Several are
/// needed because on a slow link the first probes may only open a connection.
const PROBES: usize = 3;
/// The pause after a leadership transfer that may have failed, in election timeouts. Further requests for leadership
/// are ignored during this pause.
const PAUSE: u32 = 30;
/// The byte with which a follower requests leadership. It follows the member IDs in a response's trailer, where earlier
/// releases skip it.
const ASKS_FOR_LEAD: u8 = 1;

#[derive(Default)]
pub(crate) struct OneWay {
    /// A notification that a call to the leader was slow or failed.
    pub(crate) suspected: Notify,
    is_asking: AtomicBool,
    asked: Notify,
    asked_by: AtomicU64,
}

impl OneWay {
    /// Returns the byte that this follower appends to its responses to request leadership, or `None` if it is not
    /// requesting leadership.
    pub(crate) fn trailer(&self) -> Option<u8> {
        self.is_asking.load(Ordering::Relaxed).then_some(ASKS_FOR_LEAD)
    }

    pub(crate) fn follower_answered(&self, id: u64, trailer: &[u8]) {
        if trailer.as_chunks::<8>().1 == [ASKS_FOR_LEAD] {
            self.asked_by.store(id, Ordering::Release);
            self.asked.notify_waiters();
        }
    }
}

pub(crate) async fn run(node: Node) {
    let state = &node.inner.one_way;
    loop {
        tokio::select! {
            biased;
            () = state.asked.notified() => hand_over(&node, state.asked_by.load(Ordering::Acquire)).await,
            () = state.suspected.notified() => {
                let Some(leader) = node.leader().filter(|leader| *leader != node.id()) else { continue };
                tokio::select! {
                    biased;
                    () = node.deposed(leader) => {}
                    () = examine(&node, leader) => {}
                }
                state.is_asking.store(false, Ordering::Relaxed);
            }
        }
    }
}

async fn hand_over(node: &Node, to: u64) {
    let status = node.status();
    // A member that is behind would lose the election. It asks again with its next answer.
    if status.matched.get(&to).is_none_or(|matched| *matched < status.applied_index) {
        return;
    }
    tracing::warn!(
        member = format!("{to:x}"),
        "handing the lead to a member that cannot reach this one; check the peer URL and the firewall"
    );
    if let Err(error) = node.move_leader(to).await {
        // The successor cannot call this member to report that it leads.
        tracing::debug!(%error, "the new leader is not known");
        sleep(node.inner.options.election * PAUSE).await;
    }
}

async fn examine(node: &Node, leader: u64) {
    let election = node.inner.options.election;
    for _ in 0..PROBES {
        let (has_answered, ()) = tokio::join!(answers(node.clone(), leader), sleep(election));
        if has_answered || !node.has_leader() {
            return;
        }
    }
    if node.votes() && !node.is_disk_full() && reaches_quorum_without(node, leader).await {
        tracing::warn!(leader = format!("{leader:x}"), "the leader is heard, but cannot be reached");
        node.inner.one_way.is_asking.store(true, Ordering::Relaxed);
        sleep(election).await;
    }
}

/// Returns whether this member reaches a quorum without the leader. If not, the network fault may be at this member's
/// end, and this member could not win an election anyway.
async fn reaches_quorum_without(node: &Node, leader: u64) -> bool {
    let voters: Vec<u64> = node.inner.raft.voter_ids().collect();
    let others = voters.iter().filter(|id| ![leader, node.id()].contains(id));
    let probes: JoinSet<bool> = others.map(|id| answers(node.clone(), *id)).collect();
    let reached = probes.join_all().await.into_iter().filter(|has_answered| *has_answered).count();
    is_quorum(reached + 1, voters.len())
}

/// Probes a member with an empty proposal, which needs neither its disk nor a quorum.
async fn answers(node: Node, id: u64) -> bool {
    let Some(peer) = node.peer(id) else { return false };
    let limit = node.inner.options.election + node.allowance();
    match node.inner.transport.call(id, &peer, Kind::Propose, Bytes::new(), limit).await {
        Ok(_) => true,
        Err(error) => error.to_string().parse::<ErrorKind>().is_ok(),
    }
}
