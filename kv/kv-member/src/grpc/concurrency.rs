//! The Lock and Election services. As in etcd, each contender writes the key `NAME/LEASE-IN-HEX`, and the oldest key
//! wins. The lease is checked again after waiting, so that a client is never granted a lock that it has already lost.

use std::{pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::Stream;
use kv_api::{
    ErrorKind,
    etcdserverpb::{
        Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader,
        TxnRequest, TxnResponse,
        compare::{CompareResult, CompareTarget, TargetUnion},
        range_request::{SortOrder, SortTarget},
        request_op::Request as OpRequest,
        response_op::Response as OpResponse,
    },
    internal::{op, reply},
    mvccpb::KeyValue,
    prefix_end,
    v3electionpb::{
        CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
        ProclaimResponse, ResignRequest, ResignResponse, election_server,
    },
    v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse, lock_server},
};
use kv_core::View;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::refused;
use crate::{Core, callers::Credentials};

/// The TTL in seconds of the lease that is granted to a client without a lease.
const OWN_LEASE: i64 = 60;

/// The maximum number of attempts to delete the key of a client that has stopped waiting. If all attempts fail, the key
/// is still deleted when its lease expires.
const WITHDRAWALS: usize = 10;

/// A key in the queue of a lock or an election.
struct QueueEntry {
    key: Bytes,
    lease: i64,
    /// The revision at which the key was created.
    rev: i64,
    /// The revision to report in the header for joining the queue. It equals `written` if this call created the key,
    /// and is otherwise one less, as in etcd.
    enqueued: i64,
    /// The revision at which this call wrote the key. If the key was modified later, the client has retried its call,
    /// and the key now belongs to that retry.
    written: i64,
    /// Whether this call created the key.
    is_new: bool,
    user: String,
}

/// The owner's key, with the response headers from joining the queue and from acquiring ownership.
struct Acquired {
    leader: LeaderKey,
    enqueued: ResponseHeader,
    got: ResponseHeader,
}

#[derive(Clone)]
pub(crate) struct Concurrency {
    pub(crate) core: Arc<Core>,
}

impl Concurrency {
    async fn txn(&self, credentials: &Credentials, request: TxnRequest) -> Result<TxnResponse, Status> {
        match self.core.propose_as(credentials, op::Op::Txn(request)).await {
            Ok(reply::Reply::Txn(reply)) => Ok(reply),
            Ok(_) => Err(ErrorKind::Corrupt.into()),
            Err(status) => Err(client_error(status)),
        }
    }

    async fn lease(&self, credentials: &Credentials, lease: i64) -> Result<i64, Status> {
        if lease != 0 {
            return Ok(lease);
        }
        self.core.require_authenticated(credentials).await?;
        let id = credentials.new_lease_id();
        self.core.propose(op::Op::LeaseGrant(LeaseGrantRequest { id, ttl: OWN_LEASE })).await?;
        Ok(id)
    }

    /// Writes the client's key and waits until no older key remains. The work runs in a separate task. If the client
    /// cancels the call, this future is dropped, and that task then removes the client from the queue.
    async fn acquire(
        &self,
        credentials: Credentials,
        name: Bytes,
        lease: i64,
        value: Bytes,
    ) -> Result<Acquired, Status> {
        let (report, outcome) = oneshot::channel();
        tokio::spawn(self.clone().compete(credentials, name, lease, value, report));
        outcome.await.unwrap_or_else(|_| Err(ErrorKind::Stopped.into()))
    }

    async fn compete(
        self,
        credentials: Credentials,
        name: Bytes,
        lease: i64,
        value: Bytes,
        mut report: oneshot::Sender<Result<Acquired, Status>>,
    ) {
        let queue_entry = match self.queue(&credentials, &name, lease, value).await {
            Ok(queue_entry) => queue_entry,
            Err(rejection) => return drop(report.send(Err(rejection))),
        };
        let won = tokio::select! {
            won = self.wait_turn(&name, &queue_entry) => won,
            () = report.closed() => Err(Status::cancelled("the client gave up")),
        };
        let gives_up = won.is_err();
        if report.send(won).is_err() || gives_up {
            self.withdraw(&name, &queue_entry).await;
        }
    }

