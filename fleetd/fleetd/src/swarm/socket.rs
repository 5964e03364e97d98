//! Serves the socket to which the engine forwards Docker's swarm calls. Paths have no version prefix, because the
//! version is sent in the `api-minor` header. The engine itself calls `/_ping` and `/_info`.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use net_transport::accept::{self, OnStop};
use swarm_api::ApiError;
use swarm_node::Key;
use swarm_node::wire::{Info, UnlockKey};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, watch};

use super::error::{self, status};
use super::{Node, Result};
use crate::access::{audit, docker, stacks};
use crate::api::reply::{self, Reply, empty, json};
use crate::api::{CONNECTIONS, peer, query};

pub(super) const ALREADY_A_NODE: &str = "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm and join another one.";
pub(super) const NOT_A_MANAGER: &str = "This node is not a swarm manager. Worker nodes can't be used to view or modify \
    cluster state. Please run this command on a manager node or promote the current node to a manager.";
const INACTIVE: &str = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to \
    connect this node to swarm and try again.";
pub(super) const LOCKED: &str = "Swarm is encrypted and needs to be unlocked before it can be used. Please use \
    \"docker swarm unlock\" to unlock it.";

/// Docker's `LocalNodeState`.
#[derive(Clone)]
pub(super) enum Phase {
    Inactive,
    /// The node is starting, or changing its role.
    Pending,
    Locked,
    Error(String),
    Active(Arc<Node>),
}

impl Phase {
    fn name(&self) -> &'static str {
        match self {
            Self::Inactive => "inactive",
            Self::Pending => "pending",
            Self::Locked => "locked",
            Self::Error(_) => "error",
            Self::Active(node) if node.is_manager() => "active/manager",
            Self::Active(_) => "active/worker",
        }
    }

    async fn info(&self) -> Info {
        let error = match self {
            Self::Active(node) => return node.info().await,
            Self::Error(error) => error.clone(),
            Self::Locked => LOCKED.to_owned(),
            Self::Inactive | Self::Pending => String::new(),
        };
        Info { local_node_state: self.name(), error, ..Info::default() }
    }

    fn manager(&self) -> Result<&Node> {
        match self {
            Self::Active(node) if node.is_manager() => Ok(node),
            Self::Active(_) => Err(status(503, NOT_A_MANAGER)),
            Self::Inactive => Err(status(503, INACTIVE)),
            Self::Pending => {
                Err(status(503, "This node is not a swarm manager. It is being prepared; try again."))
            }
            Self::Locked => Err(status(503, LOCKED)),
            Self::Error(error) => {
                Err(status(503, format!("This node is not a swarm manager. It cannot start: {error}")))
            }
        }
    }
}

/// Serves the socket until cancelled. The engine has already limited the size of request bodies.
pub(super) async fn serve<F>(
    listener: UnixListener,
    handle: impl Fn(Request<Bytes>) -> F + Clone + Send + Sync + 'static,
) where
    F: Future<Output = Result<Reply>> + Send + 'static,
{
    let limit = connection_limit::Limit::new("engine", CONNECTIONS).privileged();
    let connection = move |stream: UnixStream, _| {
        let handle = handle.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let handle = handle.clone();
            let (head, body) = request.into_parts();
            let reply = async move {
                let body = body.collect().await?.to_bytes();
                handle(Request::from_parts(head, body)).await
            };
            async { Ok::<_, Infallible>(reply.await.unwrap_or_else(error::to_engine)) }
        });
        let serving =
            hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service);
        async { drop(serving.await) }
    };
    accept::each(limit, OnStop::Close, || listener.accept(), connection).await;
}

/// Routes all calls that do not change this node's own membership.
pub(super) async fn route(mut phases: watch::Receiver<Phase>, request: Request<Bytes>) -> Result<Reply> {
    let settled = phases.wait_for(|phase| !matches!(phase, Phase::Pending));
    let _ = tokio::time::timeout(std::time::Duration::from_secs(2), settled).await;
    let phase = phases.borrow().clone();
    match request.uri().path() {
        "/_ping" => Ok(reply::text(phase.name().into())),
        "/_info" => Ok(json(&phase.info().await)),
        "/events" => events(phases, request).await,
        _ => phase.manager()?.manage(request).await,
    }
}

