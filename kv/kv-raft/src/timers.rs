//! The timers that decide when a member sends heartbeats and when it starts an election.
//!
//! openraft's own timer is off, for two reasons. It ties a call's timeout to the interval between calls, so a response
//! that takes longer than one heartbeat counts as lost. It also wakes every member five times for each heartbeat. With
//! these timers, a leader wakes once for each heartbeat, a follower once for each election timeout, and a sole member
//! never.
//!
//! Raft's safety does not depend on these timers, but leases do: a follower neither grants a vote nor campaigns until
//! it has heard nothing from its leader for an election timeout.

use std::{ops::Range, time::Duration};

use openraft::{Instant as _, async_runtime::watch::WatchReceiver as _, errors::Fatal};
use tokio::time::{Instant, sleep, sleep_until};

use crate::{Node, TypeConfig, types::Vote};

/// How long a member waits before it campaigns, when its leader is silent or a vote has no result yet. The wait is
/// drawn from this range, and is measured in election timeouts.
const SILENCE: Range<f64> = 1.05..1.5;
/// The delay before a member campaigns after it has started or after a failed pre-vote, in election timeouts.
const RETRY: Range<f64> = 0.3..0.75;
/// The delay before a member campaigns again after it lost an election without pre-vote, in election timeouts. It is
/// long so that a candidate whose log is too short to win leaves the next term to a member that can win.
const LOST: Range<f64> = 3.0..4.0;

pub(crate) async fn run(node: Node) {
    let mut metrics = node.inner.raft.server_metrics();
    let Ok(mut election) = ElectionTimer::start(&node).await else { return };
    loop {
        let leads = metrics.borrow_watched().state.is_leader();
        let deadline = election.deadline();
        let is_running = tokio::select! {
            biased;
            changed = metrics.changed() => changed.is_ok() && election.refresh().await.is_ok(),
            () = sleep(node.inner.options.heartbeat), if leads && !node.leads_alone() => {
                node.count_lapse(Instant::now());
                node.inner.raft.trigger().heartbeat().await.is_ok()
            }
            () = sleep_until(deadline), if !leads => election.expire(deadline.elapsed()).await.is_ok(),
        };
        if !is_running {
            return;
        }
    }
}

struct ElectionTimer<'n> {
    node: &'n Node,
    started: Instant,
    vote: Vote,
    /// The election timeout, chosen at random for each vote.
    timeout: Duration,
    due: Instant,
    /// Whether the timer fired late and was therefore restarted once during the present silence.
    is_extended: bool,
}

impl<'n> ElectionTimer<'n> {
    async fn start(node: &'n Node) -> Result<Self, Fatal<TypeConfig>> {
        let vote = node.inner.raft.with_raft_state(|state| *state.vote_ref()).await?;
        let started = Instant::now();
        Ok(Self {
            node,
            started,
            vote,
            timeout: draw(node, SILENCE),
            due: started + draw(node, RETRY),
            is_extended: false,
        })
    }

    /// Postpones the election if the member has voted, or heard from its leader.
    async fn refresh(&mut self) -> Result<(), Fatal<TypeConfig>> {
        // The Raft core answers only after it has synced a new vote, so the sync does not count towards the election
        // timeout.
        let state =
            self.node.inner.raft.with_raft_state(|state| (*state.vote_ref(), state.vote_last_modified()));
        let (vote, renewed) = state.await?;
        let heard = renewed.map(|at| Instant::now() - at.elapsed());
        if vote != self.vote {
            self.restart(vote);
        } else if let Some(heard) = heard.filter(|at| vote.committed && *at > self.started) {
            self.is_extended &= heard + self.timeout <= self.due;
            self.due = self.due.max(heard + self.timeout);
        }
        Ok(())
    }

    fn restart(&mut self, vote: Vote) {
        let range = match vote.leader_id {
            _ if vote.committed => SILENCE,
            // Retry soon: initial members campaign as they start, usually before the others are listening.
            candidate if candidate.term <= 1 => RETRY,
            candidate if candidate.node_id == self.node.id() && !self.uses_pre_vote() => LOST,
            _ => SILENCE,
        };
        self.vote = vote;
        self.timeout = draw(self.node, range);
        self.due = Instant::now() + self.timeout;
    }

    fn deadline(&self) -> Instant {
        self.due + self.node.allowance()
    }

    /// Starts an election, unless the election has been postponed. The timer fired `late`.
    async fn expire(&mut self, late: Duration) -> Result<(), Fatal<TypeConfig>> {
        let options = &self.node.inner.options;
        self.node.woke(late);
        self.refresh().await?;
        // If this process was not running, heartbeats may be waiting, or the leader was paused with it.
        self.is_extended = !self.is_extended && late > options.heartbeat;
        if self.is_extended {
            self.due = self.due.max(Instant::now() + options.election / 2);
            return Ok(());
        }
        if self.deadline() > Instant::now() {
            return Ok(());
        }
        self.due = Instant::now() + draw(self.node, RETRY);
        self.node.inner.raft.trigger().elect(self.uses_pre_vote()).await
    }

    fn uses_pre_vote(&self) -> bool {
        self.node.inner.machine.tuning().pre_vote
    }
}

fn draw(node: &Node, elections: Range<f64>) -> Duration {
    node.inner.options.election.mul_f64(rand::random_range(elections))
}
