//! Routes the requests of each port to gRPC, health, version, metrics, the JSON gateway or the v2 API.

use std::{
    future::Future,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, OnceLock},
};

use connection_limit::Limit;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use kv_api::{ETCD_CLUSTER_VERSION, ETCD_VERSION, internal::peer_server::PeerServer};
use kv_config::{CertRules, Config, Connections, Restrictions, tls::PeerAddressCheck};
use kv_gateway::Gateway;
use kv_listener::{
    Body, Handler, Lines, ListenError, PLAIN, browser, full, grpc, is_grpc, method_not_allowed, not_found,
    reply,
};
use kv_member::{
    Core, audit::ClusterUser, callers::CommonName, corruption, grpc::Services, metrics, peer::PeerService,
};
use rustls::pki_types::CertificateDer;
use serde_json::json;
use tokio::task::JoinSet;
use tonic::service::Routes;

use crate::health;

/// The maximum number of connections to the metrics ports.
const MAX_PROBES: usize = 64;

type Answer = Pin<Box<dyn Future<Output = Response<Body>> + Send>>;

/// The handler of a client port.
#[derive(Clone)]
pub(crate) struct ClientPort {
    pub(crate) core: Arc<Core>,
    services: Services,
    /// The JSON gateway, or `None` if it is disabled.
    gateway: Option<Arc<Gateway>>,
    /// The common name of the connection's certificate, if certificates identify users.
    name: Option<CommonName>,
    user: Option<ClusterUser>,
    restrictions: Option<Restrictions>,
    is_tls: bool,
    serves: Serves,
}

/// The protocols that a client port accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Serves {
    Everything,
    Grpc,
    Http,
}

/// Opens the ports of clients and of metrics.
pub(crate) async fn listen(core: &Arc<Core>, tasks: &mut JoinSet<()>) -> Result<(), ListenError> {
    let config = &core.config;
    let services = Services::new(core);
    let gateway = config.gateway.then(|| Arc::new(Gateway::new(services.clone(), config)));
    let split = !config.listen_client_http.is_empty();
    let serves = if split { Serves::Grpc } else { Serves::Everything };
    let port = ClientPort {
        core: core.clone(),
        services,
        gateway,
        name: None,
        user: None,
        restrictions: None,
        is_tls: false,
        serves,
    };
    let mut tls = config.client_tls.clone();
    tls.accepts_applications = true;
    kv_listener::listen_all(&config.listen_client, &tls, &port, tasks).await?;
    let http = ClientPort { serves: Serves::Http, ..port };
    kv_listener::listen_all(&config.listen_client_http, &tls, &http, tasks).await?;
    kv_listener::listen_all(
        &config.listen_metrics,
        &config.client_tls,
        &MetricsPort { core: core.clone() },
        tasks,
    )
    .await
}

impl Handler for ClientPort {
    fn over_tls(self) -> Self {
        Self { is_tls: true, ..self }
    }

    fn known_as(self, name: &str) -> Self {
        let is_user = self.core.config.client_tls.by_certificate;
        Self { name: is_user.then(|| CommonName(name.into())), ..self }
    }

    fn called_from(self, address: SocketAddr) -> Self {
        Self { user: self.name.as_ref().and_then(|name| ClusterUser::of(&name.0, address.ip())), ..self }
    }

    fn for_holder_of(self, certificate: &CertificateDer<'_>) -> Option<Self> {
        Some(Self { restrictions: self.core.config.cert_rules.restrict(certificate), ..self })
    }

    fn handle(&self, mut request: Request<Incoming>) -> Answer {
        if let Some(restrictions) = &self.restrictions {
            request.extensions_mut().insert(restrictions.clone());
        }
        if let Some(name) = &self.name {
            request.extensions_mut().insert(name.clone());
        }
        if let Some(user) = &self.user {
            request.extensions_mut().insert(user.clone());
        }
        if is_grpc(&request) && self.serves != Serves::Http {
            return self.services.clone().serve(request);
        }
        if self.serves == Serves::Grpc {
            let text = "gRPC only: plain HTTP is served at --listen-client-http-urls\n";
            return Box::pin(async move { reply(StatusCode::UNSUPPORTED_MEDIA_TYPE, PLAIN, text) });
        }
        let core = self.core.clone();
        let gateway = self.gateway.clone();
        let is_tls = self.is_tls;
        Box::pin(async move {
            let cors = &core.config.cors;
            let hosts = &core.config.hosts;
            if !is_tls && let Some(error) = browser::check_host(&request, hosts) {
                return error;
            }
            let origin = browser::allowed_origin(request.headers(), cors);
            let response = match (&origin, request.method()) {
                (Some(_), &Method::OPTIONS) => Response::new(full("")),
                _ => plain_or_api(core.clone(), gateway, request, is_tls).await,
            };
            browser::allow(response, origin)
        })
    }

