//! Resolves the base images and the `--cache-from` images of a build.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine_image::{DiffId, Digest, Image, ImageConfig, Lease, Platform, Reference};
use serde::{Deserialize, Serialize};

use super::report::Running;
use super::{Progress, ProgressSink, Purpose, Request, Runner, Snapshot, Source};
use crate::plan::ImageName;

/// The base image of a stage.
#[derive(Clone)]
pub(super) struct Base {
    pub config: ImageConfig,
    pub snapshot: Snapshot,
    /// The name shown in the `FROM` line of the progress output.
    pub shown: String,
}

/// Resolves a base image, or the named context that replaces the image.
pub(super) async fn resolve(
    runner: &Runner,
    request: &Request,
    image: &ImageName,
    progress: &ProgressSink,
) -> Result<Base, String> {
    let (name, label) = match request.named_contexts.get(&image.name) {
        Some(Source::Solved(solved)) => {
            let wanted = Platform::parse(&image.platform).unwrap_or_else(|_| Platform::best_here());
            let solved = solved.for_platform(&wanted).ok_or_else(|| {
                format!(
                    "the target behind {} is not built for {wanted}: add that to its platforms",
                    image.name
                )
            })?;
            return Ok(Base {
                config: solved.image.clone(),
                snapshot: solved.snapshot.clone(),
                shown: image.name.clone(),
            });
        }
        Some(Source::Image(name)) => (name, format!("[context {}]", image.name)),
        _ => (&image.name, "[internal]".to_owned()),
    };
    let shown = Reference::parse(name)
        .map_or_else(|_| name.clone(), |reference| reference.with_default_tag().canonical());
    let running = Running::start(progress, format!("{label} load metadata for {shown}"));
    // The lease protects the image until the snapshot holds its layers.
    let images = runner.store().lease();
    let found =
        find(runner, &images, Purpose::Base, name, &image.platform, request.options.pull, &running).await;
    if let (Ok(found), Ok(wanted)) = (&found, Platform::parse(&image.platform))
        && !wanted.runs(&found.platform())
    {
        let message = format!(
            "InvalidBaseImagePlatform: the base image {name} is for {}, but this stage is built for {wanted}",
            found.platform()
        );
        progress(Progress::Warning { vertex: running.digest(), message, location: None });
    }
    let image = running
        .finish(found)
        .map_err(|reason| format!("{name}: failed to resolve source metadata for {shown}: {reason}"))?;
    let snapshot = Snapshot::of(runner.store(), &image.config.rootfs.diff_ids)?;
    Ok(Base { config: image.config.with_full_history(), snapshot, shown })
}

/// Returns the local image if it matches the platform. Otherwise, or if `pull` is set, pulls the image.
async fn find(
    runner: &Runner,
    images: &Lease,
    purpose: Purpose,
    name: &str,
    platform: &str,
    pull: bool,
    running: &Running,
) -> Result<Arc<Image>, String> {
    let platform = Some(platform).filter(|text| !text.is_empty()).map(Platform::parse).transpose();
    let platform = platform.map_err(|error| error.report())?;
    let local = images.lookup(name).ok();
    let wanted = platform.clone().unwrap_or_else(Platform::best_here);
    let usable = if pull { None } else { local.clone() };
    let usable = usable.and_then(|image| images.for_platform(image, &wanted));
    // If a 64-bit platform was requested explicitly, a local 32-bit image is used only if no better image can be
    // pulled.
    let is_meant =
        |image: &&Arc<Image>| platform.is_none() || image.config.architecture == wanted.architecture;
    if let Some(image) = usable.as_ref().filter(is_meant) {
        return Ok(image.clone());
    }
    let pulled = async {
        let reference = Reference::parse(name).map_err(|error| error.to_string())?.with_default_tag();
        let auth = runner.client.credentials(reference.domain()).await;
        let engine = &runner.solver.engine;
        let id = engine
            .pull_leased(images, purpose, &reference, &auth, platform.as_ref(), running.events())
            .await?;
        images.image(&id).ok_or_else(|| "the image has been removed".to_owned())
    };
    match (pulled.await, local) {
        // The pull failed, so use the only image of this name, such as one that was built locally for another platform.
        (Err(_), Some(image)) if !pull && platform.is_none() => Ok(image),
        (pulled, _) => pulled.or_else(|error| usable.ok_or(error)),
    }
}

/// The inline cache in an image's configuration, which lists the image's steps by their definition keys.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct InlineCache {
    #[serde(default, rename = "rmachine.build.cache.v1")]
    pub steps: BTreeMap<Digest, InlineStep>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct InlineStep {
    /// The key of the snapshot that the step ran on.
    pub parent: Digest,
    pub layer: DiffId,
    /// The creation time, in nanoseconds since 1970.
    pub created: u64,
}

/// Returns the cached steps of the `--cache-from` images, each with its definition key. An unavailable image is
/// reported and skipped.
pub(super) async fn import(runner: &Runner, progress: &ProgressSink) -> Vec<(Digest, InlineStep)> {
    let options = &runner.options;
    if options.no_cache {
        return Vec::new();
    }
    let one = async |name: &String| {
        let running = Running::start(progress, format!("importing cache manifest from {name}"));
        let images = runner.store().lease();
        let found =
            find(runner, &images, Purpose::Cache, name, &options.platform, options.pull, &running).await;
        let image = running.finish(found).ok()?;
        let cache: InlineCache = serde_json::from_slice(&image.raw).ok()?;
        // Ignore cache entries that refer to layers outside this image.
        let layers = image.config.rootfs.diff_ids.clone();
        Some(cache.steps.into_iter().filter(|(_, step)| layers.contains(&step.layer)).collect::<Vec<_>>())
    };
    let mut steps = Vec::new();
    for name in &options.cache_from {
        steps.extend(one(name).await.unwrap_or_default());
    }
    steps
}
