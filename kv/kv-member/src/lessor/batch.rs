//! Batches the lease renewals that a follower forwards to the leader. Renewals that arrive during one call are sent
//! together in the next, because a call costs both members several times as much as a renewal.
//!
//! ```text
//! request   0 u8 | lease ID i64 ...   the extra first byte distinguishes a batch from a single renewal (just an ID)
//! response  TTL i64 ...               one per lease; 0 means that the lease must be renewed separately
//! ```
//! Leaders of 0.2.0 and earlier reject a batch, and are then sent each renewal separately.

use bytes::Bytes;
use kv_api::ErrorKind;
use tokio::sync::{Mutex, mpsc, oneshot};

use super::number;

const MARK: u8 = 0;
/// The maximum number of renewals in one call, and in the queue for the next call.
const MAX_BATCH: usize = 4096;

/// The result of a batched renewal: the lease's TTL, or `None` if the lease must be renewed separately.
type Outcome = Result<Option<i64>, ErrorKind>;
type Waiting = (i64, oneshot::Sender<Outcome>);

pub(super) struct Batcher {
    queue: mpsc::Sender<Waiting>,
    waiting: Mutex<Option<mpsc::Receiver<Waiting>>>,
}

impl Default for Batcher {
    fn default() -> Self {
        let (queue, waiting) = mpsc::channel(MAX_BATCH);
        Self { queue, waiting: Mutex::new(Some(waiting)) }
    }
}

impl Batcher {
    pub(super) async fn renew(&self, id: i64) -> Outcome {
        let (sender, outcome) = oneshot::channel();
        self.queue.send((id, sender)).await.map_err(|_| ErrorKind::Stopped)?;
        outcome.await.unwrap_or(Err(ErrorKind::Stopped))
    }

    /// Sends the queued renewals in batches. After this future is dropped, all renewals fail.
    pub(super) async fn run<F: Future<Output = Result<Bytes, ErrorKind>>>(&self, send: impl Fn(Bytes) -> F) {
        let Some(mut waiting) = self.waiting.lock().await.take() else { return };
        let mut batch: Vec<Waiting> = Vec::new();
        while waiting.recv_many(&mut batch, MAX_BATCH).await > 0 {
            let ids = batch.iter().flat_map(|(id, _)| id.to_be_bytes());
            let request: Bytes = [MARK].into_iter().chain(ids).collect();
            let reply = match send(request).await {
                // This error also results when a leader of an earlier release rejects the batch.
                Err(ErrorKind::TimeoutDueToConnectionLost) => Ok(Bytes::new()),
                reply => reply,
            };
            for (index, (_, sender)) in batch.drain(..).enumerate() {
                let ttl = |reply: &Bytes| number(reply.get(index * 8..index * 8 + 8)?).filter(|ttl| *ttl > 0);
                let _ = sender.send(reply.as_ref().map(ttl).map_err(|kind| *kind));
            }
        }
    }
}

pub(crate) fn is_batch(request: &[u8]) -> bool {
    request.len() % 8 == 1
}

/// Returns the lease IDs in a request, or `None` if the request is not a batch.
pub(super) fn ids(request: &[u8]) -> Option<Vec<i64>> {
    request.strip_prefix(&[MARK])?.chunks(8).map(number).collect()
}

pub(super) fn reply(ttls: &[Option<i64>]) -> Bytes {
    ttls.iter().flat_map(|ttl| ttl.unwrap_or(0).to_be_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::future::join_all;

    use super::*;

    /// Renews leases 1 to 3, and returns their results and the number of calls made.
    async fn renew_three(leader: impl Fn(Vec<i64>) -> Result<Bytes, ErrorKind>) -> (Vec<Outcome>, usize) {
        let batcher = Batcher::default();
        let calls = Cell::new(0);
        let send = |request: Bytes| {
            calls.set(calls.get() + 1);
            std::future::ready(leader(ids(&request).expect("a batch")))
        };
        tokio::select! {
            outcomes = join_all([1, 2, 3].map(|id| batcher.renew(id))) => (outcomes, calls.get()),
            () = batcher.run(send) => unreachable!("it runs until it is canceled"),
        }
    }

    #[tokio::test]
    async fn renewals_share_a_call_and_each_gets_its_own_answer() {
        let ttl = |id: i64| (id != 2).then_some(id * 10);
        let leader = |ids: Vec<i64>| Ok(reply(&ids.into_iter().map(ttl).collect::<Vec<_>>()));
        assert_eq!(renew_three(leader).await, (vec![Ok(Some(10)), Ok(None), Ok(Some(30))], 1));
    }

    #[tokio::test]
    async fn an_older_leader_gets_each_alone_and_a_lost_one_fails_all() {
        assert_eq!(renew_three(|_| Err(ErrorKind::TimeoutDueToConnectionLost)).await.0, [Ok(None); 3]);
        assert_eq!(renew_three(|_| Err(ErrorKind::NoLeader)).await.0, [Err(ErrorKind::NoLeader); 3]);
    }

    #[test]
    fn a_single_renewal_is_no_batch() {
        assert_eq!([7_i64, -1].map(|id| ids(&id.to_be_bytes())), [None, None]);
    }
}
