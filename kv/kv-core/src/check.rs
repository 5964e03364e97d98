//! Rejects malformed requests by etcd's rules before they are proposed. Reads no state.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_api::{
    ErrorKind, KeyRange,
    etcdserverpb::{
        DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
        range_request::{SortOrder, SortTarget},
        request_op::Request,
    },
    internal::{Op, op::Op as Kind, v2_request::Action},
};
use prost::Message as _;

use crate::v2;

/// etcd's default limit of comparisons, and of operations per branch.
pub const MAX_TXN_OPS: usize = 128;
/// The maximum nesting depth of transactions, including the outermost. Protobuf decoders stop at 100 levels: each
/// transaction takes two, and the envelopes of log entries and replies take up to four more.
pub const MAX_TXN_DEPTH: usize = 48;
/// The maximum size of an operation, regardless of flags. It is half the maximum size of a message between members.
pub const MAX_OP_BYTES: usize = 128 << 20;

/// Checks the limits that every operation must meet before it enters the log. The limits are not checked again when an
/// operation is applied, because the log may hold operations that an earlier release accepted.
///
/// # Errors
/// Fails if the operation is nested too deeply or is too large.
pub fn check_op(op: &Op) -> Result<(), ErrorKind> {
    let inner = match &op.op {
        Some(Kind::Asked(asked)) => asked.op.as_ref().and_then(|op| op.op.as_ref()),
        op => op.as_ref(),
    };
    match inner {
        Some(Kind::Asked(_)) => Err(ErrorKind::InvalidAuthMgmt),
        Some(Kind::Txn(txn)) if txn_depth(txn) > MAX_TXN_DEPTH => Err(ErrorKind::TooManyOps),
        Some(Kind::V2(request))
            if matches!(request.action(), Action::Set | Action::CreateInOrder)
                && v2::check_depth(request).is_err() =>
        {
            Err(ErrorKind::RequestTooLarge)
        }
        _ if op.encoded_len() > MAX_OP_BYTES => Err(ErrorKind::RequestTooLarge),
        _ => Ok(()),
    }
}

/// Returns a transaction's nesting depth, which is 1 without nesting.
#[must_use]
pub fn txn_depth(txn: &TxnRequest) -> usize {
    let nested = txn.success.iter().chain(&txn.failure).filter_map(|op| match &op.request {
        Some(Request::RequestTxn(nested)) => Some(txn_depth(nested)),
        _ => None,
    });
    1 + nested.max().unwrap_or(0)
}

/// Validates a range request.
///
/// # Errors
/// Returns etcd's error for a malformed range request.
pub fn check_range(request: &RangeRequest) -> Result<(), ErrorKind> {
    if request.key.is_empty() {
        return Err(ErrorKind::EmptyKey);
    }
    let known =
        SortOrder::try_from(request.sort_order).is_ok() && SortTarget::try_from(request.sort_target).is_ok();
    if known { Ok(()) } else { Err(ErrorKind::InvalidSortOption) }
}

/// Validates a put request.
///
/// # Errors
/// Returns etcd's error for a malformed put request.
pub fn check_put(request: &PutRequest) -> Result<(), ErrorKind> {
    if request.key.is_empty() {
        Err(ErrorKind::EmptyKey)
    } else if request.ignore_value && !request.value.is_empty() {
        Err(ErrorKind::ValueProvided)
    } else if request.ignore_lease && request.lease != 0 {
        Err(ErrorKind::LeaseProvided)
    } else {
        Ok(())
    }
}

/// Validates a delete request.
///
/// # Errors
/// Returns etcd's error for a malformed delete request.
pub fn check_delete(request: &DeleteRangeRequest) -> Result<(), ErrorKind> {
    if request.key.is_empty() { Err(ErrorKind::EmptyKey) } else { Ok(()) }
}

/// Checks a transaction with everything nested in it, up to `max_ops` operations per branch.
///
/// # Errors
/// Returns etcd's error for a malformed transaction.
pub fn check_txn(txn: &TxnRequest, max_ops: usize) -> Result<(), ErrorKind> {
    if txn_depth(txn) > MAX_TXN_DEPTH {
        return Err(ErrorKind::TooManyOps);
    }
    check_shape(txn, max_ops)?;
    writes(&txn.success)?;
    writes(&txn.failure)?;
    Ok(())
}

/// Checks the number of operations in a transaction, and validates each operation. A nested transaction shares the
/// `max_ops` limit with its parent, so nesting cannot get around the limit.
fn check_shape(txn: &TxnRequest, max_ops: usize) -> Result<(), ErrorKind> {
    let largest = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    let left = max_ops.checked_sub(largest).ok_or(ErrorKind::TooManyOps)?;
    if txn.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(ErrorKind::EmptyKey);
    }
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestRange(range)) => check_range(range)?,
            Some(Request::RequestPut(put)) => check_put(put)?,
            Some(Request::RequestDeleteRange(delete)) => check_delete(delete)?,
            Some(Request::RequestTxn(nested)) => check_shape(nested, left)?,
            None => return Err(ErrorKind::KeyNotFound),
        }
    }
    Ok(())
}

