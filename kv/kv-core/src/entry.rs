//! An entry of the replicated log, read one operation at a time, so that one that cannot be decoded fails alone.

use bytes::Bytes;
use kv_api::{
    ErrorKind,
    internal::{Op, Reply, reply},
};
use prost::Message;

/// The encoding of [`kv_api::internal::Batch`], with its operations left encoded.
#[derive(Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct LogEntry {
    /// The proposer's clock, in milliseconds since 1970.
    #[prost(int64, tag = "1")]
    pub time_ms: i64,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    ops: Vec<Bytes>,
    /// For [`crate::State::bump_revision`], after the operations. Earlier releases skip this field, so only a member
    /// that has removed all others may write it.
    #[prost(int64, tag = "3")]
    pub bump_revision: i64,
}

impl LogEntry {
    /// An entry of one operation.
    #[must_use]
    pub fn of(op: &Op, time_ms: i64) -> Self {
        Self { time_ms, ops: vec![op.encode_to_vec().into()], bump_revision: 0 }
    }

    /// Each operation, or why it is refused. Of what a member encodes, only one that is nested too deeply does not
    /// decode.
    pub fn ops(&self) -> impl Iterator<Item = Result<Op, ErrorKind>> + '_ {
        self.ops.iter().map(|op| Op::decode(op.clone()).map_err(|_| ErrorKind::TooManyOps))
    }

    /// The reply to an operation that is refused.
    #[must_use]
    pub fn error_reply(kind: ErrorKind) -> Reply {
        Reply { reply: Some(reply::Reply::Error(kind.name().to_owned())) }
    }
}
