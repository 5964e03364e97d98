//! An entry of the replicated log. Its operations are decoded separately, so that an undecodable operation does not
//! fail the others.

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
    /// The amount passed to [`crate::State::bump_revision`] after the operations. A member that runs an earlier release
    /// would ignore this field and diverge, so a member may set it only after removing all other members.
    #[prost(int64, tag = "3")]
    pub bump_revision: i64,
}

impl LogEntry {
    /// Creates an entry with a single operation.
    #[must_use]
    pub fn of(op: &Op, time_ms: i64) -> Self {
        Self { time_ms, ops: vec![op.encode_to_vec().into()], bump_revision: 0 }
    }

    /// Decodes each operation separately. Since a member encoded these operations, decoding can fail only if an
    /// operation is nested too deeply.
    pub fn ops(&self) -> impl Iterator<Item = Result<Op, ErrorKind>> + '_ {
        self.ops.iter().map(|op| Op::decode(op.clone()).map_err(|_| ErrorKind::TooManyOps))
    }

    /// Returns the reply to an operation that is refused.
    #[must_use]
    pub fn error_reply(kind: ErrorKind) -> Reply {
        Reply { reply: Some(reply::Reply::Error(kind.name().to_owned())) }
    }
}
