//! The API handlers that create, start, stop, list, inspect and otherwise manage containers.

use std::sync::Arc;

use engine_core::create::CreateRequest;
use engine_core::filters::Filters;
use engine_core::lifecycle::{State, StopReason};
use engine_core::update::Update;
use engine_core::{Error, Result, signal};
use engine_daemon::{Daemon, blocking};
use engine_host::clock;
use engine_host::host::LocalSystem;
use engine_image::Platform;
use http::StatusCode;
use serde_json::{Value, json};

use super::call::{ApiError, ApiResult, Call, parse_json};
use super::list::ListOptions;

pub(super) async fn create(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let bytes = call.json_bytes().await?;
    let body: Value = parse_json(&bytes)?;
    let name = call.query.text("name").to_owned();
    let platform = match call.query.text("platform") {
        _ if !call.at_least(41) => None,
        "" => None,
        text => Some(Platform::parse(text)?),
    };
    let mut request = CreateRequest::parse(name, &body)?;
    let warning = engine_core::create::adapt_to_version(&mut request, call.version, &LocalSystem)?;
    let mut created = d.create(request, platform).await?;
    created.warnings.extend(warning);
    let host = call.ex.head.header("host").unwrap_or_default();
    let mounts = created.container.view().mounts.clone();
    created.warnings.extend(super::unshared::warnings(d, host, &mounts));
    let warnings =
        if call.at_least(25) || !created.warnings.is_empty() { json!(created.warnings) } else { Value::Null };
    call.reply_json(StatusCode::CREATED, &json!({ "Id": created.container.id(), "Warnings": warnings })).await
}

pub(super) async fn list(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let limit = call.number("limit")?;
    let options = ListOptions {
        all: call.query.flag("all"),
        limit: limit.and_then(|n| usize::try_from(n).ok()).filter(|n| *n > 0),
        size: call.query.flag("size"),
        filters: Filters::parse(call.query.text("filters"))?,
        annotations: call.at_least(46),
    };
    let lines = super::list::list(d, options)?;
    Ok(call.ex.reply(StatusCode::OK, "application/json", &lines).await?)
}

pub(super) async fn inspect(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let container = d.find_linked(id)?;
    let body = super::inspect::inspect(d, &container, call.query.flag("size"), call.version)?;
    call.ok_json(&body).await
}

/// The length of `{"a":1}`, the shortest JSON object with a field. A request to start a container is rejected if its
/// body is longer than this.
const SHORTEST_JSON: u64 = 7;

pub(super) async fn start(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    if call.ex.body_length().is_none_or(|length| length > SHORTEST_JSON) {
        return Err(ApiError::bad(
            "starting container with non-empty request body was deprecated since API v1.22 and removed in v1.24",
        ));
    }
    let container = d.container(id)?;
    let started = d.start(&container).await?;
    call.empty(if started { StatusCode::NO_CONTENT } else { StatusCode::NOT_MODIFIED }).await
}

pub(super) async fn stop(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let timeout = call.number("t")?;
    let container = d.container(id)?;
    let signal = stop_signal(call)?;
    let stopped = d.stop(&container, StopReason::User, timeout, signal).await?;
    call.empty(if stopped { StatusCode::NO_CONTENT } else { StatusCode::NOT_MODIFIED }).await
}

fn stop_signal(call: &Call<'_>) -> Result<Option<i32>> {
    Some(call.query.text("signal"))
        .filter(|name| !name.is_empty() && call.at_least(42))
        .map(signal::parse)
        .transpose()
}

pub(super) async fn restart(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let timeout = call.number("t")?;
    let container = d.container(id)?;
    let signal = stop_signal(call)?;
    d.restart(&container, timeout, signal).await?;
    call.empty(StatusCode::NO_CONTENT).await
}

pub(super) async fn kill(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let signal = call.query.text("signal").to_owned();
    // Any non-zero number passes for now. It is validated as a signal once the container has been found.
    let number = signal.parse::<i32>().ok().filter(|number| *number != 0);
    if !signal.is_empty() && number.is_none() {
        signal::parse(&signal)?;
    }
    let cannot = |error: Error| Error::new(error.status, format!("Cannot kill container: {id}: {error}"));
    let container = d.container(id).map_err(cannot)?;
    if let Some(number) = number
        && signal::parse(&signal).is_err()
    {
        return Err(ApiError::bad(format!(
            "Cannot kill container: {id}: The linux daemon does not support signal {number}"
        )));
    }
    let number = if signal.is_empty() { signal::KILL } else { signal::parse(&signal)? };
    d.kill(&container, number).await.map_err(cannot)?;
    call.empty(StatusCode::NO_CONTENT).await
}

