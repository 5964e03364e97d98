//! Assembles etcd's gRPC services, each of which has its own module.

mod auth;
pub mod cluster;
mod concurrency;
pub(crate) mod guard;
mod health;
mod kv;
mod lease;
mod maintenance;
mod methods;
mod watch;

use std::sync::Arc;

use http_body_util::BodyExt as _;
use kv_api::{
    etcdserverpb::{
        auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer,
        lease_server::LeaseServer, maintenance_server::MaintenanceServer, watch_server::WatchServer,
    },
    health::health_server::HealthServer,
    v3electionpb::election_server::ElectionServer,
    v3lockpb::lock_server::LockServer,
};
use kv_config::Restrictions;
use kv_core::OpError;
use kv_listener::Body;
use kv_raft::BoxFuture;
use tonic::{Status, service::Routes};
use tower_service::Service as _;

use crate::{Core, audit::ClusterUser};

pub use methods::ROUTES;

/// The number of bytes by which a gRPC message may exceed the configured request size limit.
pub(crate) const OVERHEAD: usize = 512 << 10;

/// All services that a client may call, with metrics for each call.
#[derive(Clone)]
pub struct Services {
    core: Arc<Core>,
    routes: Routes,
    /// The KV service, which is called directly because the router costs several allocations per request.
    kv: KvServer<kv::Kv>,
}

impl Services {
    pub fn new(core: &Arc<Core>) -> Self {
        let kv = KvServer::new(kv::Kv { core: core.clone() })
            .max_decoding_message_size(core.config.max_request_bytes + OVERHEAD)
            .max_encoding_message_size(usize::MAX);
        Self { core: core.clone(), routes: routes(core), kv }
    }

    /// Answers a client's call.
    pub fn serve(
        self,
        request: http::Request<hyper::body::Incoming>,
    ) -> BoxFuture<'static, http::Response<Body>> {
        Box::pin(async move { self.call(request).await })
    }

    /// Answers a call that was translated from another protocol.
    pub fn serve_translated(
        self,
        request: http::Request<tonic::body::Body>,
    ) -> BoxFuture<'static, http::Response<Body>> {
        Box::pin(async move { self.call(request).await })
    }

    async fn route<B>(&self, request: http::Request<B>) -> http::Response<Body>
    where
        B: http_body::Body<Data = bytes::Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        if let Some(scope) = Restrictions::application_of(&request)
            && let Err(error) = scope.check_call(request.uri().path())
        {
            return refused(error).into_http();
        }
        if !request.uri().path().starts_with("/etcdserverpb.KV/") {
            return Box::pin(kv_listener::grpc(self.routes.clone(), request)).await;
        }
        let Ok(response) = self.kv.clone().call(request.map(tonic::body::Body::new)).await;
        response.map(|body| body.map_err(Into::into).boxed_unsync())
    }

    async fn call<B>(&self, request: http::Request<B>) -> http::Response<Body>
    where
        B: http_body::Body<Data = bytes::Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let path = request.uri().path();
        let span = self.core.tracer.as_ref().and_then(|tracer| tracer.begin(path, request.headers()));
        let counted = self.core.metrics.calls.begin(path, request.headers()).map(|call| call.traced(span));
        guard::delay_early_login(&self.core, path).await;
        let audited = request.extensions().get::<ClusterUser>().map(|user| (user.clone(), path.to_owned()));
        let is_watch = path == "/etcdserverpb.Watch/Watch";
        let checked = guard::check(&self.core, path, request.headers());
        let has_old_codes = guard::has_codes_of_3_5(request.headers());
        let mut response = match (checked, &counted) {
            (Err(kind), _) => Status::from(kind).into_http(),
            (Ok(_), None) => self.route(request).await,
            (Ok(bind_to_leader), Some(call)) => {
                let request = request.map(|body| call.request(body));
                let response = self.route(request).await;
                if bind_to_leader && call.streams() {
                    response.map(|body| self.core.leaderless.bind_to_leader(body).boxed_unsync())
                } else if is_watch {
                    response.map(|body| self.core.leaderless.bind_to_disk(body).boxed_unsync())
                } else {
                    response
                }
            }
        };
        if let Some((user, path)) = audited {
            user.report_call(&path, response.headers());
        }
        if has_old_codes {
            guard::refuse_as_learner_of_3_5(response.headers_mut());
        }
        let Some(call) = counted else { return response };
        let (parts, body) = response.into_parts();
        let body = call.response(&parts.headers, body);
        http::Response::from_parts(parts, body.boxed_unsync())
    }
}

fn routes(core: &Arc<Core>) -> Routes {
    Routes::new(WatchServer::new(watch::Watches::new(core.clone())).max_encoding_message_size(usize::MAX))
        .add_service(LeaseServer::new(lease::Leases { core: core.clone() }))
        .add_service(ClusterServer::new(cluster::Members(core.clone())))
        .add_service(MaintenanceServer::new(maintenance::Maintenance { core: core.clone() }))
        .add_service(AuthServer::new(auth::Users { core: core.clone() }))
        .add_service(LockServer::new(concurrency::Concurrency { core: core.clone() }))
        .add_service(ElectionServer::new(concurrency::Concurrency { core: core.clone() }))
        .add_service(HealthServer::new(health::Health))
}

pub(crate) fn refused(failure: OpError) -> Status {
    match failure {
        OpError::Refused(kind) => kind.into(),
        OpError::Restricted(rule) => {
            Status::permission_denied(format!("{}: {rule}", kv_api::ErrorKind::PermissionDenied.text()))
        }
        OpError::Storage(error) => {
            tracing::error!(%error, "could not read the state");
            kv_api::ErrorKind::Corrupt.into()
        }
    }
}

pub(crate) fn storage(error: std::io::Error) -> Status {
    refused(OpError::Storage(error))
}
