//! The entry points for BuildKit's clients: `/grpc`, `/session` and `POST /build?version=2`.

use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use engine_build::solve::Solver;
use engine_build::{BoxFuture, BuildOptions};
use engine_buildkit::{BuildKit, HttpBuild, SessionHead, State};
use engine_daemon::Daemon;
use engine_http::{BoxRead, BoxWrite};
use engine_image::registry::{Auth, AuthConfigs};
use engine_image::{Event, Reference, Sink};
use http::StatusCode;
use serde::Serialize;
use serde_json::json;
use tokio::io::Join;

use super::call::{ApiError, ApiResult, Call};
use super::prometheus::Metrics;
use super::transfer::body_pipe;

/// The number of progress messages buffered for the client.
const QUEUE: usize = 64;

/// Creates the engine's BuildKit front end. Call it only once, at startup, because it deletes the contexts of earlier
/// builds.
pub(super) fn open(daemon: &Arc<Daemon>, metrics: &Arc<Metrics>) -> BuildKit {
    let state = State::new(daemon.config().data_root.join("build-contexts"));
    BuildKit::new(state, Arc::new(Backend { daemon: daemon.clone(), metrics: metrics.clone() }))
}

struct Backend {
    daemon: Arc<Daemon>,
    metrics: Arc<Metrics>,
}

impl engine_buildkit::Engine for Backend {
    fn solver(&self) -> Solver {
        self.daemon.solver()
    }

    fn host_gateways(&self) -> Vec<IpAddr> {
        self.daemon.host_gateways()
    }

    fn push(
        &self,
        reference: Reference,
        auth: Auth,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move { self.daemon.push(reference, auth, sink).await.map_err(|error| error.message) })
    }

    fn count_build(&self, succeeded: bool) {
        self.metrics.note_build_started();
        self.metrics.note_build_ended(succeeded);
    }
}

pub(super) async fn grpc(_: &Daemon, call: &mut Call<'_>) -> ApiResult {
    check_upgrade(call)?;
    let transport = upgrade(call, false).await?;
    call.api.buildkit.serve_control(transport).await;
    Ok(())
}

pub(super) async fn session(_: &Daemon, call: &mut Call<'_>) -> ApiResult {
    check_upgrade(call)?;
    let head = SessionHead::from_headers(&call.ex.head.headers)
        .ok_or_else(|| ApiError::bad("the header X-Docker-Expose-Session-Uuid is missing"))?;
    let transport = upgrade(call, true).await?;
    call.api.buildkit.serve_session(head, transport).await;
    Ok(())
}

fn check_upgrade(call: &Call<'_>) -> ApiResult {
    match call.ex.head.header("upgrade") {
        Some("h2c") => Ok(()),
        None | Some("") => Err(ApiError::bad("no upgrade proto in request")),
        Some(other) => Err(ApiError::bad(format!("protocol {other} not supported"))),
    }
}

async fn upgrade(
    call: &mut Call<'_>,
    engine_speaks_first: bool,
) -> Result<Join<BoxRead, BoxWrite>, ApiError> {
    // Consume any request body, so that it is not read as HTTP/2.
    call.ex.body(1 << 20).await?;
    let (reader, writer, mut head) = call.ex.upgrade("h2c", &[]).await?.into_parts();
    if engine_speaks_first {
        head.wait().await;
    }
    Ok(tokio::io::join(reader, writer))
}

pub(super) async fn build(call: &mut Call<'_>) -> ApiResult {
    let buildkit = &call.api.buildkit;
    let id = call.query.text("buildid").to_owned();
    if let Some(id) = id.strip_prefix("upload-request:") {
        buildkit.upload(id, Box::new(body_pipe(call).await?)).await.map_err(ApiError::bad)?;
        return call.empty(StatusCode::OK).await;
    }
    let shared = call.query.pairs().filter(|(name, _)| !matches!(*name, "version" | "outputs"));
    let mut build = HttpBuild::default();
    build.options = BuildOptions::from_query(shared).map_err(|error| ApiError::bad(error.to_string()))?;
    build.id = id;
    build.session = call.query.text("session").to_owned();
    build.outputs = call.query.text("outputs").to_owned();
    build.auths = AuthConfigs::from_header(call.ex.head.header("x-registry-config").unwrap_or_default());
    if build.options.remote.is_empty() {
        build.body = Some(Box::new(body_pipe(call).await?));
    } else {
        call.ex.body(1 << 20).await?;
    }
    let quiet = build.options.quiet;

    let (trace, mut traces) = tokio::sync::mpsc::channel::<Vec<u8>>(QUEUE);
    let mut reply = call.ex.stream(StatusCode::OK, "application/json").await?;
    let report = async {
        loop {
            let update = tokio::select! {
                update = traces.recv() => update,
                () = reply.closed() => return Err(std::io::ErrorKind::ConnectionAborted.into()),
            };
            match update {
                None => return Ok(()),
                Some(_) if quiet => {}
                Some(update) => {
                    reply
                        .send(&line(&json!({ "id": "moby.buildkit.trace", "aux": STANDARD.encode(update) })))
                        .await?;
                }
            }
        }
    };
    // A client that leaves cancels its build.
    let building = async { std::io::Result::Ok(buildkit.build(build, trace).await) };
    let last = match tokio::try_join!(building, report)?.0 {
        Ok(None) => Vec::new(),
        Ok(Some(image)) if quiet => line(&Event::stream(format!("{image}\n"))),
        Ok(Some(image)) => line(&json!({ "id": "moby.image.id", "aux": { "ID": image.to_string() } })),
        Err(message) => line(&Event::Error { message, code: None }),
    };
    reply.send(&last).await?;
    Ok(reply.end().await?)
}

fn line(message: &impl Serialize) -> Vec<u8> {
    let mut bytes = serde_json::to_vec(message).unwrap_or_default();
    bytes.extend_from_slice(b"\r\n");
    bytes
}
