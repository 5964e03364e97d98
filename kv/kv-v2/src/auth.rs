//! Serves `/v2/auth`, which manages v2 users and roles, and authenticates v2 requests.

use std::{collections::BTreeMap, sync::Arc};

use http::{Method, Response, StatusCode};
use kv_api::{
    ErrorKind,
    internal::{V2AuthChange, op},
};
use kv_core::View;
use kv_listener::query::decode;
use kv_listener::{Body, reply as http_reply};
use kv_member::Core;
use serde::de::DeserializeOwned;

use super::{
    access::credentials,
    auth_store::{AuthError, AuthStore, RoleChange, User, UserChange},
    json_reply,
};
use crate::BufferedRequest;

/// The maximum number of attempts at a change that conflicts with concurrent changes.
const TRIES: usize = 10;
const JSON: &str = "application/json";

/// A request's permissions under v2's own users and roles.
pub(super) struct Visitor {
    store: AuthStore,
    user: Option<User>,
    /// Whether the request presented a name or certificate that matches no user.
    is_unknown: bool,
}

impl Visitor {
    /// Authenticates a request. Returns `None` while v2 authentication is disabled.
    pub(super) async fn of(core: &Core, request: &BufferedRequest) -> Option<Self> {
        let store = current_store(core);
        if !store.enabled {
            return None;
        }
        let (user, is_unknown) = match credentials(&request.headers) {
            Some((name, password)) => {
                let user = store.user(&name).ok().cloned();
                let hash = user.as_ref().map(|user| user.password.clone()).unwrap_or_default();
                let right = tokio::task::spawn_blocking(move || bcrypt::verify(password, &hash)).await;
                let user = if matches!(right, Ok(Ok(true))) { user } else { None };
                let is_unknown = user.is_none();
                (user, is_unknown)
            }
            None if request.headers.contains_key(http::header::AUTHORIZATION) => (None, true),
            None => {
                let name = request.name.as_ref();
                (name.and_then(|name| store.user(&name.0).ok().cloned()), false)
            }
        };
        Some(Self { store, user, is_unknown })
    }

    pub(super) fn is_root(&self) -> bool {
        self.store.is_root(self.user.as_ref())
    }

    pub(super) fn may(&self, key: &str, writes: bool, whole: bool) -> bool {
        !self.is_unknown && self.store.may(self.user.as_ref(), key, writes, whole)
    }
}

fn current_store(core: &Core) -> AuthStore {
    let (store, _) = stored(&core.node.view());
    store
}

/// Returns the stored record of users and roles, both parsed and as raw bytes.
fn stored(view: &View) -> (AuthStore, Vec<u8>) {
    let bytes = view.v2_auth().unwrap_or_default();
    (serde_json::from_slice(&bytes).unwrap_or_default(), bytes.to_vec())
}

/// Handles an authorized request to a path under `/v2/auth`.
pub(super) async fn answer(core: &Arc<Core>, below: &str, request: &BufferedRequest) -> Response<Body> {
    let parts: Vec<&str> = below.trim_matches('/').split('/').collect();
    let answered = match (&parts[..], &request.method) {
        (["enable"], method) => enable(core, method).await,
        (["users"], &Method::GET) => {
            let users = current_store(core).all_users();
            Ok(json_reply(StatusCode::OK, &BTreeMap::from([("users", users)])))
        }
        (["roles"], &Method::GET) => {
            let roles = current_store(core).all_roles();
            Ok(json_reply(StatusCode::OK, &BTreeMap::from([("roles", roles)])))
        }
        (["users", name], method) => user(core, &named(name), method, &request.body).await,
        (["roles", name], method) => role(core, &named(name), method, &request.body).await,
        (["users" | "roles", ..], _) if parts.len() > 2 => {
            Err(AuthError { status: StatusCode::BAD_REQUEST, message: "Invalid path".to_owned() })
        }
        (["users" | "roles"], _) => Ok(no_such_method()),
        _ => Ok(super::no_page()),
    };
    answered.unwrap_or_else(|AuthError { status, message }| {
        json_reply(status, &BTreeMap::from([("message", message)]))
    })
}

/// Decodes a name from a URL path.
fn named(text: &str) -> String {
    decode(&text.replace('+', "%2B"))
}

fn no_such_method() -> Response<Body> {
    http_reply(StatusCode::METHOD_NOT_ALLOWED, "text/plain; charset=utf-8", "Method Not Allowed\n")
}

