//! Lease expiry. Only the leader tracks time. It proposes each revocation, which takes effect through the log.
//!
//! A new leader restarts every lease with its full TTL, or with the time left at its last checkpoint. A lease therefore
//! never expires early, and members need no common clock. An expired lease cannot be renewed, even while its revocation
//! is uncommitted; a client's query waits for the revocation and then reports the lease as gone.
//!
//! Lease timers are paused while the leader has no quorum, because the leader rejects renewals during that time.

mod batch;

use std::{
    collections::HashMap,
    io,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use backoff::Backoff;
use bytes::Bytes;
use kv_api::{
    ErrorKind,
    internal::{LeaseCheckpoint, Op, op},
};
use kv_core::LeaseRecord;
use kv_raft::{Kind, Node, Pace};

use batch::Batcher;
pub(crate) use batch::is_batch;

/// The interval between checkpoints of a lease's remaining time. Shorter leases get no checkpoints.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(300);

/// How long a renewal waits for a leader to be found.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
const RETRIES: Backoff = Backoff::from_millis(20, 200);
/// The maximum number of leases revoked together, so that their proposals share log entries.
const ENDED_AT_ONCE: usize = 1000;

struct Running {
    ends: Instant,
    ttl: i64,
    checkpointed: Instant,
}

#[derive(Default)]
struct Deadlines {
    /// The term in which this member leads. A new term resets all deadlines.
    term: Option<u64>,
    running: HashMap<i64, Running>,
}

/// Tracks lease deadlines on the leader, and forwards requests to the leader on other members.
pub struct Lessor {
    node: Node,
    deadlines: Mutex<Deadlines>,
    batcher: Batcher,
    /// The number of renewals while this member was the leader.
    pub(crate) renewed: AtomicU64,
    pub(crate) expired: AtomicU64,
}

impl Lessor {
    pub fn new(node: Node) -> Self {
        let (deadlines, batcher, renewed, expired) = Default::default();
        Self { node, deadlines, batcher, renewed, expired }
    }

    fn lock(&self) -> MutexGuard<'_, Deadlines> {
        self.deadlines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Renews a lease. Returns its TTL in seconds, or 0 if it is gone.
    pub(crate) async fn keep_alive(&self, id: i64) -> Result<i64, ErrorKind> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        let mut retries = RETRIES;
        loop {
            let answer = if self.node.is_leader() { self.renew(id).await } else { self.forward(id).await };
            match answer {
                // Nothing goes wrong when a lease is renewed twice.
                Err(ErrorKind::NoLeader | ErrorKind::NotLeader | ErrorKind::TimeoutDueToLeaderFail)
                    if Instant::now() < deadline =>
                {
                    tokio::time::sleep(retries.pause()).await;
                }
                answer => return answer,
            }
        }
    }

    async fn forward(&self, id: i64) -> Result<i64, ErrorKind> {
        match self.batcher.renew(id).await? {
            Some(ttl) => Ok(ttl),
            None => self.call_leader(Kind::KeepAlive, id).await,
        }
    }

    async fn call_leader(&self, kind: Kind, id: i64) -> Result<i64, ErrorKind> {
        let answer = self.node.call_member(None, kind, Bytes::copy_from_slice(&id.to_be_bytes())).await?;
        number(&answer).ok_or(ErrorKind::Timeout)
    }

    /// Returns the seconds a lease has left, -1 when it is gone.
    pub(crate) async fn time_to_live(&self, id: i64) -> Result<i64, ErrorKind> {
        if self.node.is_leader() {
            return self.left(id).await;
        }
        self.call_leader(Kind::TimeToLive, id).await
    }

    /// Starts the timer of a newly granted lease.
    pub(crate) fn granted(&self, id: i64, ttl: i64) {
        if self.node.is_leader() {
            let now = self.node.lease_clock();
            let running = Running { ends: now + seconds(ttl), ttl, checkpointed: now };
            // This overwrites the timer of any earlier lease with the same ID.
            self.lock().running.insert(id, running);
        }
    }

    /// Returns the leases' IDs in order of expiry, as far as this member knows their deadlines.
    pub(crate) fn by_end(&self, leases: &[LeaseRecord]) -> Vec<i64> {
        let now = self.node.lease_clock();
        let deadlines = self.lock();
        let left = |lease: &LeaseRecord| {
            let running = deadlines.running.get(&lease.id);
            running.map_or(seconds(lease.ttl), |running| running.ends.saturating_duration_since(now))
        };
        let mut all: Vec<_> = leases.iter().map(|lease| (left(lease), lease.id)).collect();
        all.sort_unstable();
        all.into_iter().map(|(_, id)| id).collect()
    }

    async fn prepare_to_renew(&self) -> Result<(), ErrorKind> {
        // A leader that is cut off from the quorum would grant renewals that the next leader does not know about.
        if !self.node.surely_leads() {
            return Err(ErrorKind::NoLeader);
        }
        self.catch_up().await
    }

    /// Renews the leases in `ids` that can be renewed without a log entry. The other leases are skipped, because
    /// writing their log entries would delay the whole batch. Returns each lease's TTL, or `None` if the lease must be
    /// renewed separately.
    async fn renew_batch(&self, ids: &[i64]) -> Result<Vec<Option<i64>>, ErrorKind> {
        self.prepare_to_renew().await?;
        let view = self.node.view();
        let renew = |id: &i64| {
            let lease = view.lease(*id).ok()?.filter(|lease| lease.remaining <= 0)?;
            self.lock().renew(&lease, self.node.lease_clock()).then_some(lease.ttl)
        };
        let ttls: Vec<Option<i64>> = ids.iter().map(renew).collect();
        self.renewed.fetch_add(ttls.iter().flatten().count() as u64, Ordering::Relaxed);
        Ok(ttls)
    }

    async fn renew(&self, id: i64) -> Result<i64, ErrorKind> {
        self.prepare_to_renew().await?;
        let Some(lease) = self.lease(id)? else { return Ok(0) };
        if self.lock().is_over(id, self.node.lease_clock()) {
            return self.gone(id).await;
        }
        if lease.remaining > 0 {
            let checkpoint = LeaseCheckpoint { id, remaining_ttl: 0 };
            self.node.propose(Op { op: Some(op::Op::LeaseCheckpoint(checkpoint)) }).await?;
        }
        if !self.lock().renew(&lease, self.node.lease_clock()) {
            return self.gone(id).await;
        }
        self.renewed.fetch_add(1, Ordering::Relaxed);
        Ok(lease.ttl)
    }

    fn lease(&self, id: i64) -> Result<Option<LeaseRecord>, ErrorKind> {
        self.node.view().lease(id).map_err(|_: io::Error| ErrorKind::Corrupt)
    }

    /// Waits until a new leader has applied everything that its predecessor acknowledged. Until then, a lease could
    /// appear to be missing.
    async fn catch_up(&self) -> Result<(), ErrorKind> {
        let term = self.node.term();
        if self.lock().term != Some(term) {
            self.node.linearizable().await?;
            self.lock().begin(term);
        }
        Ok(())
    }

    /// Waits until an expired lease and its keys are deleted, then returns 0.
    async fn gone(&self, id: i64) -> Result<i64, ErrorKind> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        let mut applied = self.node.applied();
        while self.lease(id)?.is_some() {
            if !self.node.is_leader() {
                return Err(ErrorKind::NotLeader);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            let moved =
                tokio::time::timeout(left, applied.changed()).await.map_err(|_| ErrorKind::Timeout)?;
            moved.map_err(|_| ErrorKind::Stopped)?;
        }
        Ok(0)
    }

    async fn left(&self, id: i64) -> Result<i64, ErrorKind> {
        self.catch_up().await?;
        let Some(lease) = self.lease(id)? else { return Ok(-1) };
        // A lease that was granted just now runs from when it is first seen.
        let now = self.node.lease_clock();
        let granted = if lease.remaining > 0 { lease.remaining } else { lease.ttl };
        let mut deadlines = self.lock();
        let running = deadlines.running.entry(id).or_insert_with(|| Running {
            ends: now + seconds(granted),
            ttl: lease.ttl,
            checkpointed: now,
        });
        let left = running.ends.saturating_duration_since(self.node.lease_clock());
        Ok(left.as_secs() as i64)
    }

    pub(crate) async fn answer_keep_alive(&self, payload: &[u8]) -> Result<Bytes, String> {
        if !self.node.is_leader() {
            return Err(ErrorKind::NotLeader.name().to_owned());
        }
        if let Some(ids) = batch::ids(payload) {
            let ttls = self.renew_batch(&ids).await.map_err(|kind| kind.name().to_owned())?;
            return Ok(batch::reply(&ttls));
        }
        let id = number(payload).ok_or("not a lease")?;
        let ttl = self.renew(id).await.map_err(|kind| kind.name().to_owned())?;
        Ok(Bytes::copy_from_slice(&ttl.to_be_bytes()))
    }

    pub(crate) async fn answer_time_to_live(&self, payload: &[u8]) -> Result<Bytes, String> {
        let id = number(payload).ok_or("not a lease")?;
        if !self.node.is_leader() {
            return Err(ErrorKind::NotLeader.name().to_owned());
        }
        let left = self.left(id).await.map_err(|kind| kind.name().to_owned())?;
        Ok(Bytes::copy_from_slice(&left.to_be_bytes()))
    }

    /// Revokes expired leases and forwards renewals to the leader, for as long as the member runs.
    pub(crate) async fn run(&self) {
        let send = |request| self.node.call_member(None, Kind::KeepAlive, request);
        tokio::join!(self.expire(), self.batcher.run(send));
    }

    async fn expire(&self) {
        let mut pace = Pace::new(&self.node);
        let mut idle_for = Duration::ZERO;
        loop {
            pace.next_turn_within(Duration::from_millis(200), std::mem::take(&mut idle_for)).await;
            let status = self.node.status();
            if status.leader != Some(status.id) {
                idle_for = Duration::MAX;
                *self.lock() = Deadlines::default();
                continue;
            }
            if self.catch_up().await.is_err() {
                continue;
            }
            let Ok(leases) = self.node.view().leases() else { continue };
            let (ended, checkpoints) = self.lock().turn(status.term, &leases, self.node.lease_clock());
            for ids in ended.chunks(ENDED_AT_ONCE) {
                let ends = ids.iter().map(|id| Op { op: Some(op::Op::LeaseExpire(*id)) }).collect();
                if self.node.propose_as_leader(status.term, ends).await.is_err() {
                    break;
                }
                self.expired.fetch_add(ids.len() as u64, Ordering::Relaxed);
                // Drop the timers, so that a later lease with the same ID gets a new timer.
                let mut deadlines = self.lock();
                for id in ids {
                    deadlines.running.remove(id);
                }
            }
            for checkpoint in checkpoints {
                let ops = vec![Op { op: Some(op::Op::LeaseCheckpoint(checkpoint)) }];
                // A failure is harmless: without the checkpoint, the lease merely lasts longer after an election.
                let _ = self.node.propose_as_leader(status.term, ops).await;
            }
            idle_for = self.lock().until_next_turn(self.node.lease_clock());
        }
    }
}

