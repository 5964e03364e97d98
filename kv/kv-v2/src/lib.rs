//! Serves etcd's v2 HTTP API. This module handles keys, and routes other requests to `members`, `auth`, `stats` and the
//! discovery services (`tokens`). `kv-core` implements the key tree.

mod access;
mod auth;
mod auth_store;
mod form;
mod members;
mod request;
mod rules;
mod stats;
mod tokens;
mod tree;

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::future::BoxFuture;
use http::{HeaderMap, Method, Response, StatusCode};
use http_body_util::{BodyExt as _, StreamBody};
use kv_api::{
    ErrorKind,
    internal::{V2Request, op, v2_request::Action},
};
use kv_core::{
    View,
    v2::{self, KeyError, Watching},
};
use kv_listener::{Body, query::decode, reply as http_reply};
use kv_member::{Core, callers::now_ms, v2_stats::Operation};
use serde::Serialize;
use serde_json::Value;
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::wrappers::ReceiverStream;

use form::Form;
use rules::Access;
use tokens::is_token;
use tree::Tree;

pub use request::BufferedRequest;

/// The maximum time that a response waits for this member to apply the write. The wait lets the client see its own
/// write when it next reads from this member. After this time, the member is assumed to be partitioned and responds
/// anyway.
const SEEN_WITHIN: Duration = Duration::from_secs(1);
/// The maximum duration of a long poll without events, after which clients repeat the request.
const MAX_POLL: Duration = Duration::from_secs(300);

/// Returns whether [`answer`] is responsible for this path.
pub fn serves(path: &str) -> bool {
    matches!(path, "/v2" | "/new")
        || path.starts_with("/v2/")
        || path.starts_with("/v1/clusters")
        || is_token(path)
}

/// Answers a request to `/v2/...`, `/new` or a token.
pub fn answer(core: Arc<Core>, request: BufferedRequest) -> BoxFuture<'static, Response<Body>> {
    Box::pin(async move {
        let path = request.path.clone();
        if let Some(rejection) = refuse(&core, &request).await {
            return rejection;
        }
        if path == "/v2/auth" || path.starts_with("/v2/auth/") {
            let mut response = auth::answer(&core, path.trim_start_matches("/v2/auth"), &request).await;
            insert(response.headers_mut(), "x-etcd-cluster-id", &format!("{:x}", core.cluster_id));
            return response;
        }
        if let Some(key) = path.strip_prefix("/v2/keys")
            && (key.is_empty() || key.starts_with('/'))
        {
            return keys(&core, Tree::of_keys(&core), key, request).await;
        }
        if is_token(&path) {
            return keys(&core, Tree::Own, &format!("/discovery{path}"), request).await;
        }
        if path == "/v1/clusters" || path.starts_with("/v1/clusters/") {
            return tokens::swarm(&core, &request).await;
        }
        match path.strip_prefix("/v2/members") {
            Some(below) if below.is_empty() || below.starts_with('/') => {
                let mut response = members::answer(&core, below.trim_matches('/'), &request).await;
                insert(response.headers_mut(), "x-etcd-cluster-id", &format!("{:x}", core.cluster_id));
                response
            }
            _ => other(&core, &path, &request).await,
        }
    })
}

