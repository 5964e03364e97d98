//! Routes each request to the engines that it concerns.

mod build;
mod call;
mod containers;
mod create;
mod events;
mod filters;
pub(crate) mod guarded;
mod images;
mod list;
mod login;
mod networks;
mod survey;
mod system;
mod transfer;
mod volumes;

use std::io;

use call::Call;
use engine_http::{Exchange, Handler};
use http::StatusCode;
use serde_json::json;
use swarm_api::ApiError;

use crate::{BoxFuture, Endpoint, Result};

const OWN_RESOURCES: &[&str] = &[
    "_ping",
    "build",
    "commit",
    "containers",
    "events",
    "exec",
    "images",
    "info",
    "networks",
    "system",
    "version",
    "volumes",
];
/// The resources that one manager's engine serves for the whole cluster.
const MANAGER_RESOURCES: &[&str] =
    &["auth", "configs", "distribution", "nodes", "plugins", "secrets", "services", "swarm", "tasks"];

impl Handler for Endpoint {
    async fn handle(&self, exchange: &mut Exchange) -> io::Result<()> {
        let answer = async {
            let call = Call::read(self, exchange).await?;
            let method = call.request.method.clone();
            let path = call.request.path.clone();
            route(call, method.as_str(), &path)?.await
        };
        let outcome = answer.await;
        finish(exchange, outcome).await
    }
}

async fn finish(exchange: &mut Exchange, outcome: Result) -> io::Result<()> {
    match outcome {
        Ok(()) => Ok(()),
        Err(error) if exchange.answered() => Err(io::Error::other(error)),
        Err(error) => reply_error(exchange, &error).await,
    }
}

fn route<'a>(mut call: Call<'a>, method: &str, path: &'a str) -> Result<BoxFuture<'a, Result>> {
    let (resource, rest) = split_resource(path);
    Ok(match (method, resource, rest) {
        ("GET" | "HEAD", "_ping", "") => Box::pin(system::ping(call)),
        ("GET", "version", "") => Box::pin(system::version(call)),
        ("GET", "info", "") => Box::pin(system::info(call)),
        ("GET", "events", "") => Box::pin(events::follow(call)),
        ("GET", "system", "df")
        | ("POST", "containers" | "images" | "volumes" | "networks" | "build", "prune") => {
            Box::pin(system::total(call))
        }
        ("GET", "containers", "json" | "ps") => Box::pin(list::containers(call)),
        ("POST", "containers", "create") => Box::pin(create::create(call)),
        ("DELETE", "containers", name) => Box::pin(containers::remove(call, name)),
        (_, "containers", _) => Box::pin(containers::act(call, rest)),
        (_, "exec", _) => Box::pin(containers::exec(call, rest)),
        ("POST", "commit", "") => Box::pin(containers::commit(call)),
        ("POST", "build", "") => Box::pin(build::build(call)),
        ("GET", "images", "json") => Box::pin(images::list(call)),
        ("GET", "images", "get") => Box::pin(images::save(call)),
        ("POST", "images", "create" | "load") => Box::pin(transfer::to_all(call)),
        ("DELETE", "images", _) => Box::pin(images::remove(call)),
        (_, "images", _) if rest != "search" => Box::pin(images::act(call, rest)),
        ("GET", "networks", "") => Box::pin(networks::list(call)),
        ("POST", "networks", "create") => Box::pin(networks::create(call)),
        ("POST", "networks", _) => Box::pin(networks::connect(call, rest)),
        ("GET", "networks", name) => Box::pin(networks::inspect(call, name)),
        ("DELETE", "networks", name) => Box::pin(networks::remove(call, name)),
        ("GET", "volumes", "") => Box::pin(volumes::list(call)),
        ("POST", "volumes", "create") => Box::pin(volumes::create(call)),
        ("GET", "volumes", name) => Box::pin(volumes::inspect(call, name)),
        ("DELETE", "volumes", name) => Box::pin(volumes::remove(call, name)),
        ("POST", "swarm", "init" | "join" | "leave") => {
            let message = format!(
                "`docker swarm {rest}` concerns one machine, and this endpoint is a cluster's: point DOCKER_HOST to that machine"
            );
            return Err(ApiError::bad_request(message));
        }
        _ if resource == "images" || MANAGER_RESOURCES.contains(&resource) => {
            Box::pin(async move { call.forward(&*call.engines.primary().await?).await })
        }
        _ => return Err(no_route()),
    })
}

/// Returns whether a path belongs to the Docker API.
pub(crate) fn is_docker_path(path: &str) -> bool {
    let (resource, _) = split_resource(path);
    !split_version(path).0.is_empty()
        || OWN_RESOURCES.contains(&resource)
        || MANAGER_RESOURCES.contains(&resource)
}

fn split_version(path: &str) -> (&str, &str) {
    let version = path.strip_prefix("/v").and_then(|rest| rest.split('/').next());
    path.split_at(
        version.filter(|it| engine_api::ApiVersion::parse(it).is_some()).map_or(0, |it| it.len() + 2),
    )
}

fn split_resource(path: &str) -> (&str, &str) {
    let path = path.trim_start_matches('/');
    path.split_once('/').unwrap_or((path, ""))
}

/// Splits `NAME/ACTION`, where the name may contain slashes.
fn split_action(rest: &str) -> Result<(&str, &str)> {
    let websocket = rest.strip_suffix("/attach/ws").map(|name| (name, "attach/ws"));
    websocket.or_else(|| rest.rsplit_once('/')).ok_or_else(no_route)
}

fn no_route() -> ApiError {
    ApiError::new(404, "page not found")
}

pub(crate) async fn reply_error(exchange: &mut Exchange, error: &ApiError) -> io::Result<()> {
    let status = StatusCode::from_u16(error.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    exchange.reply(status, call::JSON, &call::line(&json!({ "message": error.message }))).await
}