impl Deadlines {
    /// Resets the deadlines if `term` is a new term.
    fn begin(&mut self, term: u64) {
        if self.term != Some(term) {
            *self = Self { term: Some(term), running: HashMap::new() };
        }
    }

    /// Returns the time until a lease expires or needs a checkpoint.
    fn until_next_turn(&self, now: Instant) -> Duration {
        let first = self.running.values().map(|it| it.ends.min(it.checkpointed + CHECKPOINT_EVERY)).min();
        first.map_or(Duration::MAX, |at| at.saturating_duration_since(now))
    }

    fn is_over(&self, id: i64, now: Instant) -> bool {
        self.running.get(&id).is_some_and(|running| running.ends <= now)
    }

    /// Restarts a lease with its full TTL. Returns false if it has already expired.
    fn renew(&mut self, lease: &LeaseRecord, now: Instant) -> bool {
        let over = self.is_over(lease.id, now);
        if !over {
            let running = Running { ends: now + seconds(lease.ttl), ttl: lease.ttl, checkpointed: now };
            self.running.insert(lease.id, running);
        }
        !over
    }

    /// Updates the deadlines to match `leases`. Returns the expired leases and the checkpoints to write.
    fn turn(&mut self, term: u64, leases: &[LeaseRecord], now: Instant) -> (Vec<i64>, Vec<LeaseCheckpoint>) {
        self.begin(term);
        let mut ended = Vec::new();
        let mut checkpoints = Vec::new();
        let mut running = HashMap::with_capacity(leases.len());
        for lease in leases {
            let id = lease.id;
            let left = if lease.remaining > 0 { lease.remaining } else { lease.ttl };
            let fresh = || Running { ends: now + seconds(left), ttl: lease.ttl, checkpointed: now };
            let mut this = self.running.remove(&id).unwrap_or_else(fresh);
            if this.ends <= now {
                ended.push(id);
            } else if this.ttl as u64 > CHECKPOINT_EVERY.as_secs()
                && now - this.checkpointed >= CHECKPOINT_EVERY
            {
                this.checkpointed = now;
                checkpoints.push(LeaseCheckpoint { id, remaining_ttl: (this.ends - now).as_secs() as i64 });
            }
            running.insert(id, this);
        }
        self.running = running;
        (ended, checkpoints)
    }
}

fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(ttl.max(1) as u64)
}

fn number(bytes: &[u8]) -> Option<i64> {
    Some(i64::from_be_bytes(bytes.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_gives_leases_their_time_again() {
        let mut deadlines = Deadlines::default();
        let lease = LeaseRecord { id: 7, ttl: 10, remaining: 0 };
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(deadlines.turn(1, &[lease], at(0)).0.is_empty());
        assert!(deadlines.turn(1, &[lease], at(9)).0.is_empty());
        assert!(deadlines.turn(2, &[lease], at(11)).0.is_empty(), "another term");
        assert_eq!(deadlines.turn(2, &[lease], at(21)).0, [7]);
        assert!(deadlines.turn(2, &[], at(22)).0.is_empty());
    }

    #[test]
    fn a_lease_whose_time_is_over_is_not_renewed() {
        let mut deadlines = Deadlines::default();
        let lease = LeaseRecord { id: 7, ttl: 10, remaining: 0 };
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        deadlines.turn(1, &[lease], at(0));
        assert!(deadlines.renew(&lease, at(5_000)));
        assert!(deadlines.turn(1, &[lease], at(14_999)).0.is_empty());
        // An expired lease cannot be renewed, either before `turn` notices the expiry or while the expiry is being
        // committed.
        assert!(!deadlines.renew(&lease, at(15_000)));
        assert_eq!(deadlines.turn(1, &[lease], at(15_100)).0, [7]);
        assert!(!deadlines.renew(&lease, at(15_200)));
        assert_eq!(deadlines.turn(1, &[lease], at(15_300)).0, [7], "should the proposal have failed");
        // A new leader restarts the lease's timer.
        deadlines.begin(2);
        assert!(deadlines.renew(&lease, at(15_400)));
    }

    #[test]
    fn long_leases_are_written_down_and_go_on_from_there() {
        let mut deadlines = Deadlines::default();
        let lease = LeaseRecord { id: 7, ttl: 1000, remaining: 0 };
        let start = Instant::now();
        deadlines.turn(1, &[lease], start);
        assert_eq!(deadlines.until_next_turn(start), CHECKPOINT_EVERY);
        let (_, checkpoints) = deadlines.turn(1, &[lease], start + Duration::from_secs(300));
        assert_eq!(checkpoints, [LeaseCheckpoint { id: 7, remaining_ttl: 700 }]);
        let lease = LeaseRecord { remaining: 700, ..lease };
        let mut next = Deadlines::default();
        next.turn(2, &[lease], start);
        assert_eq!(next.turn(2, &[lease], start + Duration::from_secs(701)).0, [7]);
    }
}