/// Returns an error response if the request is not authorized. If v2 authentication is enabled, the permissions of the
/// v2 users apply. Otherwise, writes are checked against the v3 users.
async fn refuse(core: &Core, request: &BufferedRequest) -> Option<Response<Body>> {
    let path = request.path.as_str();
    let reads = matches!(request.method, Method::GET | Method::HEAD) && path != "/new";
    let below = |dir: &str| path.strip_prefix(dir).filter(|rest| rest.is_empty() || rest.starts_with('/'));
    let key = match below("/v2/keys") {
        // Keep a trailing slash. It refers to a directory's contents, to which a role may grant access without granting
        // it to the directory itself.
        Some(key) => {
            let slash = if key.len() > 1 && key.ends_with('/') { "/" } else { "" };
            Some(v2::clean(&decode(&key.replace('+', "%2B"))) + slash)
        }
        None if is_token(path) || path == "/new" => Some("/discovery".to_owned()),
        None => below("/v1/clusters").map(|_| "/swarm".to_owned()),
    };
    // If the v2 tree is stored in v3 keys, the access rules of v3 protect the tree too.
    let is_in_v3 = core.config.v2_prefix.is_some() && below("/v2/keys").is_some();
    if is_in_v3 && request.restrictions.is_some() {
        return Some(no_access());
    }
    if let Some(restrictions) = &request.restrictions {
        let access = match Form::of(request).get("recursive") {
            _ if !reads => Access::Write,
            None | Some("" | "false") if below("/v2/keys").is_some() => Access::List,
            _ => Access::ReadAll,
        };
        // Membership changes are not checked here: `members` rejects them in its own error format.
        let is_about_users = below("/v2/auth").is_some() && !(reads && path == "/v2/auth/enable");
        let checked = restrictions.keys.iter().try_for_each(|restriction| match &key {
            Some(key) => rules::check(&core.node.view(), restriction, key, access),
            None if is_about_users => Err(restriction.no_administration()),
            None => Ok(()),
        });
        if let Err(error) = checked {
            let rejection = KeyError { code: 110, cause: error.to_string() };
            return Some(http_reply(
                StatusCode::FORBIDDEN,
                "application/json",
                format!("{}\n", rejection.to_json(0)),
            ));
        }
    }
    let Some(visitor) = auth::Visitor::of(core, request).await else {
        let may = reads && !is_in_v3 || access::may_write(core, &request.headers).await;
        return (!may).then(|| if key.is_some() { no_access() } else { auth::unauthorized() });
    };
    if let Some(key) = key {
        let whole = Form::of(request).get("recursive") == Some("true");
        return (!visitor.may(&key, !reads, whole)).then(no_access);
    }
    let is_open = reads && (path == "/v2/auth/enable" || below("/v2/auth").is_none());
    (!is_open && !visitor.is_root()).then(auth::unauthorized)
}

fn no_access() -> Response<Body> {
    let rejection = KeyError { code: 110, cause: "Insufficient credentials".to_owned() };
    http_reply(StatusCode::UNAUTHORIZED, "application/json", format!("{}\n", rejection.to_json(0)))
}

async fn other(core: &Core, path: &str, request: &BufferedRequest) -> Response<Body> {
    match path {
        "/new" => tokens::new_token(core, request).await,
        "/v2/machines" => {
            let members = core.node.view().members().unwrap_or_default();
            let mut urls: Vec<String> = members.into_iter().flat_map(|member| member.client_ur_ls).collect();
            urls.sort();
            http_reply(StatusCode::OK, "text/plain; charset=utf-8", urls.join(", "))
        }
        _ if path.starts_with("/v2/stats/") => {
            stats::answer(core, path.trim_start_matches("/v2/stats/")).unwrap_or_else(no_page)
        }
        _ => no_page(),
    }
}

fn no_page() -> Response<Body> {
    http_reply(StatusCode::NOT_FOUND, "text/plain; charset=utf-8", "404 page not found\n")
}

fn json_reply(status: StatusCode, value: &impl Serialize) -> Response<Body> {
    let text = serde_json::to_string(value).expect("names are text");
    http_reply(status, "application/json", format!("{text}\n"))
}

fn insert(headers: &mut HeaderMap, name: &'static str, value: &str) {
    if let Ok(value) = value.parse() {
        headers.insert(name, value);
    }
}

/// Why a v2 key request failed.
struct ApiError {
    rejection: KeyError,
    /// The store's newest index, or 0 if the index is unknown, as it is for a malformed request.
    index: i64,
}

impl From<KeyError> for ApiError {
    fn from(rejection: KeyError) -> Self {
        Self { rejection, index: 0 }
    }
}

/// A response to a key request, with its index.
struct KeysResponse {
    response: Response<Body>,
    index: i64,
}

async fn keys(core: &Arc<Core>, tree: Tree, key: &str, request: BufferedRequest) -> Response<Body> {
    let path = decode(&key.replace('+', "%2B"));
    let form = Form::of(&request);
    let started = Instant::now();
    let result = match request.method {
        Method::GET | Method::HEAD => get(core, tree, &path, &form).await,
        Method::PUT => change(core, &tree, &path, &form, Action::Set).await,
        Method::POST => change(core, &tree, &path, &form, Action::CreateInOrder).await,
        Method::DELETE => change(core, &tree, &path, &form, Action::Delete).await,
        _ => {
            let mut response = http_reply(
                StatusCode::METHOD_NOT_ALLOWED,
                "text/plain; charset=utf-8",
                "Method Not Allowed\n",
            );
            insert(response.headers_mut(), "allow", "HEAD,GET,PUT,POST,DELETE");
            return response;
        }
    };
    if let Some(operation) = operation(&request.method, &form) {
        core.v2.count(operation, result.is_ok());
    }
    let mut response = match result {
        Ok(KeysResponse { mut response, index }) => {
            let status = core.node.status();
            let headers = response.headers_mut();
            insert(headers, "x-etcd-index", &index.to_string());
            insert(headers, "x-raft-index", &status.last_index.to_string());
            insert(headers, "x-raft-term", &status.term.to_string());
            response
        }
        Err(ApiError { rejection, index }) => {
            let status = StatusCode::from_u16(rejection.status()).unwrap_or(StatusCode::BAD_REQUEST);
            let mut response =
                http_reply(status, "application/json", format!("{}\n", rejection.to_json(index)));
            insert(response.headers_mut(), "x-etcd-index", &index.to_string());
            response
        }
    };
    insert(response.headers_mut(), "x-etcd-cluster-id", &format!("{:x}", core.cluster_id));
    core.metrics.http.count(&request.method, response.status(), started.elapsed());
    response
}