    fn reuses_port(&self) -> bool {
        self.core.config.tuning.socket_reuse_port
    }

    fn connections(&self) -> Connections {
        self.core.config.connections
    }
}

async fn plain_or_api(
    core: Arc<Core>,
    gateway: Option<Arc<Gateway>>,
    request: Request<Incoming>,
    is_tls: bool,
) -> Response<Body> {
    let path = request.uri().path().to_owned();
    if let Some(there) = canonical_path(&path) {
        return moved(&there, request.method());
    }
    if let Some(gateway) = gateway
        && ["/v3/", "/v3beta/"].iter().any(|at| path.starts_with(at))
    {
        return gateway.answer(request).await;
    }
    if let Some(scope) = Restrictions::application_of(&request)
        && let Err(error) = scope.check_path(&path)
    {
        return reply(StatusCode::FORBIDDEN, PLAIN, format!("{error}\n"));
    }
    if let Some(answer) = plain(&core, request.method(), &path, request.uri().query().unwrap_or("")).await {
        return answer;
    }
    // A profile is about the whole member, which is closed to restricted certificates.
    if core.config.tuning.enable_pprof
        && request.extensions().get::<Restrictions>().is_none()
        && let Some(answer) = crate::profiles::answer(&path, request.uri().query().unwrap_or("")).await
    {
        return answer;
    }
    let user = request.extensions().get::<ClusterUser>().cloned();
    let method = request.method().clone();
    let max_bytes = core.config.max_request_bytes.saturating_mul(2);
    let request = match kv_v2::BufferedRequest::read(request, max_bytes, is_tls).await {
        Ok(request) => request,
        Err(error) => return error,
    };
    if core.config.enable_v2 && kv_v2::serves(&path) {
        let response = kv_v2::answer(core, request).await;
        let is_refused = matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        if let Some(user) = user
            && (is_refused || !method.is_safe())
        {
            user.report(&format!("{method} {path}"), if is_refused { "the store forbids it" } else { "" });
        }
        return response;
    }
    not_found()
}

/// A port for metrics and health only.
#[derive(Clone)]
pub(crate) struct MetricsPort {
    pub(crate) core: Arc<Core>,
}

impl Handler for MetricsPort {
    /// Returns this port's own connection limit, so that probes are still served when clients have used up the limit of
    /// the client port.
    fn limit(&self) -> Limit {
        Limit::new("metrics", MAX_PROBES).privileged()
    }

    fn handle(&self, request: Request<Incoming>) -> Answer {
        let core = self.core.clone();
        Box::pin(async move {
            let query = request.uri().query().unwrap_or("").to_owned();
            plain(&core, request.method(), request.uri().path(), &query).await.unwrap_or_else(not_found)
        })
    }
}

/// The handler of the peer port. It also serves the member list once the member is running.
#[derive(Clone)]
pub(crate) struct PeerPort {
    routes: Routes,
    answering: PeerService,
    cert_rules: CertRules,
    addresses: Arc<PeerAddressCheck>,
    reuse_port: bool,
    core: Arc<OnceLock<Arc<Core>>>,
}

impl PeerPort {
    pub(crate) fn new(answering: PeerService, config: &Config) -> Self {
        let server = PeerServer::new(answering.clone());
        let server = server.max_decoding_message_size(256 << 20).max_encoding_message_size(256 << 20);
        Self {
            routes: Routes::new(server),
            answering,
            cert_rules: config.cert_rules.clone(),
            addresses: Arc::new(PeerAddressCheck::new(config)),
            reuse_port: config.tuning.socket_reuse_port,
            core: Arc::default(),
        }
    }

    pub(crate) fn serve(&self, core: Arc<Core>) {
        let _ = self.core.set(core);
    }
}

impl Handler for PeerPort {
    fn limit(&self) -> Limit {
        Limit::new("members", kv_listener::MAX_PEERS).privileged()
    }

    fn reuses_port(&self) -> bool {
        self.reuse_port
    }

