//! Discovery services built on v2 keys: etcd's discovery (`/new?size=`) and swarm tokens.

use http::{Method, Response, StatusCode};
use kv_api::internal::{V2Request, op, v2_request::Action};
use kv_core::v2;
use kv_listener::{Body, reply as http_reply};
use kv_member::Core;
use serde_json::{Value, json};

use super::{form::Form, json_reply, now_ms};
use crate::BufferedRequest;

/// The number of hexadecimal digits in a discovery token.
const TOKEN_DIGITS: usize = 32;
/// The lifetime of a token in seconds.
const TOKEN_TTL: i64 = 7 * 24 * 3600;

/// Returns whether a path belongs to a discovery token, like the URL that `/new` returns.
pub(crate) fn is_token(path: &str) -> bool {
    let token = path.trim_start_matches('/').split('/').next().unwrap_or_default();
    token.len() == TOKEN_DIGITS && token.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Creates a discovery token for a cluster of `size` members, and responds with its URL.
pub(super) async fn new_token(core: &Core, request: &BufferedRequest) -> Response<Body> {
    let form = Form::of(request);
    let size = form.get("size").unwrap_or("3");
    if size.parse::<u32>().map_or(true, |size| size == 0 || size > 1000) {
        let text = format!("size `{size}` is not a number of members, 1 to 1000\n");
        return http_reply(StatusCode::BAD_REQUEST, "text/plain; charset=utf-8", text);
    }
    let token = format!("{:032x}", rand::random::<u128>());
    let dir = |path: &str, ttl| V2Request {
        action: Action::Set.into(),
        path: path.to_owned(),
        dir: true,
        ttl_seconds: ttl,
        ..Default::default()
    };
    let config = V2Request {
        action: Action::Set.into(),
        path: format!("/discovery/{token}/_config/size"),
        value: size.to_owned(),
        ..Default::default()
    };
    for change in [dir(&format!("/discovery/{token}"), Some(TOKEN_TTL)), config] {
        if let Err(kind) = core.propose(op::Op::V2(change)).await {
            return http_reply(
                StatusCode::SERVICE_UNAVAILABLE,
                "text/plain; charset=utf-8",
                format!("{kind}\n"),
            );
        }
    }
    let host = request.headers.get(http::header::HOST).and_then(|host| host.to_str().ok());
    let base = match host {
        Some(host) => format!("{}://{host}", if request.is_tls { "https" } else { "http" }),
        None => core.config.advertise_client.first().cloned().unwrap_or_default(),
    };
    http_reply(StatusCode::OK, "text/plain; charset=utf-8", format!("{base}/{token}"))
}

/// Serves the swarm token protocol. POST creates a token, POST to a token registers a member for a while, and GET lists
/// the members.
pub(super) async fn swarm(core: &Core, request: &BufferedRequest) -> Response<Body> {
    let text = |status, text: String| http_reply(status, "text/plain; charset=utf-8", text);
    let token = request.path.trim_start_matches("/v1/clusters").trim_matches('/').to_owned();
    let set = |path: String, value: &str, ttl| V2Request {
        action: Action::Set.into(),
        path,
        dir: value.is_empty(),
        value: value.to_owned(),
        ttl_seconds: Some(ttl),
        ..Default::default()
    };
    let change = match (&request.method, token.as_str()) {
        (&Method::POST, "") => {
            let token = format!("{:032x}", rand::random::<u128>());
            return match core.propose(op::Op::V2(set(format!("/swarm/{token}"), "", TOKEN_TTL))).await {
                Ok(_) => text(StatusCode::OK, token),
                Err(kind) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{kind}\n")),
            };
        }
        (_, token) if !is_token(token) => return text(StatusCode::NOT_FOUND, "no such token\n".to_owned()),
        (&Method::GET, token) => {
            let found = v2::get(&core.node.view(), &format!("/swarm/{token}"), false, now_ms());
            let Ok(found) = found else { return text(StatusCode::NOT_FOUND, "no such token\n".to_owned()) };
            let found: Value = serde_json::from_str(&found).unwrap_or_default();
            let nodes = found["node"]["nodes"].as_array().cloned().unwrap_or_default();
            let entries: Vec<&Value> = nodes.iter().map(|node| &node["value"]).collect();
            return json_reply(StatusCode::OK, &json!(entries));
        }
        (&Method::POST, token) => {
            let entry = request.body.trim();
            if entry.is_empty() || entry.len() > 256 || entry.contains('/') {
                return text(StatusCode::BAD_REQUEST, "the body must be HOST:PORT\n".to_owned());
            }
            set(format!("/swarm/{token}/{entry}"), entry, 180)
        }
        (&Method::DELETE, token) => V2Request {
            action: Action::Delete.into(),
            path: format!("/swarm/{token}"),
            recursive: true,
            ..Default::default()
        },
        _ => return text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n".to_owned()),
    };
    match core.propose(op::Op::V2(change)).await {
        Ok(_) => text(StatusCode::OK, "OK".to_owned()),
        Err(kind) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{kind}\n")),
    }
}
