//! Implements the `moby.buildkit.v1.Control` service, which covers workers, jobs and their progress, tunnelled sessions
//! and the cache.

use engine_image::Platform;

use crate::messages::control::{
    self, DiskUsageRequest, DiskUsageResponse, InfoResponse, ListWorkersResponse, PruneRequest, Version,
    Worker,
};
use crate::messages::progress::StatusRequest;
use crate::session::{self, SessionHead};
use crate::usage::{PruneOptions, RecordFilter};
use crate::{BuildKit, emulators, job};
use engine_grpc::{self as grpc, Call, Code, Status};

/// The BuildKit version that the engine reports. This BuildKit release is the reference for the engine's behaviour.
const VERSION: &str = "v0.13.2+rmachine";
/// The buffer size of a tunnelled session, in bytes per direction.
const TUNNEL_BUFFER: usize = 256 * 1024;

pub(crate) async fn handle(buildkit: &BuildKit, method: &str, call: &mut Call) -> Result<(), Status> {
    let Call { sender, receiver, metadata, .. } = call;
    match method {
        "ListWorkers" => sender.send(&ListWorkersResponse { workers: vec![worker(buildkit)] }).await,
        "Info" => sender.send(&InfoResponse { version: Some(version()) }).await,
        "Solve" => sender.send(&job::solve(buildkit, receiver.expect().await?).await?).await,
        "Status" => {
            let request: StatusRequest = receiver.expect().await?;
            let feed = buildkit.state.feeds.wait(&request.id).await?;
            let updates = feed.lock().expect("no code panics holding it").take();
            let mut updates = updates.ok_or_else(|| Status::failed("another client follows this build"))?;
            while let Some(update) = updates.next().await {
                sender.send(&update).await?;
            }
            Ok(())
        }
        "Session" => {
            let head =
                SessionHead::from_headers(metadata).ok_or_else(|| Status::failed("the session has no ID"))?;
            let (near, far) = tokio::io::duplex(TUNNEL_BUFFER);
            tokio::select! {
                result = session::serve(&buildkit.state, head, near) => result,
                result = grpc::relay(far, sender, receiver, || false) => result,
            }
        }
        "DiskUsage" => {
            let filter = RecordFilter::parse(&receiver.expect::<DiskUsageRequest>().await?.filters)?;
            let buildkit = buildkit.clone();
            let records = tokio::task::spawn_blocking(move || buildkit.usage()).await?;
            let records = records.iter().filter(|record| filter.matches(record)).map(Into::into).collect();
            sender.send(&DiskUsageResponse { records }).await
        }
        "Prune" => {
            let options = PruneOptions::try_from(receiver.expect::<PruneRequest>().await?)?;
            let buildkit = buildkit.clone();
            for record in tokio::task::spawn_blocking(move || buildkit.prune(&options)).await? {
                sender.send(&control::UsageRecord::from(&record)).await?;
            }
            Ok(())
        }
        _ => Err(Status::new(Code::Unimplemented, format!("{method}: this engine keeps no build history"))),
    }
}

/// Describes the engine's worker to clients.
///
/// The description includes a snapshotter label, because buildx requests multi-platform builds only from a worker with
/// that label. The label has two side effects: buildx leaves pushing to the engine, and no longer rejects the output
/// types and cache exports that the engine does not support.
pub(crate) fn worker(buildkit: &BuildKit) -> Worker {
    let gateways: Vec<String> = buildkit.engine.host_gateways().iter().map(ToString::to_string).collect();
    let labels = [("snapshotter", "overlayfs".to_owned()), ("moby.host-gateway-ip", gateways.join(","))];
    let labels = labels.into_iter().filter(|(_, value)| !value.is_empty());
    let mut platforms = vec![Platform::here(), Platform::best_here()];
    platforms.dedup();
    let compat = cfg!(target_arch = "x86_64").then_some("linux/386");
    for other in compat.into_iter().chain(emulators::platforms()).flat_map(Platform::parse) {
        if !platforms.contains(&other) {
            platforms.push(other);
        }
    }
    let platform =
        |Platform { os, architecture, variant, .. }| control::Platform { architecture, os, variant };
    Worker {
        id: "engine".into(),
        labels: labels
            .map(|(name, value)| (format!("org.mobyproject.buildkit.worker.{name}"), value))
            .collect(),
        platforms: platforms.into_iter().map(platform).collect(),
        version: Some(version()),
    }
}

fn version() -> Version {
    Version { package: "rmachine".into(), version: VERSION.into() }
}
