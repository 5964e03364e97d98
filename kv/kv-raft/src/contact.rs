//! Tracks whether the cluster has a working leader now. openraft remembers the last known leader indefinitely, and a
//! partitioned leader continues until it learns of a successor.
//!
//! An openraft leader never steps down by itself. To compensate, a leader that cannot reach a quorum stops renewing
//! leases and rejects calls that require a leader. Our own clients mark their calls as requiring a leader, so they then
//! try another member.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use openraft::{Instant as _, async_runtime::watch::WatchReceiver as _};
use tokio::time::Instant;

use crate::{Node, delays::Delays};

#[derive(Default)]
pub(crate) struct Contact {
    delays: Mutex<Delays>,
    lapse: Mutex<Lapse>,
}

/// The time during which this member has led without confirmation from a quorum.
#[derive(Default)]
struct Lapse {
    total: Duration,
    counted_at: Option<Instant>,
}

impl Contact {
    fn delays(&self) -> MutexGuard<'_, Delays> {
        self.delays.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Node {
    /// Records that a message from the leader of `term` was accepted.
    pub(crate) fn heard_leader(&self, term: u64) {
        self.inner.contact.delays().heard(term, Instant::now(), self.inner.options.election);
    }

    /// Records that a timer fired `late`.
    pub(crate) fn woke(&self, late: Duration) {
        self.inner.contact.delays().woke(late, Instant::now(), self.inner.options.election);
    }

    /// Returns how much longer than usual this member waits for a silent leader, because members have recently been slow.
    pub(crate) fn allowance(&self) -> Duration {
        self.inner.contact.delays().allowance(Instant::now(), self.inner.options.election)
    }

    /// Returns whether this member is in contact with a leader or, if it is the leader, with a quorum.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        let silence = match self.leader() {
            None => None,
            Some(leader) if leader == self.inner.id => self.unconfirmed(),
            Some(_) => {
                let heard = self.inner.contact.delays().last_heard();
                heard.map(|at| at.elapsed().saturating_sub(self.allowance()))
            }
        };
        // A follower stands for election after one to one and a half of its timeouts.
        silence.is_some_and(|silence| silence < self.inner.options.election * 3 / 2)
    }

    /// Returns whether this member is certainly the only leader. That is the case if a quorum acknowledged it less than
    /// an election timeout ago, so that no election can have started.
    ///
    /// There is one exception: followers campaign sooner if the leader's port refuses connections. While the leader is
    /// running, only a firewall can cause such refusals.
    #[must_use]
    pub fn surely_leads(&self) -> bool {
        self.is_leader() && self.unconfirmed().is_some_and(|silence| silence < self.inner.options.election)
    }

    /// Returns whether this member leads a cluster without other members.
    #[must_use]
    pub fn leads_alone(&self) -> bool {
        let metrics = self.inner.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.state.is_leader() && metrics.membership_config.nodes().map(|(id, _)| *id).eq([self.inner.id])
    }

    /// Reads a clock that pauses while this leader has no quorum. No lease can be renewed then, so no lease should
    /// expire.
    #[must_use]
    pub fn lease_clock(&self) -> std::time::Instant {
        let now = Instant::now();
        (now - self.count_lapse(now)).into_std()
    }

    /// Updates and returns the time spent leading without a quorum. A leader calls this before each heartbeat.
    pub(crate) fn count_lapse(&self, now: Instant) -> Duration {
        let overdue = self.unconfirmed().unwrap_or_default().saturating_sub(self.inner.options.election);
        let mut lapse = self.inner.contact.lapse.lock().unwrap_or_else(PoisonError::into_inner);
        let uncounted = lapse.counted_at.map_or(Duration::ZERO, |at| now.saturating_duration_since(at));
        lapse.total += overdue.min(uncounted);
        lapse.counted_at = lapse.counted_at.max(Some(now));
        lapse.total
    }

    /// Returns how long ago this leader sent the most recent message that a quorum has acknowledged, or `None` if there
    /// is no such message. The result is zero if this member is the only voter.
    fn unconfirmed(&self) -> Option<Duration> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let mut voters = metrics.membership_config.voter_ids();
        if voters.next() == Some(self.inner.id) && voters.next().is_none() {
            return Some(Duration::ZERO);
        }
        metrics.last_quorum_acked.map(|at| at.into_inner().elapsed())
    }

    /// Returns the voters that this leader cannot reach, plus future voters that have not started or are still catching
    /// up.
    #[must_use]
    pub fn out_of_touch(&self) -> Vec<u64> {
        let listed = self.view().members().unwrap_or_default();
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let answered = |id: &u64| {
            let heartbeats = metrics.heartbeat.as_ref()?;
            let at = heartbeats.get(id)?.as_ref()?;
            Some(at.elapsed() < self.inner.options.election)
        };
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let silent = voters.iter().filter(|id| **id != self.inner.id && answered(id) != Some(true)).copied();
        let to_come = listed.iter().filter(|member| !member.is_learner && !voters.contains(&member.id));
        silent.chain(to_come.map(|member| member.id)).collect()
    }
}
