//! The KV service. It serves reads from a view of the state and sends writes through the replicated log.
//!
//! A read of a few keys runs directly on the worker thread that received it. A larger read first moves that worker's
//! other tasks to another thread.

use std::sync::{Arc, atomic::Ordering};

use kv_api::{
    ErrorKind,
    etcdserverpb::{
        CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
        PutResponse, RangeRequest, RangeResponse, ResponseHeader, TxnRequest, TxnResponse, kv_server,
        request_op::Request as OpRequest,
    },
    internal::{op, reply},
};
use kv_core::{MAX_TXN_DEPTH, OpError, View, check_delete, check_put, check_range, check_txn, txn_depth};
use prost::Message;
use tonic::{Request, Response, Status};

use super::refused;
use crate::{Core, callers::Credentials, corruption};

pub(crate) struct Kv {
    pub(crate) core: Arc<Core>,
}

impl Kv {
    fn header(&self, revision: Option<ResponseHeader>) -> Option<ResponseHeader> {
        Some(self.core.header(revision.unwrap_or_default().revision))
    }

    fn check_size(&self, request: &impl Message) -> Result<(), ErrorKind> {
        if request.encoded_len() > self.core.config.max_request_bytes {
            Err(ErrorKind::RequestTooLarge)
        } else {
            Ok(())
        }
    }
}

/// Runs a read. A large read first moves the worker thread's other tasks to another thread. A small read skips this
/// step, which would cost more than the read itself.
fn read<T>(is_small: bool, work: impl FnOnce() -> Result<T, OpError>) -> Result<T, Status> {
    if is_small { work() } else { tokio::task::block_in_place(work) }.map_err(refused)
}

fn is_small_txn(view: &View, request: &TxnRequest) -> bool {
    request.compare.iter().all(|compare| compare.range_end.is_empty())
        && all_ranges(request, |range| view.is_small_range(range))
}

#[tonic::async_trait]
impl kv_server::Kv for Kv {
    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        corruption::check(&self.core)?;
        let credentials = Credentials::by(&request);
        let request = request.into_inner();
        if !request.serializable && self.core.is_learner() {
            return Err(ErrorKind::NotSupportedForLearner.into());
        }
        check_range(&request)?;
        let view = self.core.view(request.serializable).await?;
        self.core.authorize(&view, &credentials, |rights| rights.range(&request)).await?;
        let mut reply = read(view.is_small_range(&request), || view.range(&request))?;
        self.core.node.statistics().ranges.fetch_add(1, Ordering::Relaxed);
        reply.header = Some(self.core.header(view.revision()));
        Ok(Response::new(reply))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        corruption::check(&self.core)?;
        let credentials = Credentials::by(&request);
        let request = request.into_inner();
        check_put(&request)?;
        self.check_size(&request)?;
        match self.core.propose_as(&credentials, op::Op::Put(request)).await? {
            reply::Reply::Put(mut reply) => {
                reply.header = self.header(reply.header);
                Ok(Response::new(reply))
            }
            _ => Err(ErrorKind::Corrupt.into()),
        }
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        corruption::check(&self.core)?;
        let credentials = Credentials::by(&request);
        let request = request.into_inner();
        check_delete(&request)?;
        match self.core.propose_as(&credentials, op::Op::DeleteRange(request)).await? {
            reply::Reply::DeleteRange(mut reply) => {
                reply.header = self.header(reply.header);
                Ok(Response::new(reply))
            }
            _ => Err(ErrorKind::Corrupt.into()),
        }
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        corruption::check(&self.core)?;
        let credentials = Credentials::by(&request);
        let request = request.into_inner();
        if txn_depth(&request) > MAX_TXN_DEPTH {
            let text = format!("etcdserver: txn request is nested too deeply (the limit is {MAX_TXN_DEPTH})");
            return Err(Status::invalid_argument(text));
        }
        check_txn(&request, self.core.config.max_txn_ops)?;
        if View::only_reads(&request) {
            let view = self.core.view(all_ranges(&request, |range| range.serializable)).await?;
            self.core.authorize(&view, &credentials, |rights| rights.txn(&request)).await?;
            let mut reply = read(is_small_txn(&view, &request), || view.read_txn(&request))?;
            self.core.node.count_read_txn(&reply);
            reply.header = self.header(reply.header);
            return Ok(Response::new(reply));
        }
        self.check_size(&request)?;
        match self.core.propose_as(&credentials, op::Op::Txn(request)).await? {
            reply::Reply::Txn(mut reply) => {
                reply.header = self.header(reply.header);
                Ok(Response::new(reply))
            }
            _ => Err(ErrorKind::Corrupt.into()),
        }
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        corruption::check(&self.core)?;
        let credentials = Credentials::by(&request);
        // Compaction affects all clients.
        credentials.unrestricted()?;
        self.core.require_authenticated(&credentials).await?;
        let request = request.into_inner();
        match self.core.propose(op::Op::Compact(request)).await? {
            reply::Reply::Compact(mut reply) => {
                reply.header = self.header(reply.header);
                Ok(Response::new(reply))
            }
            _ => Err(ErrorKind::Corrupt.into()),
        }
    }
}

fn all_ranges(request: &TxnRequest, holds: impl Fn(&RangeRequest) -> bool) -> bool {
    request.success.iter().chain(&request.failure).all(|op| match &op.request {
        Some(OpRequest::RequestRange(range)) => holds(range),
        _ => false,
    })
}
