//! The Lease service.

use std::{pin::Pin, sync::Arc};

use futures_util::{Stream, StreamExt as _};
use kv_api::{
    ErrorKind,
    etcdserverpb::{
        LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
        LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
        LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, lease_server,
    },
    internal::{op, reply},
};
use kv_core::Rights;
use tonic::{Request, Response, Status, Streaming};

use super::storage;
use crate::{Core, callers::Credentials};

pub(crate) struct Leases {
    pub(crate) core: Arc<Core>,
}

#[tonic::async_trait]
impl lease_server::Lease for Leases {
    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        let credentials = Credentials::by(&request);
        self.core.require_authenticated(&credentials).await?;
        let mut request = request.into_inner();
        credentials.check_lease(request.id)?;
        if request.id == 0 {
            request.id = credentials.new_lease_id();
        }
        // As etcd: no lease shorter than one and a half elections.
        let min_ttl = (self.core.config.election.as_millis() * 3 / 2).div_ceil(1000) as i64;
        request.ttl = request.ttl.max(min_ttl);
        match self.core.propose(op::Op::LeaseGrant(request)).await? {
            reply::Reply::LeaseGrant(mut reply) => {
                self.core.lessor.granted(reply.id, reply.ttl);
                reply.header = self.core.header_now();
                Ok(Response::new(reply))
            }
            _ => Err(ErrorKind::Corrupt.into()),
        }
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        self.core.propose_as(&Credentials::by(&request), op::Op::LeaseRevoke(request.into_inner())).await?;
        Ok(Response::new(LeaseRevokeResponse { header: self.core.header_now() }))
    }

    type LeaseKeepAliveStream = Pin<Box<dyn Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let core = self.core.clone();
        let credentials = Credentials::by(&request);
        let replies = request.into_inner().then(move |request| {
            let core = core.clone();
            let credentials = credentials.clone();
            async move {
                let id = request?.id;
                credentials.check_lease(id)?;
                core.authorize_if_strict(&core.node.view(), &credentials, |rights| rights.lease(id)).await?;
                // The header is taken before the renewal. A later header could carry a revision at which the lease had
                // already ended.
                let header = core.header_now();
                let ttl = core.lessor.keep_alive(id).await?;
                Ok(LeaseKeepAliveResponse { header, id, ttl })
            }
        });
        Ok(Response::new(Box::pin(replies)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let credentials = Credentials::by(&request);
        let LeaseTimeToLiveRequest { id, keys } = request.into_inner();
        credentials.check_lease(id)?;
        let view = self.core.view(false).await?;
        let header = Some(self.core.header(view.revision()));
        let Some(lease) = view.lease(id).map_err(storage)? else {
            return Ok(Response::new(LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() }));
        };
        // Any client may query a lease's time to live, as with etcd.
        if keys {
            self.core.authorize(&view, &credentials, |rights| rights.lease_keys(id)).await?;
        }
        let ttl = self.core.lessor.time_to_live(id).await?;
        let keys = if keys { view.lease_keys(id).map_err(storage)? } else { Vec::new() };
        Ok(Response::new(LeaseTimeToLiveResponse { header, id, ttl, granted_ttl: lease.ttl, keys }))
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        let view = self.core.view(false).await?;
        let leases = view.leases().map_err(storage)?;
        let see = |rights: &Rights<'_>| leases.iter().try_for_each(|lease| rights.lease_keys(lease.id));
        self.core.authorize_if_strict(&view, &Credentials::by(&request), see).await?;
        let leases = self.core.lessor.by_end(&leases);
        let leases = leases.into_iter().map(|id| LeaseStatus { id }).collect();
        Ok(Response::new(LeaseLeasesResponse { header: Some(self.core.header(view.revision())), leases }))
    }
}
