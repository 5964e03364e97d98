//! `/_node/*`: the calls of the machine's swarm agent, as `engine-node-api` describes them.

use std::sync::Arc;

use engine_daemon::{Daemon, blocking};
use engine_node_api::File;
use engine_node_api::encryption::PublicKeys;
use http::StatusCode;
use serde::de::DeserializeOwned;

use super::call::{ApiError, ApiResult, Call};

/// The maximum size of a request body. A task may have dozens of configs of a megabyte each.
const BODY_LIMIT: usize = 128 << 20;

pub(super) async fn body<T: DeserializeOwned>(call: &mut Call<'_>) -> Result<T, ApiError> {
    let bytes = call.ex.body(BODY_LIMIT).await?;
    serde_json::from_slice(&bytes).map_err(|error| ApiError::bad(format!("invalid request body: {error}")))
}

pub(super) async fn set_networks(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let desired = body(call).await?;
    let errors = d.apply_swarm_networks(desired).await?;
    call.ok_json(&errors).await
}

pub(super) async fn set_keys(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let daemon = d.clone();
    let keys = body::<PublicKeys>(call).await?;
    let own = blocking(move || daemon.set_public_keys(&keys)).await?;
    call.ok_json(&own).await
}

pub(super) async fn clear_networks(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    d.leave_swarm_networks().await?;
    call.empty(StatusCode::NO_CONTENT).await
}

pub(super) async fn drain(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    d.drain_swarm_tasks().await?;
    call.empty(StatusCode::NO_CONTENT).await
}

pub(super) async fn close(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    d.close_routing_mesh().await?;
    call.empty(StatusCode::NO_CONTENT).await
}

pub(super) async fn attachments(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let mut attachments = d.attachments();
    let mut reply = call.ex.stream(StatusCode::OK, "application/json").await?;
    loop {
        let line =
            serde_json::to_string(&*attachments.borrow_and_update()).map_err(std::io::Error::from)? + "\n";
        reply.send(line.as_bytes()).await?;
        tokio::select! {
            _ = attachments.changed() => {}
            () = reply.closed() => return Ok(()),
        }
    }
}

pub(super) async fn set_files(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let files: Vec<File> = body(call).await?;
    let writable = call.query.all("writable").map(str::to_owned).collect();
    d.provide_files_with_writable(name, files, writable).await?;
    call.empty(StatusCode::NO_CONTENT).await
}

pub(super) async fn ports(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let daemon = d.clone();
    let ports = blocking(move || Ok(daemon.ingress_ports())).await?;
    call.ok_json(&ports).await
}

pub(super) async fn volumes(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let daemon = d.clone();
    let holdings = blocking(move || daemon.volume_holdings()).await?;
    call.ok_json(&holdings).await
}

pub(super) async fn change_volume(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    d.change_volume(body(call).await?).await?;
    call.empty(StatusCode::NO_CONTENT).await
}

pub(super) async fn stage_volume(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let daemon = d.clone();
    let name = name.to_owned();
    let path = blocking(move || daemon.stage_volume(&name)).await?;
    call.ok_json(&path).await
}

pub(super) async fn pod_containers(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    call.ok_json(&d.pod_containers()).await
}

pub(super) async fn pause_pod_container(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    d.set_pod_container_paused(id, true).await?;
    call.empty(StatusCode::NO_CONTENT).await
}

pub(super) async fn unpause_pod_container(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    d.set_pod_container_paused(id, false).await?;
    call.empty(StatusCode::NO_CONTENT).await
}
