//! Transactions. All conditions, including nested ones, are evaluated on the state before the transaction. The chosen
//! operations then run in order in one revision, and each sees the effects of earlier operations.

use std::collections::VecDeque;

use bytes::Bytes;
use kv_api::{
    ErrorKind, KeyRange,
    etcdserverpb::{
        Compare, RangeRequest, RangeResponse, RequestOp, ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
        compare::{CompareResult, CompareTarget, TargetUnion},
        request_op::Request,
        response_op::Response,
    },
};

use crate::{
    OpError, State, View,
    layout::{Generation, Space},
};

/// The read budget of a transaction in bytes. Once it is used up, the transaction may start no further range or
/// comparison. The limit is needed because every member runs the transaction, and a small request can name the whole
/// store thousands of times.
const MAX_READ_BYTES: usize = 256 << 20;
/// The cost charged to a transaction's read budget for each key that it examines.
const VISIT_BYTES: usize = 16;
const PAIR_BYTES: usize = 96;

/// Tracks how much a transaction has read so far.
#[derive(Default)]
struct Budget {
    used_bytes: usize,
}

impl Budget {
    fn check(&self) -> Result<(), OpError> {
        if self.used_bytes > MAX_READ_BYTES { Err(ErrorKind::RequestTooLarge.into()) } else { Ok(()) }
    }

    fn range(&mut self, view: &View, request: &RangeRequest) -> Result<RangeResponse, OpError> {
        self.check()?;
        let reply = view.range(request)?;
        self.used_bytes += reply.count as usize * VISIT_BYTES;
        self.used_bytes +=
            reply.kvs.iter().map(|pair| PAIR_BYTES + pair.key.len() + pair.value.len()).sum::<usize>();
        Ok(reply)
    }
}

impl State {
    pub(crate) fn txn(&mut self, request: &TxnRequest) -> Result<TxnResponse, OpError> {
        let mut path = VecDeque::new();
        let mut budget = Budget::default();
        choose(&self.view, request, &mut path, &mut budget)?;
        if writes(request, &mut path.clone()) {
            self.refuse_when_full()?;
        }
        self.all_or_nothing(|state| state.run(request, &mut path, &mut budget))
    }

    fn run(
        &mut self,
        request: &TxnRequest,
        path: &mut VecDeque<bool>,
        budget: &mut Budget,
    ) -> Result<TxnResponse, OpError> {
        let succeeded = path.pop_front().expect("one choice per transaction");
        let mut responses = Vec::new();
        for op in branch(request, succeeded) {
            let response = match &op.request {
                Some(Request::RequestRange(range)) => {
                    let mut view = self.view.clone();
                    view.revision = self.revision_within();
                    let mut reply = budget.range(&view, range)?;
                    reply.header = self.header();
                    Response::ResponseRange(reply)
                }
                Some(Request::RequestPut(put)) => Response::ResponsePut(self.put(put)?),
                Some(Request::RequestDeleteRange(delete)) => {
                    Response::ResponseDeleteRange(self.delete_range(delete)?)
                }
                Some(Request::RequestTxn(nested)) => nested_response(self.run(nested, path, budget)?),
                None => return Err(ErrorKind::KeyNotFound.into()),
            };
            responses.push(ResponseOp { response: Some(response) });
        }
        Ok(TxnResponse { header: self.header(), succeeded, responses })
    }
}

impl View {
    /// Returns whether neither branch of a transaction writes, so that it can be served from a view.
    #[must_use]
    pub fn only_reads(request: &TxnRequest) -> bool {
        let reads = |op: &RequestOp| match &op.request {
            Some(Request::RequestRange(_)) => true,
            Some(Request::RequestTxn(nested)) => Self::only_reads(nested),
            _ => false,
        };
        request.success.iter().all(reads) && request.failure.iter().all(reads)
    }

    /// Answers a transaction that only reads.
    ///
    /// # Errors
    /// Fails like a range request. A transaction that writes is rejected as "not capable".
    pub fn read_txn(&self, request: &TxnRequest) -> Result<TxnResponse, OpError> {
        let mut path = VecDeque::new();
        let mut budget = Budget::default();
        choose(self, request, &mut path, &mut budget)?;
        self.read(request, &mut path, &mut budget)
    }

    /// Returns whether the branches that would run on this state have a put.
    pub(crate) fn would_put(&self, request: &TxnRequest) -> Result<bool, OpError> {
        let mut path = VecDeque::new();
        choose(self, request, &mut path, &mut Budget::default())?;
        Ok(writes(request, &mut path))
    }

