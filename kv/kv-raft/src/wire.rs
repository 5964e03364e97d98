//! The messages between members whose encoding differs from that of openraft's types.
//!
//! Members of different releases form one cluster during an upgrade, so these layouts must not change when openraft's
//! types do.

use std::io;

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest};
use serde::{Deserialize, Serialize};

use crate::{
    TypeConfig,
    types::{LogId, Vote},
};

/// A request for a vote or a pre-vote.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct VoteCall {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// Whether the leader has asked the candidate to take over, which overrides the leader's lease.
    pub(crate) is_transfer: bool,
}

impl VoteCall {
    pub(crate) fn new(request: &VoteRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote,
            last_log_id: request.last_log_id,
            is_transfer: request.leadership_transfer_from.is_some(),
        }
    }

    /// Converts the call for openraft. `leader` is the vote of the leader that hands over, if this is a transfer.
    pub(crate) fn into_request(self, leader: Option<Vote>) -> VoteRequest<TypeConfig> {
        VoteRequest { vote: self.vote, last_log_id: self.last_log_id, leadership_transfer_from: leader }
    }
}

/// A follower's answer to an append. It refers to the request for the entries that it confirms or rejects.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum AppendAnswer {
    Success,
    /// The follower's log matches only up to this entry.
    PartialSuccess(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

impl AppendAnswer {
    /// Creates the answer to a request that ends with the entry `last`.
    pub(crate) fn new(result: AppendResult<TypeConfig>, last: Option<LogId>) -> Self {
        match result {
            Ok(accepted) if accepted >= last => Self::Success,
            Ok(accepted) => Self::PartialSuccess(accepted),
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    pub(crate) fn into_result(
        self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> io::Result<AppendResult<TypeConfig>> {
        Ok(match (self, request.prev_log_id) {
            (Self::Success, _) => Ok(last_entry(request)),
            (Self::PartialSuccess(accepted), _) => Ok(accepted),
            (Self::Conflict, Some(log_id)) => Err(AppendError::Conflict { log_id, hint: None }),
            (Self::Conflict, None) => {
                return Err(io::Error::other(
                    "the follower reported a conflict before the log's first entry",
                ));
            }
            (Self::HigherVote(vote), _) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// Returns the entry up to which a follower's log matches the leader's once it has accepted `request`.
pub(crate) fn last_entry(request: &AppendEntriesRequest<TypeConfig>) -> Option<LogId> {
    request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::{decode, encode};

    fn entry(index: u64) -> Option<LogId> {
        Some(LogId::new(Vote::new(3, 2).leader_id, index))
    }

    #[test]
    fn messages_have_the_layout_of_earlier_releases() {
        let call = VoteCall { vote: Vote::new(4, 1), last_log_id: entry(9), is_transfer: true };
        assert_eq!(encode(&call).expect("encodes")[..], [4, 1, 0, 1, 3, 2, 9, 1]);
        for (bytes, answer) in [
            (&[0][..], AppendAnswer::Success),
            (&[1, 1, 3, 2, 9], AppendAnswer::PartialSuccess(entry(9))),
            (&[2], AppendAnswer::Conflict),
            (&[3, 4, 1, 0], AppendAnswer::HigherVote(Vote::new(4, 1))),
        ] {
            assert_eq!(decode::<AppendAnswer>(bytes).expect("decodes"), answer);
        }
    }

    #[test]
    fn only_a_whole_request_is_answered_with_success() {
        assert_eq!(AppendAnswer::new(Ok(entry(9)), entry(9)), AppendAnswer::Success);
        assert_eq!(AppendAnswer::new(Ok(entry(8)), entry(9)), AppendAnswer::PartialSuccess(entry(8)));
    }
}