/// Streams the swarm's events from when the node becomes a manager until it stops being one.
async fn events(mut phases: watch::Receiver<Phase>, request: Request<Bytes>) -> Result<Reply> {
    let phase = phases.wait_for(|phase| phase.manager().is_ok()).await?.clone();
    let (head, mut body) = phase.manager()?.control.handle(request, u32::MAX).await.into_parts();
    let (sender, receiver) = mpsc::channel(16);
    tokio::spawn(async move {
        let relay = async {
            while let Some(Ok(frame)) = body.frame().await {
                let _ = sender.send(frame).await;
            }
        };
        tokio::select! {
            () = relay => {}
            () = sender.closed() => {}
            _ = phases.changed() => {}
        }
    });
    Ok(Reply::from_parts(head, peer::streaming(receiver, false)))
}

impl Node {
    async fn manage(&self, request: Request<Bytes>) -> Result<Reply> {
        self.prepare()
            .await
            .map_err(|error| self.certificate_problem().map_or(error, |it| status(503, it)))?;
        let api = &self.membership.api;
        let method = request.method().as_str();
        let path = request.uri().path();
        // The engine passes requests about networks on without their query.
        if request.method().is_safe() || flag(&request, docker::AUDITED) || path.starts_with("/networks") {
            return self.perform(request).await;
        }
        let action = docker::describe(self, method, path, request.body());
        let mut entry = audit::entry_of("(engine)", Some(access_core::Role::Admin), &action);
        let mut decoded = engine_client::Request::new(request.method().clone(), path)
            .with_query(request.uri().query().unwrap_or_default());
        decoded.headers = request.headers().clone();
        decoded.body = request.body().clone();
        entry.details = docker::details(self, &decoded).await;
        let pending = audit::Pending::new(api, entry);
        let (head, body) = self.perform(request).await.unwrap_or_else(error::to_engine).into_parts();
        let body = body.collect().await?.to_bytes();
        pending.conclude(head.status.as_u16(), &body);
        Ok(Reply::from_parts(head, Full::new(body).boxed()))
    }

    async fn perform(&self, request: Request<Bytes>) -> Result<Reply> {
        let path = request.uri().path();
        if request.method() == Method::POST {
            stacks::check_change(&self.membership.api, self, path, rolls_back(&request), request.body())
                .await?;
        }
        match (request.method().as_str(), path) {
            ("GET", "/swarm") => return Ok(json(&self.inspect().await?)),
            ("GET", "/swarm/unlockkey") => return Ok(json(&self.unlock_key().await?)),
            ("POST", "/swarm/update") => return self.update(&request).await.map(|()| empty(StatusCode::OK)),
            ("POST", "/secrets/create") if !self.record().await?.standalone => {
                let verified =
                    swarm_node::rules::verify(self.membership.cluster.client(), &*self.authority()?).await;
                verified.map_err(ApiError::precondition)?;
            }
            _ => {}
        }
        let minor = request.headers().get("api-minor").and_then(|it| it.to_str().ok()?.parse().ok());
        Ok(self.control.handle(request, minor.unwrap_or(u32::MAX)).await)
    }
}

/// Parses the key in a `docker swarm unlock` request, and passes it to `open`. Returns the result of `open` together
/// with the key. Fails if the key is malformed, or if `open` rejects it by returning `None`.
pub(super) fn unlock<T>(request: &UnlockKey, open: impl FnOnce(&Key) -> Option<T>) -> Result<(T, Key)> {
    let key = Key::parse(&request.unlock_key).ok_or_else(|| status(400, "invalid key string"))?;
    let opened =
        open(&key).ok_or_else(|| status(401, "swarm could not be unlocked: invalid key provided"))?;
    Ok((opened, key))
}

fn rolls_back<B>(request: &Request<B>) -> bool {
    query(request, "rollback").iter().any(|value| value == "previous")
}

/// A boolean query parameter, as Docker reads it.
pub(super) fn flag<B>(request: &Request<B>, name: &str) -> bool {
    query(request, name).pop().is_some_and(|value| engine_api::query::is_true(&value))
}
