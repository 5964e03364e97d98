//! Who this member is in touch with. The log's core keeps to the leader it knew last, however long ago that was, and a
//! leader that is cut off goes on until it hears of another. Clients and operators want to know whether there is one
//! that can do something now.
//!
//! openraft's leaders never step down. So a leader renews leases only while a quorum answers, and refuses calls
//! that require a leader, as those of our clients do; they then try another member.

use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use openraft::{Instant as _, async_runtime::watch::WatchReceiver as _};
use tokio::time::Instant;

use crate::Node;

#[derive(Default)]
pub(crate) struct Contact {
    /// When the leader was last heard of.
    heard: Mutex<Option<Instant>>,
    lapse: Mutex<Lapse>,
}

/// For how long this member has led without being sure of it.
#[derive(Default)]
struct Lapse {
    total: Duration,
    counted_at: Option<Instant>,
}

impl Contact {
    /// The leader has just said something that was listened to.
    pub(crate) fn heard(&self) {
        *self.heard.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    fn last(&self) -> Option<Instant> {
        *self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Node {
    /// Whether there is a leader that this member is in touch with; of a leader, whether a quorum is.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        let silence = match self.leader() {
            None => None,
            Some(leader) if leader == self.inner.id => self.unconfirmed(),
            Some(_) => self.inner.contact.last().map(|at| at.elapsed()),
        };
        // A follower stands for election after one to one and a half of its timeouts.
        silence.is_some_and(|silence| silence < self.inner.options.election * 3 / 2)
    }

    /// Whether this member leads and no other can by now: a quorum has listened to it so lately that none of them
    /// has stood for election since. (They stand sooner when its port refuses them, which the port of a process that
    /// lives does only behind a firewall.)
    #[must_use]
    pub fn surely_leads(&self) -> bool {
        self.is_leader() && self.unconfirmed().is_some_and(|silence| silence < self.inner.options.election)
    }

    /// Whether this member leads a cluster without other members.
    #[must_use]
    pub fn leads_alone(&self) -> bool {
        let metrics = self.inner.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.state.is_leader() && metrics.membership_config.nodes().map(|(id, _)| *id).eq([self.inner.id])
    }

    /// A clock that stands still while this leader has lost its quorum. No lease can be renewed then, so none should
    /// run out.
    #[must_use]
    pub fn lease_clock(&self) -> std::time::Instant {
        let now = Instant::now();
        (now - self.count_lapse(now)).into_std()
    }

    /// Brings the lapse up to date, and returns it. A leader does so before each heartbeat.
    pub(crate) fn count_lapse(&self, now: Instant) -> Duration {
        let overdue = self.unconfirmed().unwrap_or_default().saturating_sub(self.inner.options.election);
        let mut lapse = self.inner.contact.lapse.lock().unwrap_or_else(PoisonError::into_inner);
        let uncounted = lapse.counted_at.map_or(Duration::ZERO, |at| now.saturating_duration_since(at));
        lapse.total += overdue.min(uncounted);
        lapse.counted_at = lapse.counted_at.max(Some(now));
        lapse.total
    }

    /// How long ago this leader said what a quorum of the voters has answered last.
    fn unconfirmed(&self) -> Option<Duration> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let mut voters = metrics.membership_config.voter_ids();
        if voters.next() == Some(self.inner.id) && voters.next().is_none() {
            return Some(Duration::ZERO);
        }
        metrics.last_quorum_acked.map(|at| at.into_inner().elapsed())
    }

    /// Which of the voters this leader is not in touch with; with them those that are to vote, but do not yet: they have not
    /// started, or are still learning.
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
