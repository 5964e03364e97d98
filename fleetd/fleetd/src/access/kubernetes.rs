//! Serves the Kubernetes API to users, under `/kubernetes` on a manager's port.
//!
//! Users get no Kubernetes certificates, because Kubernetes could neither revoke such a certificate nor end a removed
//! user's watches. Instead, fleetd acts as an authenticating proxy and passes the users' requests to this machine's API
//! server, where RBAC and Pod Security authorize them.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;
use std::time::{Duration, Instant};

use access_core::images::Protected;
use access_core::wire::NewUser;
use access_core::{Role as UserRole, kubernetes as rbac};
use anyhow::{Context as _, Result};
use http::{HeaderValue, Request, StatusCode, header};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use kube_core::layout::{API_PORT, private};
use net_tls::Tls;
use net_transport::{body, client, dial};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_stream::StreamExt as _;

use crate::api::reply::{self, Reply};
use crate::api::{Api, Role};

pub(crate) const PATH: &str = "/kubernetes/";
const PROXY_IDENTITY: &str = "front-proxy.pem";
/// The size limit of a body, which is above the API server's own limit.
const LONGEST_BODY: usize = 4 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout until a response begins, which is longer than the API server's own timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);
/// The time after which a namespace and its binding are checked again.
const PREPARED_FOR: Duration = Duration::from_secs(60);

/// The time at which each namespace's bindings were last applied. The key `None` stands for the readers' bindings.
#[derive(Default)]
pub(super) struct Prepared {
    times: Mutex<BTreeMap<Option<String>, Instant>>,
}

/// Whether this machine has an API server.
pub(crate) fn is_installed() -> bool {
    Path::new(&private(PROXY_IDENTITY)).exists()
}

pub(crate) async fn serve(
    api: &Api,
    client: &Role,
    user: Option<NewUser>,
    request: Request<Incoming>,
) -> Reply {
    let Some(user) = user else {
        return status(StatusCode::FORBIDDEN, "this needs a user's credential: see `rmachine cluster login`");
    };
    // Browsers are refused, because a page served by a pod would have the same origin as the dashboard.
    if request.headers().contains_key("sec-fetch-site") {
        return status(StatusCode::FORBIDDEN, "Kubernetes is not served to browsers");
    }
    if !is_installed() {
        return status(StatusCode::NOT_FOUND, "this machine does not run Kubernetes' API server");
    }
    let action = format!("{} {}", request.method(), request.uri().path());
    let is_change = !request.method().is_safe() || request.headers().contains_key(header::UPGRADE);
    // Record the request before forwarding it, since a client may disconnect without waiting for the answer.
    if is_change {
        api.audit(client, &action, None);
    }
    let reply = forward(api, &user, request).await;
    let reply = reply.unwrap_or_else(|error| status(StatusCode::SERVICE_UNAVAILABLE, &format!("{error:#}")));
    if reply.status() == StatusCode::FORBIDDEN {
        api.audit(client, &action, Some("Kubernetes forbids it"));
    }
    reply
}

/// Builds an error response in the format that kubectl expects.
pub(crate) fn status(code: StatusCode, message: &str) -> Reply {
    let mut reply = reply::json(&serde_json::json!({
        "apiVersion": "v1", "kind": "Status", "status": "Failure", "code": code.as_u16(), "message": message,
    }));
    *reply.status_mut() = code;
    reply
}

async fn forward(api: &Api, user: &NewUser, mut request: Request<Incoming>) -> Result<Reply> {
    if user.role != UserRole::Admin
        && let Err(refusal) = prepare(&api.access.prepared, user).await?
    {
        return Ok(status(StatusCode::FORBIDDEN, &refusal));
    }
    let client_side = hyper::upgrade::on(&mut request);
    let (head, content) = request.into_parts();
    let target = head.uri.path_and_query().map_or(PATH, |it| it.as_str());
    let mut passed = Request::builder().method(head.method.clone()).uri(&target[PATH.len() - 1..]);
    for (name, value) in head.headers.iter().filter(|(name, _)| rbac::passes(name.as_str())) {
        passed = passed.header(name, value);
    }
    if head.headers.contains_key(header::UPGRADE) {
        passed = passed.header(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    }
    for (name, value) in rbac::identity(user) {
        passed = passed.header(name, value);
    }
    let content = timeout(RESPONSE_TIMEOUT, body::read(content, LONGEST_BODY)).await??;
    let passed = passed.header(header::HOST, "localhost").body(content)?;
    let server = dial::Target::parse(&url(), Some(&tls(PROXY_IDENTITY)?), None)?;
    let stream = server.open(dial::HTTP1, CONNECT_TIMEOUT).await.context("the API server does not answer")?;
    let mut response = timeout(RESPONSE_TIMEOUT, client::exchange(stream, passed)).await??;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        tokio::spawn(splice(api.clone(), client_side, hyper::upgrade::on(&mut response)));
    }
    Ok(response.map(|content| {
        BodyExt::boxed(StreamBody::new(
            BodyStream::new(content).map_while(Result::ok).map(Ok::<_, Infallible>),
        ))
    }))
}

