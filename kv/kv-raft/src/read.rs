//! Linearizable reads. All waiting readers share one round, in which the leader confirms its leadership and reports the
//! commit index. Each reader then waits until its own member has applied that index.

use bytes::Bytes;
use kv_api::ErrorKind;
use openraft::{
    LinearizerOption, ReadPolicy,
    errors::{LinearizableReadError, RaftError},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep},
};

use crate::{Kind, Node, node::RETRIES};

type Reader = oneshot::Sender<Result<u64, ErrorKind>>;

pub(crate) async fn run(node: Node, mut readers: mpsc::Receiver<Reader>) {
    while let Some(first) = readers.recv().await {
        let mut waiting = vec![first];
        // Only readers that arrived before the round begins may use its answer.
        while let Ok(next) = readers.try_recv() {
            waiting.push(next);
        }
        let answer = round(&node).await;
        for reader in waiting {
            let _ = reader.send(answer);
        }
    }
}

async fn round(node: &Node) -> Result<u64, ErrorKind> {
    let deadline = Instant::now() + node.inner.options.request_timeout;
    let mut retries = RETRIES;
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let attempt = async {
            match node.leader() {
                Some(leader) if leader == node.inner.id => here(node).await,
                Some(leader) => there(node, leader).await,
                None => None,
            }
        };
        match tokio::time::timeout(left, attempt).await {
            Ok(Some(index)) => return Ok(index),
            Ok(None) => sleep(retries.pause()).await,
            Err(_) => return Err(ErrorKind::Timeout),
        }
        if Instant::now() >= deadline {
            return Err(ErrorKind::Timeout);
        }
    }
}

/// Confirms this member's leadership, and returns the log index that a read must wait for. Returns `None` if this
/// member is not confirmed as the leader.
async fn here(node: &Node) -> Option<u64> {
    if !node.inner.options.confirm_reads {
        return Some(node.inner.machine.shared.applied.borrow().saturating_sub(1));
    }
    // The heartbeat that confirms leadership may have to wait for the answer to an earlier heartbeat.
    let option =
        LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(node.inner.options.election * 2);
    match node.inner.raft.get_read_log_id(option).await {
        Ok((id, _)) => Some(id.index()),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => None,
        Err(error) => {
            tracing::debug!(%error, "could not confirm leadership");
            None
        }
    }
}

async fn there(node: &Node, leader: u64) -> Option<u64> {
    let answer = node.call_member(Some(leader), Kind::ReadIndex, Bytes::new()).await.ok()?;
    Some(u64::from_be_bytes(answer.as_ref().try_into().ok()?))
}

/// Handles another member's request for a read index.
pub(crate) async fn answer(node: &Node) -> Result<Bytes, String> {
    if !node.is_leader() {
        return Err(ErrorKind::NotLeader.name().to_owned());
    }
    let index = node.read_index().await.map_err(|kind| kind.name().to_owned())?;
    Ok(Bytes::copy_from_slice(&index.to_be_bytes()))
}