/// Classifies a request for the statistics. Watches are counted separately.
fn operation(method: &Method, form: &Form) -> Option<Operation> {
    let compares = form.get("prevValue").is_some() || form.get("prevIndex").is_some();
    Some(match *method {
        Method::GET | Method::HEAD if form.get("wait") == Some("true") => return None,
        Method::GET | Method::HEAD => Operation::Get,
        Method::POST => Operation::Create,
        Method::DELETE if compares => Operation::CompareAndDelete,
        Method::DELETE => Operation::Delete,
        _ => match form.get("prevExist") {
            Some("false") => Operation::Create,
            _ if compares => Operation::CompareAndSwap,
            Some("true") => Operation::Update,
            _ => Operation::Set,
        },
    })
}

fn refused(core: &Core, kind: ErrorKind) -> ApiError {
    let code = if kind == ErrorKind::NoLeader { 301 } else { 300 };
    ApiError { rejection: KeyError { code, cause: kind.text().to_owned() }, index: core.node.revision() }
}

async fn get(core: &Arc<Core>, tree: Tree, path: &str, form: &Form) -> Result<KeysResponse, ApiError> {
    let recursive = form.flag("recursive")?.unwrap_or(false);
    form.flag("sorted")?;
    let wait = form.flag("wait")?.unwrap_or(false);
    let quorum = form.flag("quorum")?.unwrap_or(false);
    let stream = form.flag("stream")?.unwrap_or(false);
    let from = form.number("waitIndex", 203)?;
    if wait {
        core.v2.watches.fetch_add(1, Ordering::Relaxed);
        return watch(core, tree, path, recursive, from, stream);
    }
    let view = core.view(!quorum).await.map_err(|kind| refused(core, kind))?;
    let index = view.revision() - tree.offset();
    let text = tree
        .get(&view, path, recursive)
        .map_err(|error| ApiError { rejection: tree::key_error(error), index })?;
    Ok(KeysResponse { response: http_reply(StatusCode::OK, "application/json", format!("{text}\n")), index })
}

/// Waits for the first change to a path at or after an index, or streams all such changes. Old indices are served from
/// history. The response headers are sent at once.
fn watch(
    core: &Arc<Core>,
    tree: Tree,
    path: &str,
    recursive: bool,
    from: Option<u64>,
    stream: bool,
) -> Result<KeysResponse, ApiError> {
    let view = core.node.view();
    let index = view.revision() - tree.offset();
    let oldest = view.compacted() - tree.offset();
    let next = from.filter(|from| *from > 0).map_or(index + 1, |from| from as i64);
    if next < oldest {
        let cause = format!("the requested history has been cleared [{oldest}/{next}]");
        return Err(ApiError { rejection: KeyError { code: 401, cause }, index });
    }
    let watching = Watching::new(path, recursive, view.revision());
    let next = next.saturating_add(tree.offset());
    let (sender, receiver) = mpsc::channel(16);
    let core = core.clone();
    tokio::spawn(async move {
        if let Err(error) = send_events(&core, &tree, &watching, next, stream, &sender).await {
            tracing::error!(%error, "could not read history for a v2 watch");
        }
    });
    let body = StreamBody::new(ReceiverStream::new(receiver)).boxed_unsync();
    let mut response = Response::new(body);
    insert(response.headers_mut(), "content-type", "application/json");
    Ok(KeysResponse { response, index })
}

type Piece = Result<http_body::Frame<bytes::Bytes>, Box<dyn std::error::Error + Send + Sync>>;