#[derive(Default)]
struct Writes {
    puts: BTreeSet<Bytes>,
    deletes: Vec<KeyRange>,
}

impl Writes {
    fn deletes(&self, key: &[u8]) -> bool {
        self.deletes.iter().any(|range| range.contains(key))
    }

    fn put(&mut self, key: &Bytes) -> Result<(), ErrorKind> {
        if self.deletes(key) || !self.puts.insert(key.clone()) {
            Err(ErrorKind::DuplicateKey)
        } else {
            Ok(())
        }
    }
}

/// Returns the keys that a branch may write. Fails if a key could be put twice, or both put and deleted.
fn writes(ops: &[RequestOp]) -> Result<Writes, ErrorKind> {
    let mut all = Writes::default();
    for op in ops {
        if let Some(Request::RequestDeleteRange(delete)) = &op.request {
            all.deletes.push(KeyRange::new(&delete.key, &delete.range_end));
        }
    }
    for op in ops {
        let Some(Request::RequestTxn(nested)) = &op.request else { continue };
        let then = writes(&nested.success)?;
        let otherwise = writes(&nested.failure)?;
        if all.puts.iter().any(|key| then.deletes(key) || otherwise.deletes(key)) {
            return Err(ErrorKind::DuplicateKey);
        }
        for key in &then.puts {
            all.put(key)?;
        }
        for key in otherwise.puts.difference(&then.puts) {
            all.put(key)?;
        }
        all.deletes.extend(then.deletes);
        all.deletes.extend(otherwise.deletes);
    }
    for op in ops {
        if let Some(Request::RequestPut(put)) = &op.request {
            all.put(&put.key)?;
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str) -> RequestOp {
        RequestOp { request: Some(Request::RequestPut(PutRequest { key: key.into(), ..Default::default() })) }
    }

    fn delete(key: &'static str, end: &'static str) -> RequestOp {
        let delete = DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: false };
        RequestOp { request: Some(Request::RequestDeleteRange(delete)) }
    }

    fn nested(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> RequestOp {
        RequestOp { request: Some(Request::RequestTxn(TxnRequest { compare: vec![], success, failure })) }
    }

    fn check(success: Vec<RequestOp>) -> Result<(), ErrorKind> {
        check_txn(&TxnRequest { compare: vec![], success, failure: vec![] }, MAX_TXN_OPS)
    }

    #[test]
    fn one_outcome_writes_a_key_once() {
        assert_eq!(check(vec![put("a"), put("b")]), Ok(()));
        assert_eq!(check(vec![put("a"), put("a")]), Err(ErrorKind::DuplicateKey));
        assert_eq!(check(vec![put("b"), delete("a", "c")]), Err(ErrorKind::DuplicateKey));
        assert_eq!(check(vec![put("c"), delete("a", "c")]), Ok(()));
        assert_eq!(check(vec![nested(vec![put("a")], vec![put("a")])]), Ok(()));
        assert_eq!(check(vec![nested(vec![put("a")], vec![]), put("a")]), Err(ErrorKind::DuplicateKey));
        assert_eq!(
            check(vec![nested(vec![delete("a", "")], vec![]), put("a")]),
            Err(ErrorKind::DuplicateKey)
        );
    }

    #[test]
    fn two_nested_transactions_do_not_put_and_delete_one_key_in_either_order() {
        let putting = nested(vec![put("b")], vec![]);
        for deleting in [nested(vec![delete("a", "c")], vec![]), nested(vec![], vec![delete("b", "")])] {
            assert_eq!(check(vec![putting.clone(), deleting.clone()]), Err(ErrorKind::DuplicateKey));
            assert_eq!(check(vec![deleting, putting.clone()]), Err(ErrorKind::DuplicateKey));
        }
        assert_eq!(check(vec![putting, nested(vec![put("c")], vec![delete("c", "")])]), Ok(()));
    }

    #[test]
    fn shapes_are_checked_at_every_depth() {
        assert_eq!(check(vec![nested(vec![put("")], vec![])]), Err(ErrorKind::EmptyKey));
        let many = (0..129).map(|_| delete("a", "")).collect();
        assert_eq!(check(vec![nested(many, vec![])]), Err(ErrorKind::TooManyOps));
    }

    #[test]
    fn nested_transactions_have_what_their_parent_left() {
        let reads = |count| (0..count).map(|_| delete("a", "")).collect::<Vec<_>>();
        let mut parent = reads(100);
        parent.push(nested(reads(27), vec![]));
        assert_eq!(check(parent.clone()), Ok(()));
        parent.push(nested(reads(28), vec![]));
        assert_eq!(check(parent), Err(ErrorKind::TooManyOps));
    }
}
