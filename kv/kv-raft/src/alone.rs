//! Recovers from a permanently lost quorum by appending two entries to a member's log. The entries make that member the
//! cluster's only member and voter. The member then starts like a restarted leader.

use std::{collections::BTreeMap, io};

use kv_api::{
    etcdserverpb::Member,
    internal::{Op, op},
};
use kv_core::LogEntry;
use openraft::{EntryPayload, storage::RaftLogStorage as _};
use prost::Message as _;

use crate::{
    LogStore, Machine, Peer, Proposal,
    types::{Entry, LogId, Vote},
};

impl LogStore {
    /// Makes `member` the cluster's only member from its next start. Its whole log is kept, including entries not known
    /// to be committed, because some may have been acknowledged.
    ///
    /// # Errors
    /// Fails if the log cannot be written.
    pub async fn keep_only(&mut self, machine: &Machine, member: Member, time_ms: i64) -> io::Result<()> {
        self.keep_only_and_bump(machine, member, time_ms, 0).await
    }

    /// Runs [`LogStore::keep_only`]. Unless `bump` is 0, also raises the revision by `bump` and compacts all history.
    ///
    /// # Errors
    /// Fails if the log cannot be written.
    pub async fn keep_only_and_bump(
        &mut self,
        machine: &Machine,
        member: Member,
        time_ms: i64,
        bump: i64,
    ) -> io::Result<()> {
        let applied = machine.live().applied;
        if let Some(applied) = applied
            && self.get_log_state().await?.last_log_id < Some(applied)
        {
            // The stored state is ahead of the synced log, so move the log forward to the last applied entry.
            self.purge(applied).await?;
        }
        let last: Option<LogId> = self.get_log_state().await?.last_log_id;
        let voted = self.voted().map_or(0, |vote: Vote| vote.leader_id.term);
        let term = 1 + last.map_or(0, |last| last.leader_id.term).max(voted);
        let vote = Vote::new_committed(term, member.id);
        let next = last.map_or(0, |last| last.index + 1);
        let peer = Peer { name: member.name.clone(), urls: member.peer_ur_ls.clone() };
        let voters = openraft::Membership::new(vec![[member.id].into()], BTreeMap::from([(member.id, peer)]))
            .map_err(io::Error::other)?;
        let mut batch = LogEntry::of(&Op { op: Some(op::Op::MemberOnly(member)) }, time_ms);
        batch.bump_revision = bump;
        let entry = |index, payload| Entry { log_id: LogId { leader_id: vote.leader_id, index }, payload };
        let entries = [
            entry(next, EntryPayload::Normal(Proposal(batch.encode_to_vec().into()))),
            entry(next + 1, EntryPayload::Membership(voters)),
        ];
        self.add_elected(vote, entries).await
    }
}
