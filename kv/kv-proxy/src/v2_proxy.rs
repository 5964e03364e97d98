//! Implements `--proxy=on|readonly`, in which the process forwards HTTP requests to members instead of being a member.
//! The `members` module maintains the member list.
//!
//! A request goes to a second member only if no part of it was sent to the first, so no write is applied twice. This
//! proxy does not forward gRPC; `grpc_proxy` does that.

mod members;

use std::{pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use kv_bootstrap::dial;
use kv_client::fetch::{self, FetchError};
use kv_config::Config;
use kv_listener::{Body, Handler, browser, reply};
use kv_server::ServerError;
use rustls::pki_types::CertificateDer;
use serde_json::json;
use tokio::task::JoinSet;

use members::Members;

/// The hop-by-hop headers, which apply only to a single connection.
const HOP_BY_HOP: [&str; 8] = [
    "connection",
    "expect",
    "keep-alive",
    "proxy-authorization",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Returns whether a member that could not start should continue as a proxy (`--discovery-fallback`).
pub fn is_fallback(config: &Config, error: &ServerError) -> bool {
    config.discovery.is_some()
        && config.discovery_service.discovery_fallback == "proxy"
        && matches!(error, ServerError::Bootstrap(error) if error.is_cluster_full())
}

/// Starts the proxy. It serves until the tasks are dropped.
pub async fn start(config: Config) -> Result<JoinSet<()>, ServerError> {
    let peers = dial::to_peers(&config).map_err(ServerError::Wire)?;
    let members = Arc::new(Members::load(&config, peers.clone()).await?);
    members.refresh().await;
    let connect_timeout = timeout(config.proxy.proxy_dial_timeout);
    let dialer = dial::dialer(None, Some(Duration::from_millis(config.proxy.proxy_write_timeout)));
    let client = Arc::new(kv_client::Config { connect_timeout, dialer, ..peers });
    let proxy = Proxy { config: Arc::new(config), members: members.clone(), client, is_tls: false };
    let config = &proxy.config;
    let mut tasks = JoinSet::new();
    kv_listener::listen_all(&config.listen_client, &config.client_tls, &proxy, &mut tasks).await?;
    tracing::info!(urls = config.listen_client.join(","), "v2 proxy started listening on client requests");
    kv_server::notify_ready();
    let interval = Duration::from_millis(config.proxy.proxy_refresh_interval);
    tasks.spawn(async move { members.follow(interval).await });
    Ok(tasks)
}

fn timeout(millis: u64) -> Duration {
    if millis == 0 { Duration::MAX } else { Duration::from_millis(millis) }
}

#[derive(Clone)]
struct Proxy {
    config: Arc<Config>,
    members: Arc<Members>,
    client: Arc<kv_client::Config>,
    is_tls: bool,
}

impl Proxy {
    async fn respond(&self, request: Request<Incoming>) -> Response<Body> {
        if !self.is_tls
            && let Some(response) = browser::check_host(&request, &self.config.hosts)
        {
            return response;
        }
        if kv_listener::is_grpc(&request) {
            return tonic::Status::unimplemented("--proxy forwards HTTP only: use `kvd grpc-proxy`")
                .into_http();
        }
        if self.config.proxy.proxy == "readonly" && request.method() != Method::GET {
            return error(StatusCode::NOT_IMPLEMENTED, "this proxy is read-only");
        }
        if request.uri().path() == "/v2/config/local/proxy" {
            return reply(
                StatusCode::OK,
                "application/json",
                json!({"endpoints": self.members.endpoints()}).to_string(),
            );
        }
        let (mut parts, body) = request.into_parts();
        remove_hop_by_hop(&mut parts.headers);
        parts.version = http::Version::HTTP_11;
        match Limited::new(body, self.config.max_request_bytes * 2).collect().await {
            Ok(body) => self.forward(Request::from_parts(parts, body.to_bytes())).await,
            Err(_) => error(StatusCode::PAYLOAD_TOO_LARGE, "the request is larger than --max-request-bytes"),
        }
    }

    async fn forward(&self, request: Request<Bytes>) -> Response<Body> {
        let endpoints = self.members.endpoints();
        if endpoints.is_empty() {
            return error(StatusCode::SERVICE_UNAVAILABLE, "zero endpoints currently available");
        }
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        for endpoint in &endpoints {
            let url = format!("{endpoint}{path}");
            let response = fetch::open(&url, request.clone(), &self.client, None);
            let failure =
                match tokio::time::timeout(timeout(self.config.proxy.proxy_read_timeout), response).await {
                    Ok(Ok(mut response)) => {
                        remove_hop_by_hop(response.headers_mut());
                        return response.map(|body| body.map_err(Into::into).boxed_unsync());
                    }
                    Ok(Err(failure)) => failure,
                    Err(_) => FetchError::Timeout { url: endpoint.clone() },
                };
            tracing::warn!(endpoint, "marked endpoint unavailable");
            self.members.mark_failed(endpoint);
            if request.method() != Method::GET && !matches!(failure, FetchError::Connect { .. }) {
                return error(StatusCode::BAD_GATEWAY, &failure.to_string());
            }
        }
        error(
            StatusCode::BAD_GATEWAY,
            &format!("unable to get response from {} endpoint(s)", endpoints.len()),
        )
    }
}

impl Handler for Proxy {
    fn handle(&self, request: Request<Incoming>) -> Pin<Box<dyn Future<Output = Response<Body>> + Send>> {
        let proxy = self.clone();
        let origin = browser::allowed_origin(request.headers(), &self.config.cors);
        Box::pin(async move {
            let is_preflight = origin.is_some() && request.method() == Method::OPTIONS;
            let response = if is_preflight {
                Response::new(kv_listener::full(""))
            } else {
                proxy.respond(request).await
            };
            browser::allow(response, origin)
        })
    }

    fn over_tls(self) -> Self {
        Self { is_tls: true, ..self }
    }

    /// Rejects a client whose certificate is restricted by the access rules. Members see only the proxy's certificate,
    /// so they could not enforce that client's restrictions.
    fn for_holder_of(self, certificate: &CertificateDer<'_>) -> Option<Self> {
        self.config.cert_rules.restrict(certificate).is_none().then_some(self)
    }
}

fn remove_hop_by_hop(headers: &mut HeaderMap) {
    for name in HOP_BY_HOP {
        headers.remove(name);
    }
}

fn error(status: StatusCode, message: &str) -> Response<Body> {
    reply(status, "application/json", json!({"message": format!("httpproxy: {message}")}).to_string())
}
