//! Docker's HTTP API for the objects of a swarm: the routes, and one module for each kind.

mod builds;
mod call;
mod files;
mod filters;
mod networks;
mod nodes;
mod services;
mod streams;
mod tasks;

use bytes::Bytes;
use call::Call;
use http::{HeaderValue, Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use swarm_api::ApiError;
use swarm_core::FileKind;

use crate::{Body, BoxFuture, Control, Result};

type Response = http::Response<Body>;

impl Control {
    /// Serves a request. `api_minor` is the minor number of its API version, and its path must not have the version
    /// prefix.
    pub fn handle(&self, request: Request<Bytes>, api_minor: u32) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            let query = engine_api::query::Query::parse(request.uri().query().unwrap_or_default());
            route(self, &Call { request, query, api_minor }).await.unwrap_or_else(|error| {
                let status = StatusCode::from_u16(error.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
                json(status, &serde_json::json!({ "message": error.message }))
            })
        })
    }
}

async fn route(control: &Control, call: &Call) -> Result<Response> {
    let segments = call.segments();
    let path: Vec<_> = segments.iter().map(String::as_str).collect();
    let kind = if path.first() == Some(&"secrets") { FileKind::Secret } else { FileKind::Config };
    match (call.request.method().as_str(), &path[..]) {
        ("GET", ["services"]) => services::list(control, call).await,
        ("POST", ["services", "create"]) => services::create(control, call).await,
        ("GET", ["services", term]) => services::inspect(control, call, term).await,
        ("POST", ["services", term, "update"]) => services::update(control, call, term).await,
        ("DELETE", ["services", term]) => services::remove(control, term).await,
        ("GET", ["services", term, "logs"]) => streams::service_logs(control, call, term).await,
        ("GET", ["tasks"]) => tasks::list(control, call).await,
        ("GET", ["tasks", term]) => tasks::inspect(control, term).await,
        ("GET", ["tasks", term, "logs"]) => streams::task_logs(control, call, term).await,
        ("GET", ["nodes"]) => nodes::list(control, call).await,
        ("GET", ["nodes", term]) => nodes::inspect(control, term).await,
        ("POST", ["nodes", term, "update"]) => nodes::update(control, call, term).await,
        ("DELETE", ["nodes", term]) => nodes::remove(control, call, term).await,
        ("GET", ["secrets" | "configs"]) => files::list(control, call, kind).await,
        ("POST", ["secrets" | "configs", "create"]) => files::create(control, call, kind).await,
        ("GET", ["secrets" | "configs", term]) => files::inspect(control, kind, term).await,
        ("POST", ["secrets" | "configs", term, "update"]) => files::update(control, call, kind, term).await,
        ("DELETE", ["secrets" | "configs", term]) => files::remove(control, kind, term).await,
        ("GET", ["networks"]) => networks::list(control, call).await,
        ("POST", ["networks", "create"]) => networks::create(control, call).await,
        ("POST", ["networks", "prune"]) => networks::prune(control, call).await,
        ("GET", ["networks", term]) => networks::inspect(control, call, term).await,
        ("DELETE", ["networks", term]) => networks::remove(control, term).await,
        ("GET", ["swarm", "images"]) => builds::list(control, call).await,
        ("GET", ["events"]) => streams::events(control, call),
        _ => Err(ApiError::new(404, "page not found")),
    }
}

fn ok(value: &impl serde::Serialize) -> Result<Response> {
    Ok(json(StatusCode::OK, value))
}

fn created(id: &str) -> Result<Response> {
    Ok(json(StatusCode::CREATED, &serde_json::json!({ "ID": id })))
}

fn json(status: StatusCode, value: &impl serde::Serialize) -> Response {
    let mut body = swarm_store::encode(value);
    body.push(b'\n');
    with_json_body(status, Full::from(body).boxed())
}

fn with_json_body(status: StatusCode, body: Body) -> Response {
    let mut response = empty(status).map(|_| body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn empty(status: StatusCode) -> Response {
    let mut response = Response::default();
    *response.status_mut() = status;
    response
}