    /// Adds the client to the queue by writing its key.
    async fn queue(
        &self,
        credentials: &Credentials,
        name: &Bytes,
        lease: i64,
        value: Bytes,
    ) -> Result<QueueEntry, Status> {
        let user = self.core.caller(credentials).await?.name;
        let lease = self.lease(credentials, lease).await?;
        let key = Bytes::from([name, format!("/{lease:x}").as_bytes()].concat());
        let put = PutRequest { key: key.clone(), value, lease, ..Default::default() };
        let put = RequestOp { request: Some(OpRequest::RequestPut(put)) };
        let get = RangeRequest { key: key.clone(), ..Default::default() };
        let request = TxnRequest {
            compare: vec![created(&key, 0)],
            success: vec![put.clone()],
            failure: vec![RequestOp { request: Some(OpRequest::RequestRange(get)) }, put],
        };
        let reply = self.txn(credentials, request).await?;
        let standing = reply.responses.into_iter().find_map(|op| match op.response {
            Some(OpResponse::ResponseRange(mut range)) => range.kvs.pop(),
            _ => None,
        });
        let written = reply.header.unwrap_or_default().revision;
        let is_new = standing.is_none();
        let rev = standing.map_or(written, |pair| pair.create_revision);
        // etcd reports the revision at which it found the key.
        let enqueued = if is_new { written } else { written - 1 };
        Ok(QueueEntry { key, lease, rev, enqueued, written, is_new, user })
    }

    /// Waits until the client's key is the oldest key under the lock or election `name`.
    async fn wait_turn(&self, name: &Bytes, queue_entry: &QueueEntry) -> Result<Acquired, Status> {
        let QueueEntry { key, lease, rev, enqueued, .. } = queue_entry;
        let is_there = |view: &View| {
            let found = view.range(&RangeRequest { key: key.clone(), ..Default::default() });
            Ok::<_, Status>(
                found.map_err(refused)?.kvs.first().is_some_and(|pair| pair.create_revision == *rev),
            )
        };
        let mut applied = self.core.node.applied();
        loop {
            let view = self.core.node.view();
            if view.revision() >= *rev {
                if !is_there(&view)? {
                    return Err(ErrorKind::LeaseNotFound.into());
                }
                if oldest(&view, name)?.is_some_and(|pair| pair.key == *key) {
                    // Confirm with a linearizable read, because another member may already know that the lease has
                    // ended.
                    let view = self.core.view(false).await?;
                    if !is_there(&view)? {
                        return Err(ErrorKind::LeaseNotFound.into());
                    }
                    let leader = LeaderKey { name: name.clone(), key: key.clone(), rev: *rev, lease: *lease };
                    let enqueued = self.core.header(*enqueued);
                    let got = self.core.header(view.revision());
                    return Ok(Acquired { leader, enqueued, got });
                }
            }
            applied.changed().await.map_err(|_| ErrorKind::Stopped)?;
        }
    }