pub(super) async fn pause(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    d.set_paused(&d.container(id)?, true).await?;
    call.empty(StatusCode::NO_CONTENT).await
}

pub(super) async fn unpause(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    d.set_paused(&d.container(id)?, false).await?;
    call.empty(StatusCode::NO_CONTENT).await
}

pub(super) async fn rename(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let name = call.query.text("name").to_owned();
    if name.is_empty() {
        return Err(ApiError::bad("Neither old nor new names may be empty"));
    }
    let container = d.container(id)?;
    d.rename(&container, &name).await?;
    call.empty(StatusCode::NO_CONTENT).await
}

pub(super) async fn remove(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    if call.query.flag("link") {
        d.unlink(id).await?;
        return call.empty(StatusCode::NO_CONTENT).await;
    }
    let force = call.query.flag("force");
    let volumes = call.query.flag("v");
    let container = d.find_linked(id)?;
    d.remove(&container, force, volumes).await?;
    call.empty(StatusCode::NO_CONTENT).await
}

/// Waits for a container to stop or be removed. The waiter is registered before the response headers are sent, so a
/// client that has received the headers can start the container without missing its exit.
pub(super) async fn wait(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let condition = call.query.text("condition").to_owned();
    if !matches!(condition.as_str(), "" | "not-running" | "next-exit" | "removed") {
        return Err(ApiError::bad(format!("invalid condition: {condition:?}")));
    }
    let container = d.container(id)?;
    let exits = container.view().state.exits;
    let done = move |state: &State| match condition.as_str() {
        "next-exit" => state.exits > exits || state.is_removed(),
        "removed" => state.is_removed() || state.removal_error.is_some(),
        _ => state.exits > exits || !state.is_running(),
    };
    let _waiter = (call.query.text("condition") == "removed").then(|| container.expect_removal());
    let mut reply = call.ex.stream(StatusCode::OK, "application/json").await?;
    let ended = tokio::select! {
        ended = container.wait_until(done) => ended,
        () = reply.closed() => return Ok(()),
    };
    let error = ended.removal_error.map_or(Value::Null, |message| json!({ "Message": message }));
    let body = json!({ "Error": error, "StatusCode": ended.last_exit_code });
    reply.send(format!("{body}\n").as_bytes()).await?;
    Ok(reply.end().await?)
}

pub(super) async fn prune(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let filters = Filters::parse(call.query.text("filters"))?;
    filters.check(&["label", "label!", "until"])?;
    let until = filters.until(clock::now())?;
    let mut gone = Vec::new();
    let mut freed = 0;
    for container in d.containers() {
        let record = container.view().clone();
        let labels = record.config.labels.clone().unwrap_or_default();
        let wanted = !record.state.is_running()
            && until.is_none_or(|u| record.created < u)
            && filters.labels("label", &labels)
            && filters.not_labels("label!", &labels);
        if !wanted {
            continue;
        }
        let sizing = d.clone();
        let sized = record.clone();
        let size = blocking(move || sizing.sizes(&sized)).await.map_or(0, |s| s.0);
        if d.remove(&container, false, false).await.is_ok() {
            freed += size;
            gone.push(record.id);
        }
    }
    d.emit_pruned("container", freed);
    let deleted = if gone.is_empty() { Value::Null } else { json!(gone) };
    call.ok_json(&json!({ "ContainersDeleted": deleted, "SpaceReclaimed": freed })).await
}

pub(super) async fn update(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let update: Update = call.json().await?;
    let update = if call.at_least(40) { update } else { update.without_pids_limit() };
    let container = d.container(id)?;
    let warnings = d.update(&container, update).await?;
    let shown = if warnings.is_empty() { Value::Null } else { json!(warnings) };
    call.ok_json(&json!({ "Warnings": shown })).await
}
