//! The Maintenance service.

use std::{io, pin::Pin, sync::Arc};

use bytes::Bytes;
use futures_util::Stream;
use kv_api::{
    ETCD_VERSION, ErrorKind,
    etcdserverpb::{
        AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse, DowngradeRequest,
        DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest,
        MoveLeaderResponse, SnapshotRequest, SnapshotResponse, StatusRequest, StatusResponse,
        alarm_request::AlarmAction, maintenance_server,
    },
    internal::{op, reply},
};

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::{refused, storage};
use crate::{Core, callers::Credentials};

pub(crate) struct Maintenance {
    pub(crate) core: Arc<Core>,
}

#[tonic::async_trait]
impl maintenance_server::Maintenance for Maintenance {
    async fn alarm(&self, request: Request<AlarmRequest>) -> Result<Response<AlarmResponse>, Status> {
        let credentials = Credentials::by(&request);
        let request = request.into_inner();
        if request.action() == AlarmAction::Get {
            // `endpoint health` relies on this call failing when writes are stuck, because etcd lists alarms through
            // its log.
            if let Some(problem) = self.core.sync_problem() {
                return Err(Status::deadline_exceeded(problem));
            }
            // Monitoring lists alarms without a token. A member that is stalled by a full disk cannot catch up, so it
            // answers from its local state.
            let view = self.core.view(self.core.node.is_stalled()).await?;
            let mut alarms = self.core.alarms(&view).map_err(storage)?;
            alarms.retain(|raised| request.alarm() == AlarmType::None || raised.alarm == request.alarm);
            return Ok(Response::new(AlarmResponse {
                header: Some(self.core.header(view.revision())),
                alarms,
            }));
        }
        self.core.root(&credentials).await?;
        if request.action() == AlarmAction::Deactivate {
            self.core.node.recheck_disk();
        }
        match self.core.propose(op::Op::Alarm(request)).await? {
            reply::Reply::Alarm(mut reply) => {
                reply.header = self.core.header_now();
                Ok(Response::new(reply))
            }
            _ => Err(ErrorKind::Corrupt.into()),
        }
    }

    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let status = self.core.node.status();
        let view = self.core.node.view();
        let mut errors: Vec<String> = Vec::new();
        let leader = if self.core.node.has_leader() { status.leader } else { None };
        if leader.is_none() {
            errors.push(ErrorKind::NoLeader.text().to_owned());
        }
        for alarm in self.core.alarms(&view).map_err(storage)? {
            let kind = if alarm.alarm() == AlarmType::Nospace { "NOSPACE" } else { "CORRUPT" };
            errors.push(format!("memberID:{} alarm:{kind} ", alarm.member_id));
        }
        errors.extend(self.core.disk_problem().into_iter().chain(self.core.quota_problem(&view)));
        errors.extend(self.core.sync_problem());
        errors.extend(kv_config::tls::certificate_problem(&self.core.config));
        let learner = view.member(status.id).map_err(storage)?.is_some_and(|member| member.is_learner);
        Ok(Response::new(StatusResponse {
            header: Some(self.core.header(view.revision())),
            version: ETCD_VERSION.to_owned(),
            db_size: self.core.node.stored_bytes() as i64,
            db_size_in_use: view.live_bytes(),
            leader: leader.unwrap_or(0),
            raft_index: status.last_index,
            raft_term: status.term,
            raft_applied_index: status.applied_index,
            errors,
            is_learner: learner,
        }))
    }

    async fn defragment(
        &self,
        request: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        self.core.root(&Credentials::by(&request)).await?;
        self.core.defragment().await.map_err(|error| match error.kind() {
            io::ErrorKind::StorageFull => Status::resource_exhausted(
                "could not defragment: the disk is full; free a few megabytes on it",
            ),
            _ => Status::internal(format!("could not defragment: {error}")),
        })?;
        Ok(Response::new(DefragmentResponse { header: None }))
    }

    async fn hash(&self, request: Request<HashRequest>) -> Result<Response<HashResponse>, Status> {
        self.core.root(&Credentials::by(&request)).await?;
        let view = self.core.node.view();
        let _timed = self.core.metrics.hashes.begin();
        let (hash, _) = tokio::task::block_in_place(|| view.hash(0)).map_err(refused)?;
        Ok(Response::new(HashResponse { header: Some(self.core.header(view.revision())), hash }))
    }

    async fn hash_kv(&self, request: Request<HashKvRequest>) -> Result<Response<HashKvResponse>, Status> {
        self.core.root(&Credentials::by(&request)).await?;
        let view = self.core.node.view();
        let requested = request.into_inner().revision;
        let _timed = self.core.metrics.revision_hashes.begin();
        let (hash, hash_revision) = tokio::task::block_in_place(|| view.hash(requested)).map_err(refused)?;
        let header = Some(self.core.header(view.revision()));
        Ok(Response::new(HashKvResponse { header, hash, compact_revision: view.compacted(), hash_revision }))
    }

    type SnapshotStream = Pin<Box<dyn Stream<Item = Result<SnapshotResponse, Status>> + Send>>;

    async fn snapshot(
        &self,
        request: Request<SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        self.core.root(&Credentials::by(&request)).await?;
        super::guard::catch_up_for_backup(&self.core).await?;
        let view = tokio::task::block_in_place(|| self.core.node.view_for_backup()).map_err(storage)?;
        let header = Some(self.core.header(view.revision()));
        let (sender, receiver) = mpsc::channel(4);
        let metrics = self.core.metrics.clone();
        tokio::task::spawn_blocking(move || {
            let _timed = metrics.snapshots.begin();
            let send = |blob: Bytes, remaining_bytes: u64| {
                let version = ETCD_VERSION.to_owned();
                sender
                    .blocking_send(Ok(SnapshotResponse { header, remaining_bytes, blob, version }))
                    .map_err(|_| io::ErrorKind::BrokenPipe.into())
            };
            if let Err(error) = kv_offline::snapshot::write(&view, &[], send) {
                let _ = sender.blocking_send(Err(storage(error)));
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn move_leader(
        &self,
        request: Request<MoveLeaderRequest>,
    ) -> Result<Response<MoveLeaderResponse>, Status> {
        self.core.root(&Credentials::by(&request)).await?;
        self.core.node.move_leader(request.into_inner().target_id).await?;
        Ok(Response::new(MoveLeaderResponse { header: None }))
    }

    async fn downgrade(
        &self,
        request: Request<DowngradeRequest>,
    ) -> Result<Response<DowngradeResponse>, Status> {
        Credentials::by(&request).unrestricted()?;
        Err(Status::unimplemented("there is no older data format to go back to"))
    }
}