    async fn withdraw(&self, name: &Bytes, queue_entry: &QueueEntry) {
        for _ in 0..WITHDRAWALS {
            match self.try_to_withdraw(name, queue_entry).await {
                Ok(()) => return,
                Err(error) => tracing::debug!(%error, "could not withdraw a client that gave up waiting"),
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Deletes the client's key from the queue. The key is kept if another call may already have granted the client the
    /// lock or the leadership.
    async fn try_to_withdraw(&self, name: &Bytes, queue_entry: &QueueEntry) -> Result<(), Status> {
        let QueueEntry { key, written, .. } = queue_entry;
        let mut compare = vec![Compare {
            target: CompareTarget::Mod.into(),
            target_union: Some(TargetUnion::ModRevision(*written)),
            ..created(key, 0)
        }];
        if !queue_entry.is_new {
            let view = self.core.view(false).await?;
            let Some(owner) = oldest(&view, name)?.filter(|owner| owner.key != *key) else { return Ok(()) };
            compare.push(created(&owner.key, owner.create_revision));
        }
        let delete = DeleteRangeRequest { key: key.clone(), ..Default::default() };
        let success = vec![RequestOp { request: Some(OpRequest::RequestDeleteRange(delete)) }];
        // Act under the user's name, because the client's token may have expired during a long wait.
        let user = Credentials::user(&queue_entry.user);
        let reply = self.txn(&user, TxnRequest { compare, success, failure: Vec::new() }).await?;
        if !reply.succeeded && !queue_entry.is_new {
            return Err(Status::aborted("the queue has changed"));
        }
        Ok(())
    }

    /// Writes a new value to the leader's key, if the key still has the same creation revision.
    async fn proclaim_value(
        &self,
        credentials: &Credentials,
        key: &Bytes,
        rev: i64,
        lease: i64,
        value: Bytes,
    ) -> Result<(), Status> {
        let put = PutRequest { key: key.clone(), value, lease, ..Default::default() };
        let request = TxnRequest {
            compare: vec![created(key, rev)],
            success: vec![RequestOp { request: Some(OpRequest::RequestPut(put)) }],
            failure: Vec::new(),
        };
        if self.txn(credentials, request).await?.succeeded {
            Ok(())
        } else {
            Err(ErrorKind::ElectionNotLeader.into())
        }
    }
}

/// Changes the code of a "lease not found" error to `Unknown`, to match etcd. In etcd, this service calls the store as
/// an ordinary client, and the original code is lost on the way.
fn client_error(status: Status) -> Status {
    match ErrorKind::of(&status) {
        Some(kind @ ErrorKind::LeaseNotFound) => Status::unknown(kind.text()),
        _ => status,
    }
}

fn created(key: &Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: key.clone(),
        range_end: Bytes::new(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
    }
}

fn oldest(view: &View, name: &Bytes) -> Result<Option<KeyValue>, Status> {
    Ok(view.range(&first(name)).map_err(refused)?.kvs.pop())
}

/// Builds the request for the oldest key under a name.
fn first(name: &Bytes) -> RangeRequest {
    let key = Bytes::from([name, &b"/"[..]].concat());
    RangeRequest {
        range_end: prefix_end(&key),
        key,
        limit: 1,
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Create.into(),
        ..Default::default()
    }
}

#[tonic::async_trait]
impl lock_server::Lock for Concurrency {
    async fn lock(&self, request: Request<LockRequest>) -> Result<Response<LockResponse>, Status> {
        let credentials = Credentials::by(&request);
        let LockRequest { name, lease } = request.into_inner();
        let Acquired { leader, got, .. } = self.acquire(credentials, name, lease, Bytes::new()).await?;
        Ok(Response::new(LockResponse { header: Some(got), key: leader.key }))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Result<Response<UnlockResponse>, Status> {
        let credentials = Credentials::by(&request);
        let key = request.into_inner().key;
        self.core
            .propose_as(&credentials, op::Op::DeleteRange(DeleteRangeRequest { key, ..Default::default() }))
            .await?;
        Ok(Response::new(UnlockResponse { header: self.core.header_now() }))
    }
}

#[tonic::async_trait]
impl election_server::Election for Concurrency {
    async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Response<CampaignResponse>, Status> {
        let credentials = Credentials::by(&request);
        let CampaignRequest { name, lease, value } = request.into_inner();
        let Acquired { leader, enqueued, .. } = self.acquire(credentials, name, lease, value).await?;
        Ok(Response::new(CampaignResponse { header: Some(enqueued), leader: Some(leader) }))
    }

    async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Response<ProclaimResponse>, Status> {
        let credentials = Credentials::by(&request);
        let ProclaimRequest { leader, value } = request.into_inner();
        let leader = leader.ok_or_else(|| Status::unknown("\"leader\" field must be provided"))?;
        self.proclaim_value(&credentials, &leader.key, leader.rev, leader.lease, value).await?;
        Ok(Response::new(ProclaimResponse { header: self.core.header_now() }))
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> Result<Response<LeaderResponse>, Status> {
        let credentials = Credentials::by(&request);
        let name = request.into_inner().name;
        let view = self.core.view(false).await?;
        self.core.authorize(&view, &credentials, |rights| rights.range(&first(&name))).await?;
        let pair = oldest(&view, &name)?.ok_or(ErrorKind::ElectionNoLeader)?;
        Ok(Response::new(LeaderResponse { header: Some(self.core.header(view.revision())), kv: Some(pair) }))
    }

    type ObserveStream = Pin<Box<dyn Stream<Item = Result<LeaderResponse, Status>> + Send>>;

    async fn observe(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let credentials = Credentials::by(&request);
        let name = request.into_inner().name;
        self.core
            .authorize(&self.core.node.view(), &credentials, |rights| rights.range(&first(&name)))
            .await?;
        let (sender, receiver) = mpsc::channel(16);
        let this = self.clone();
        tokio::spawn(async move {
            let mut applied = this.core.node.applied();
            let mut reported = 0;
            while !sender.is_closed() {
                let view = this.core.node.view();
                if let Ok(Some(pair)) = oldest(&view, &name)
                    && pair.mod_revision != reported
                {
                    reported = pair.mod_revision;
                    let response =
                        LeaderResponse { header: Some(this.core.header(view.revision())), kv: Some(pair) };
                    if sender.send(Ok(response)).await.is_err() {
                        return;
                    }
                }
                let _ = tokio::time::timeout(Duration::from_secs(1), applied.changed()).await;
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> Result<Response<ResignResponse>, Status> {
        let credentials = Credentials::by(&request);
        let leader = request
            .into_inner()
            .leader
            .ok_or_else(|| Status::unknown("\"leader\" field must be provided"))?;
        let delete = DeleteRangeRequest { key: leader.key.clone(), ..Default::default() };
        let request = TxnRequest {
            compare: vec![created(&leader.key, leader.rev)],
            success: vec![RequestOp { request: Some(OpRequest::RequestDeleteRange(delete)) }],
            failure: Vec::new(),
        };
        self.txn(&credentials, request).await?;
        Ok(Response::new(ResignResponse { header: self.core.header_now() }))
    }
}