    fn read(
        &self,
        request: &TxnRequest,
        path: &mut VecDeque<bool>,
        budget: &mut Budget,
    ) -> Result<TxnResponse, OpError> {
        let succeeded = path.pop_front().expect("one choice per transaction");
        let header = Some(ResponseHeader { revision: self.revision, ..Default::default() });
        let mut responses = Vec::new();
        for op in branch(request, succeeded) {
            let response = match &op.request {
                Some(Request::RequestRange(range)) => {
                    let mut reply = budget.range(self, range)?;
                    reply.header = header;
                    Response::ResponseRange(reply)
                }
                Some(Request::RequestTxn(nested)) => nested_response(self.read(nested, path, budget)?),
                _ => return Err(ErrorKind::NotCapable.into()),
            };
            responses.push(ResponseOp { response: Some(response) });
        }
        Ok(TxnResponse { header, succeeded, responses })
    }
}

/// Wraps the reply of a nested transaction, with an empty header as in etcd.
fn nested_response(reply: TxnResponse) -> Response {
    Response::ResponseTxn(TxnResponse { header: Some(ResponseHeader::default()), ..reply })
}

fn branch(request: &TxnRequest, succeeded: bool) -> &[RequestOp] {
    if succeeded { &request.success } else { &request.failure }
}

/// Evaluates the conditions of a transaction, and appends to `path` whether they hold. Then does the same, in execution
/// order, for each nested transaction in the chosen branch.
fn choose(
    view: &View,
    request: &TxnRequest,
    path: &mut VecDeque<bool>,
    budget: &mut Budget,
) -> Result<(), OpError> {
    let mut succeeded = true;
    for compare in &request.compare {
        succeeded = succeeded && holds(view, compare, budget)?;
    }
    path.push_back(succeeded);
    for op in branch(request, succeeded) {
        if let Some(Request::RequestTxn(nested)) = &op.request {
            choose(view, nested, path, budget)?;
        }
    }
    Ok(())
}

fn writes(request: &TxnRequest, path: &mut VecDeque<bool>) -> bool {
    let Some(succeeded) = path.pop_front() else { return false };
    let mut any = false;
    for op in branch(request, succeeded) {
        any |= match &op.request {
            Some(Request::RequestPut(_)) => true,
            Some(Request::RequestTxn(nested)) => writes(nested, path),
            _ => false,
        };
    }
    any
}

fn holds(view: &View, compare: &Compare, budget: &mut Budget) -> Result<bool, OpError> {
    budget.check()?;
    let keys = KeyRange::new(&compare.key, &compare.range_end);
    let mut found = Vec::new();
    view.each_generation(Space::V3, &keys, i64::MAX, &mut |_, generation| {
        found.push(generation);
        Ok(())
    })?;
    budget.used_bytes += found.len() * VISIT_BYTES;
    if found.is_empty() {
        return Ok(compare.target() != CompareTarget::Value && matches(compare, &ABSENT, &Bytes::new()));
    }
    for generation in found {
        let value = match compare.target() {
            CompareTarget::Value => view.record(generation.at)?.value,
            _ => Bytes::new(),
        };
        budget.used_bytes += value.len();
        if !matches(compare, &generation, &value) {
            return Ok(false);
        }
    }
    Ok(true)
}

const ABSENT: Generation =
    Generation { at: crate::layout::At { main: 0, sub: 0 }, created: 0, version: 0, lease: 0 };

fn matches(compare: &Compare, generation: &Generation, value: &Bytes) -> bool {
    use CompareTarget as Target;
    let number = match &compare.target_union {
        Some(
            TargetUnion::Version(n)
            | TargetUnion::CreateRevision(n)
            | TargetUnion::ModRevision(n)
            | TargetUnion::Lease(n),
        ) => *n,
        _ => 0,
    };
    let order = match compare.target() {
        Target::Version => generation.version.cmp(&number),
        Target::Create => generation.created.cmp(&number),
        Target::Mod => generation.at.main.cmp(&number),
        Target::Lease => generation.lease.cmp(&number),
        Target::Value => match &compare.target_union {
            Some(TargetUnion::Value(wanted)) => value.cmp(wanted),
            _ => value.cmp(&Bytes::new()),
        },
    };
    match compare.result() {
        CompareResult::Equal => order.is_eq(),
        CompareResult::NotEqual => order.is_ne(),
        CompareResult::Greater => order.is_gt(),
        CompareResult::Less => order.is_lt(),
    }
}