fn nothing() -> Response<Body> {
    http_reply(StatusCode::OK, JSON, "")
}

async fn enable(core: &Core, method: &Method) -> Result<Response<Body>, AuthError> {
    match *method {
        Method::GET => {
            let enabled = current_store(core).enabled;
            Ok(json_reply(StatusCode::OK, &BTreeMap::from([("enabled", enabled)])))
        }
        Method::PUT => change(core, AuthStore::enable).await.map(|()| nothing()),
        Method::DELETE => change(core, AuthStore::disable).await.map(|()| nothing()),
        _ => Ok(no_such_method()),
    }
}

async fn user(core: &Core, name: &str, method: &Method, body: &str) -> Result<Response<Body>, AuthError> {
    match *method {
        Method::GET => {
            let store = current_store(core);
            let user = store.user(name)?;
            Ok(json_reply(StatusCode::OK, &store.detailed(user)))
        }
        Method::PUT => {
            let mut wanted: UserChange = read(body)?;
            if wanted.user != name {
                let text = "User JSON name does not match the name in the URL".to_owned();
                return Err(AuthError { status: StatusCode::BAD_REQUEST, message: text });
            }
            if !wanted.password.is_empty() {
                let password = std::mem::take(&mut wanted.password);
                let cost = core.config.bcrypt_cost;
                let hash = tokio::task::spawn_blocking(move || bcrypt::hash(password, cost)).await;
                wanted.password = hash.ok().and_then(Result::ok).ok_or_else(failed)?;
            }
            let (user, new) = change(core, |store| store.put_user(wanted.clone())).await?;
            Ok(json_reply(created(new), &User { password: String::new(), ..user }))
        }
        Method::DELETE => change(core, |store| store.delete_user(name)).await.map(|()| nothing()),
        _ => Ok(no_such_method()),
    }
}

async fn role(core: &Core, name: &str, method: &Method, body: &str) -> Result<Response<Body>, AuthError> {
    match *method {
        Method::GET => Ok(json_reply(StatusCode::OK, &current_store(core).role(name)?)),
        Method::PUT => {
            let wanted: RoleChange = read(body)?;
            if wanted.role != name {
                let text = "Role JSON name does not match the name in the URL".to_owned();
                return Err(AuthError { status: StatusCode::BAD_REQUEST, message: text });
            }
            let (role, new) = change(core, |store| store.put_role(wanted.clone())).await?;
            Ok(json_reply(created(new), &role))
        }
        Method::DELETE => change(core, |store| store.delete_role(name)).await.map(|()| nothing()),
        _ => Ok(no_such_method()),
    }
}

fn created(new: bool) -> StatusCode {
    if new { StatusCode::CREATED } else { StatusCode::OK }
}

fn read<T: DeserializeOwned>(body: &str) -> Result<T, AuthError> {
    let wrong = |_| AuthError {
        status: StatusCode::BAD_REQUEST,
        message: "Invalid JSON in request body.".to_owned(),
    };
    serde_json::from_str(body).map_err(wrong)
}

fn failed() -> AuthError {
    AuthError { status: StatusCode::INTERNAL_SERVER_ERROR, message: "Internal Server Error".to_owned() }
}

/// Updates the record of users and roles, retrying if it changed concurrently.
async fn change<T>(
    core: &Core,
    change: impl Fn(&mut AuthStore) -> Result<T, AuthError>,
) -> Result<T, AuthError> {
    for _ in 0..TRIES {
        let view = core.view(false).await.map_err(|_| failed())?;
        let (mut store, before) = stored(&view);
        let answer = change(&mut store)?;
        let after = serde_json::to_vec(&store).map_err(|_| failed())?;
        let request = V2AuthChange { before: before.into(), after: after.into() };
        match core.propose(op::Op::V2Auth(request)).await {
            Ok(_) => {
                // Wait until this member has applied the change, so that the client's next request here sees it.
                let _ = core.view(false).await;
                return Ok(answer);
            }
            Err(ErrorKind::AuthOldRevision) => {}
            Err(_) => return Err(failed()),
        }
    }
    Err(failed())
}

/// Returns the 401 response for a client without permission, in the JSON format of `/v2/auth` and `/v2/members`.
pub(super) fn unauthorized() -> Response<Body> {
    json_reply(StatusCode::UNAUTHORIZED, &BTreeMap::from([("message", "Insufficient credentials")]))
}