async fn send_events(
    core: &Core,
    tree: &Tree,
    watching: &Watching,
    mut next: i64,
    stream: bool,
    out: &mpsc::Sender<Piece>,
) -> std::io::Result<()> {
    let _waits = core.v2.waits();
    let mut applied = core.node.applied();
    let deadline = Instant::now() + MAX_POLL;
    loop {
        let view: View = core.node.view();
        if next < view.compacted() {
            return Ok(());
        }
        while next <= view.revision() {
            let (changes, after) = view.changes(next, 1000)?;
            for revision in changes.chunk_by(|a, b| a.revision() == b.revision()) {
                for text in tree.watched(&view, revision, watching)? {
                    let piece = http_body::Frame::data(bytes::Bytes::from(format!("{text}\n")));
                    if out.send(Ok(piece)).await.is_err() || !stream {
                        return Ok(());
                    }
                }
            }
            next = after;
        }
        tokio::select! {
            moved = tokio::time::timeout_at(deadline, applied.changed()) => match moved {
                Ok(Ok(())) => {}
                _ => return Ok(()),
            },
            () = out.closed() => return Ok(()),
        }
    }
}

async fn change(
    core: &Arc<Core>,
    tree: &Tree,
    path: &str,
    form: &Form,
    action: Action,
) -> Result<KeysResponse, ApiError> {
    let request = request(path, form, action)?;
    v2::check_depth(&request)?;
    if action != Action::Delete && kv_member::space::has_stored_alarm(&core.node.view()) {
        return Err(refused(core, ErrorKind::NoSpace));
    }
    let text = tree.change(core, request).await.map_err(|kind| refused(core, kind))?;
    let value: Value = serde_json::from_str(&text).unwrap_or_default();
    let number = |value: &Value, name: &str| value.get(name).and_then(Value::as_i64).unwrap_or(0);
    if let Some(code) = value.get("errorCode").and_then(Value::as_u64) {
        let cause = value.get("cause").and_then(Value::as_str).unwrap_or_default().to_owned();
        let index = number(&value, "index");
        return Err(ApiError { rejection: KeyError { code: code as u16, cause }, index });
    }
    let index = value.get("node").map_or(0, |node| number(node, "modifiedIndex"));
    // Wait until this member has applied the write, so that the client's next read here sees it even if this member is
    // a follower.
    let mut applied = core.node.applied();
    let seen = applied.wait_for(|_| core.node.revision() >= index + tree.offset());
    let _ = tokio::time::timeout(SEEN_WITHIN, seen).await;
    let created = value.get("prevNode").is_none() && action != Action::Delete;
    let status = if created { StatusCode::CREATED } else { StatusCode::OK };
    Ok(KeysResponse { response: http_reply(status, "application/json", format!("{text}\n")), index })
}

fn request(path: &str, form: &Form, action: Action) -> Result<V2Request, KeyError> {
    let prev_value = form.get("prevValue").map(str::to_owned);
    if prev_value.as_deref() == Some("") {
        return Err(KeyError { code: 201, cause: "\"prevValue\" cannot be empty".to_owned() });
    }
    let prev_exist = form.flag("prevExist")?;
    let refresh = form.flag("refresh")?.unwrap_or(false);
    let ttl_seconds = form.number("ttl", 202)?.map(|ttl| i64::try_from(ttl).unwrap_or(i64::MAX));
    let value = form.get("value").unwrap_or_default().to_owned();
    if refresh && !value.is_empty() {
        return Err(KeyError { code: 211, cause: "A value was provided on a refresh".to_owned() });
    }
    if refresh && ttl_seconds.is_none() {
        return Err(KeyError { code: 212, cause: "No TTL value set".to_owned() });
    }
    Ok(V2Request {
        action: action.into(),
        path: path.to_owned(),
        value,
        dir: form.flag("dir")?.unwrap_or(false),
        recursive: form.flag("recursive")?.unwrap_or(false),
        ttl_seconds,
        prev_exist,
        prev_value,
        prev_index: form.number("prevIndex", 203)?.unwrap_or(0),
        refresh,
    })
}

/// Proposes the deletion of expired v2 nodes while this member is the leader.
pub fn expire(core: Arc<Core>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut pace = kv_raft::Pace::new(&core.node);
        loop {
            let is_idle = !core.node.is_leader() || matches!(v2::due(&core.node.view(), i64::MAX), Ok(None));
            pace.next_turn(Duration::from_millis(250), is_idle).await;
            while core.node.is_leader()
                && let Ok(Some(path)) = v2::due(&core.node.view(), now_ms())
            {
                let request = V2Request { action: Action::Expire.into(), path, ..Default::default() };
                if core.propose(op::Op::V2(request)).await.is_err() {
                    break;
                }
                core.v2.expired();
            }
        }
    })
}
