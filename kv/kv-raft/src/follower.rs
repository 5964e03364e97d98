//! Answers the leader's appends.
//!
//! openraft responds to an append, even a heartbeat, only after all earlier entries are synced. A slow disk would then
//! delay reads and lease renewals too. This module avoids that delay: if a heartbeat refers only to entries that this
//! member has already confirmed, the heartbeat is answered at once.

use std::{
    io,
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::sync::oneshot;

use crate::{
    Node, TypeConfig,
    entry::{decode_with_trailer, encode_with_trailer},
    types::{LogId, Vote},
};

/// A leader's vote, and the last entry that this member reported to that leader as synced. The report stays valid,
/// because a leader never retracts an entry.
#[derive(Default)]
pub(crate) struct Acknowledged {
    latest: Mutex<Option<(Vote, Option<LogId>)>>,
}

impl Acknowledged {
    fn covers(&self, vote: Vote, last: Option<LogId>) -> bool {
        let known = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        known.is_some_and(|(leader, synced)| leader == vote && last <= synced)
    }

    fn add(&self, vote: Vote, last: Option<LogId>) {
        if !self.covers(vote, last) {
            *self.latest.lock().unwrap_or_else(PoisonError::into_inner) = Some((vote, last));
        }
    }
}

impl Node {
    pub(crate) async fn append(&self, payload: &[u8]) -> io::Result<Bytes> {
        let (request, trailer): (AppendEntriesRequest<TypeConfig>, _) = decode_with_trailer(payload)?;
        if !request.entries.is_empty() && !self.can_append(payload.len()) {
            return Err(io::Error::other("the member's disk is full"));
        }
        let vote = request.vote;
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        let answer = tokio::select! {
            // The core must get the request in either case: it renews the leader's lease, and commits entries.
            biased;
            answer = self.inner.raft.append_entries(request) => answer.map_err(io::Error::other)?,
            true = self.still_follows(vote), if self.inner.acknowledged.covers(vote, last) => {
                AppendEntriesResponse::Success
            }
        };
        if matches!(answer, AppendEntriesResponse::Success) {
            self.inner.acknowledged.add(vote, last);
        }
        if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
            self.heard_leader(vote.leader_id.term);
            self.inner.space.leader_reported(trailer);
        }
        let mut trailer = self.inner.space.trailer();
        trailer.extend(self.inner.one_way.trailer());
        encode_with_trailer(&answer, &trailer)
    }

    /// Waits until openraft has handled all earlier messages, and returns whether this member's vote is still `vote`.
    async fn still_follows(&self, vote: Vote) -> bool {
        let (sender, follows) = oneshot::channel();
        let request = self.inner.raft.external_request(move |state| {
            // The append may have been answered first.
            let _ = sender.send(*state.vote_ref() == vote);
        });
        request.await.is_ok() && follows.await.unwrap_or(false)
    }
}
