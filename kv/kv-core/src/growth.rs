//! Identifies the operations that add data. Only those are rejected when space is short, so that users can still free
//! space.

use kv_api::{
    etcdserverpb::{TxnRequest, request_op::Request},
    internal::{Op, op::Op as Kind, v2_request::Action},
};
use prost::Message as _;

use crate::{Caller, View};

/// The size above which any transaction that contains a put counts as adding data, whichever branch runs. Such a
/// transaction fills the log by its size alone.
const SMALL_TXN: usize = 64 << 10;

impl View {
    /// Returns whether an operation would add data to this state. For a transaction, considers the branch that would
    /// run.
    #[must_use]
    pub fn would_grow(&self, op: &Op) -> bool {
        let (caller, op) = match &op.op {
            Some(Kind::Asked(asked)) => (
                Caller { name: asked.user.clone(), revision: asked.auth_revision },
                asked.op.as_ref().and_then(|op| op.op.as_ref()),
            ),
            op => (Caller::default(), op.as_ref()),
        };
        match op {
            Some(Kind::Put(_) | Kind::LeaseGrant(_)) => true,
            Some(Kind::V2(request)) => {
                matches!(request.action(), Action::Set | Action::CreateInOrder) && !request.refresh
            }
            // The answer must not reveal the result of a comparison to a caller who may not make it.
            Some(op @ Kind::Txn(txn)) if has_put(txn) => {
                txn.encoded_len() > SMALL_TXN
                    || self.permit(&caller, op).is_err()
                    || self.would_put(txn).unwrap_or(true)
            }
            _ => false,
        }
    }
}

fn has_put(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match &op.request {
        Some(Request::RequestPut(_)) => true,
        Some(Request::RequestTxn(nested)) => has_put(nested),
        _ => false,
    })
}