    fn lines(&self) -> Option<&dyn Lines> {
        Some(&self.answering)
    }

    async fn admits(&self, certificate: &CertificateDer<'_>, from: SocketAddr) -> bool {
        let members = self.core.get().and_then(|core| core.node.view().members().ok()).unwrap_or_default();
        let urls = members.into_iter().flat_map(|member| member.peer_ur_ls).collect();
        self.addresses.admits(certificate, from.ip(), urls).await
    }

    /// Rejects restricted clients, because a peer has access to the whole store.
    fn for_holder_of(self, certificate: &CertificateDer<'_>) -> Option<Self> {
        let Some(restrictions) = self.cert_rules.restrict(certificate) else { return Some(self) };
        tracing::warn!(reason = restrictions.reason(), "connection to the members' port refused");
        None
    }

    fn handle(&self, request: Request<Incoming>) -> Answer {
        if is_grpc(&request) {
            return Box::pin(grpc(self.routes.clone(), request));
        }
        let core = self.core.clone();
        Box::pin(async move {
            let Some(core) = core.get() else {
                return reply(StatusCode::SERVICE_UNAVAILABLE, "text/plain", "starting\n");
            };
            match request.uri().path() {
                "/members" => members(core),
                corruption::PATH => corruption::respond(core, request.uri().query()).await,
                "/version" => version(),
                _ => not_found(),
            }
        })
    }
}

/// Returns the path without empty, `.` or `..` components, or `None` if it is already canonical. A trailing slash is
/// kept.
fn canonical_path(path: &str) -> Option<String> {
    let mut clean = kv_core::v2::clean(path);
    if path.ends_with('/') && clean != "/" {
        clean.push('/');
    }
    (clean != path).then_some(clean)
}

fn moved(there: &str, method: &Method) -> Response<Body> {
    let text = format!("<a href=\"{there}\">Moved Permanently</a>.\n\n");
    let mut response = Response::new(full(if method == Method::GET { text } else { String::new() }));
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    if let Ok(there) = there.parse() {
        response.headers_mut().insert(http::header::LOCATION, there);
    }
    if matches!(*method, Method::GET | Method::HEAD) {
        let kind = http::HeaderValue::from_static("text/html; charset=utf-8");
        response.headers_mut().insert(http::header::CONTENT_TYPE, kind);
    }
    response
}

fn members(core: &Core) -> Response<Body> {
    let members = core.node.view().members().unwrap_or_default();
    let listed: Vec<_> = members
        .into_iter()
        .map(|m| json!({"id": m.id, "peerURLs": m.peer_ur_ls, "name": m.name, "clientURLs": m.client_ur_ls, "isLearner": m.is_learner}))
        .collect();
    let mut response = reply(StatusCode::OK, "application/json", json!(listed).to_string());
    if let Ok(id) = format!("{:x}", core.cluster_id).parse() {
        response.headers_mut().insert("x-etcd-cluster-id", id);
    }
    response
}

fn version() -> Response<Body> {
    let text = format!("{{\"etcdserver\":\"{ETCD_VERSION}\",\"etcdcluster\":\"{ETCD_CLUSTER_VERSION}\"}}");
    reply(StatusCode::OK, "application/json", text)
}

/// Returns the variables that Go programs publish by default, and this member's log position.
fn variables(core: &Core) -> String {
    let status = core.node.status();
    let hex = |id: u64| format!("{id:x}");
    let state = if status.leader == Some(status.id) { "StateLeader" } else { "StateFollower" };
    let raft = json!({
        "id": hex(status.id), "term": status.term, "commit": status.last_index, "applied": status.applied_index,
        "lead": hex(status.leader.unwrap_or(0)), "raftState": state,
    });
    let arguments = kv_config::flags::without_secrets(std::env::args_os());
    json!({"cmdline": arguments, "raft.status": raft}).to_string()
}

async fn plain(core: &Core, method: &Method, path: &str, query: &str) -> Option<Response<Body>> {
    match path {
        "/version" if !matches!(*method, Method::GET | Method::HEAD) => Some(method_not_allowed()),
        "/version" => Some(version()),
        "/debug/vars" => Some(reply(StatusCode::OK, "application/json; charset=utf-8", variables(core))),
        "/metrics" => {
            Some(reply(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", metrics::text(core)))
        }
        _ => health::answer(core, method, path, query).await,
    }
}