/// Copies the streams of `kubectl exec` and `port-forward` in both directions, until either side closes or the user
/// loses access.
async fn splice(api: Api, client: OnUpgrade, server: OnUpgrade) {
    let copy = async {
        let (client, server) = tokio::try_join!(client, server)?;
        anyhow::Ok(tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(server)).await?)
    };
    tokio::select! {
        copied = copy => tracing::debug!(?copied, "a stream to Kubernetes ended"),
        () = api.until_user_ends() => {}
    }
}

/// Creates a user's namespace and the RBAC bindings of the user's role. The inner error says why the user may not have
/// that namespace.
async fn prepare(prepared: &Prepared, user: &NewUser) -> Result<Result<(), String>> {
    let mut prepared = prepared.times.lock().await;
    prepared.retain(|_, at| at.elapsed() < PREPARED_FOR);
    if prepared.contains_key(&user.namespace) {
        return Ok(Ok(()));
    }
    let admin = kube_client::Client::new(&url(), Some(tls("admin.pem")?), None);
    if let Some(name) = &user.namespace {
        let namespace = match admin.create("/api/v1/namespaces", &rbac::namespace(name)).await {
            Err(error) if error.is_conflict() => admin.get(&format!("/api/v1/namespaces/{name}")).await?,
            created => created?,
        };
        if let Err(refusal) = rbac::check_namespace(name, &namespace) {
            return Ok(Err(refusal));
        }
    }
    for (path, object) in rbac::bindings(user.namespace.as_deref()) {
        admin.apply(&path, &object).await?;
    }
    prepared.insert(user.namespace.clone(), Instant::now());
    Ok(Ok(()))
}

/// Adds the images of Kubernetes workloads to `protected`. A workload is skipped if its namespace belongs to a user
/// with the role `deploy`.
pub(crate) async fn protect_images(api: &Api, protected: &mut Protected) -> Result<()> {
    const WORKLOADS: [&str; 6] = [
        "/api/v1/pods",
        "/apis/apps/v1/daemonsets",
        "/apis/apps/v1/deployments",
        "/apis/apps/v1/statefulsets",
        "/apis/batch/v1/cronjobs",
        "/apis/batch/v1/jobs",
    ];
    if !is_installed() {
        return Ok(());
    }
    let admin = kube_client::Client::new(&url(), Some(tls("admin.pem")?), None);
    let given: Vec<String> =
        api.access.users.borrow().present.values().filter_map(|it| it.terms.namespace.clone()).collect();
    let mut open = Vec::new();
    let mut note = |namespace: serde_json::Value| -> serde_json::Result<()> {
        let name = namespace["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        if given.contains(&name) && rbac::check_namespace(&name, &namespace).is_ok() {
            open.push(name);
        }
        Ok(())
    };
    admin.each("/api/v1/namespaces", &mut note).await?;
    let mut add = |object: serde_json::Value| -> serde_json::Result<()> {
        if open.iter().all(|name| object["metadata"]["namespace"] != name.as_str()) {
            protected.add_workload(&object["spec"]);
        }
        Ok(())
    };
    for path in WORKLOADS {
        admin.each(path, &mut add).await?;
    }
    Ok(())
}

fn url() -> String {
    format!("https://127.0.0.1:{API_PORT}")
}

fn tls(identity: &str) -> Result<Tls> {
    let pair = private(identity);
    Ok(Tls::from_files(Path::new(&private("ca.crt")), Some(Path::new(&pair)), Some(Path::new(&pair)))?)
}
