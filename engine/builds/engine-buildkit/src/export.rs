//! Exports the result of a build. It can be stored as an image, pushed to a registry, or sent to the client as a
//! directory or an archive.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, OnceLock};

use engine_build::solve::{Client, Solved};
use engine_image::archive::{self, PackMode};
use engine_image::{Event, ImageId, Lease, Reference};

use crate::messages::control::Typed;
use crate::messages::session::Data;
use crate::progress::{Reporter, Step};
use crate::session::SessionClient;
use crate::{Engine, files};
use engine_grpc::{Receiver, Sender, Status};

/// The exporter attributes that the engine implements or that match its default behaviour.
const KNOWN_ATTRIBUTES: [&str; 7] =
    ["name", "push", "unpack", "store", "buildinfo-attrs", "attestation-inline", "prefer-image-digest"];

/// The outputs of one build.
pub(crate) struct Exports {
    exporters: Vec<Typed>,
    inline_cache: bool,
}

/// The image that a build has stored.
pub(crate) struct Stored {
    pub(crate) id: ImageId,
    names: Vec<String>,
    /// The digest of the pushed manifest or index.
    pushed: Option<String>,
}

impl Stored {
    /// Returns the metadata from which the client writes `--metadata-file` and `--iidfile`.
    pub(crate) fn response(&self) -> BTreeMap<String, String> {
        let digest = self.pushed.clone().unwrap_or_else(|| self.id.to_string());
        let ids = [("containerimage.digest", digest), ("containerimage.config.digest", self.id.to_string())];
        let names = (!self.names.is_empty()).then(|| ("image.name", self.names.join(",")));
        ids.into_iter().chain(names).map(|(key, value)| (key.to_owned(), value)).collect()
    }
}

impl Exports {
    /// Validates the requested outputs and cache exports, as far as that is possible before the build runs.
    pub(crate) fn new(exporters: Vec<Typed>, cache_exports: &[Typed]) -> Result<Exports, String> {
        for exporter in &exporters {
            match exporter.kind.as_str() {
                "moby" | "image" => {
                    if names(exporter)?.is_empty() && pushes(exporter) {
                        return Err("the image needs a name to be pushed: pass --tag".into());
                    }
                }
                "local" | "tar" => {}
                other => {
                    return Err(format!(
                        "the output type {other:?} is not supported: use image, local or tar"
                    ));
                }
            }
        }
        if let Some(export) = cache_exports.iter().find(|export| export.kind != "inline") {
            return Err(format!("--cache-to type={} is not supported: use type=inline", export.kind));
        }
        Ok(Exports { exporters, inline_cache: !cache_exports.is_empty() })
    }

    pub(crate) async fn run(
        &self,
        engine: &dyn Engine,
        solved: &Arc<Solved>,
        client: &SessionClient,
        reporter: &Reporter,
    ) -> Result<Option<Stored>, Status> {
        let lease = Arc::new(engine.solver().store().lease());
        let mut stored = None;
        for (position, exporter) in self.exporters.iter().enumerate() {
            let step = reporter.step(match exporter.kind.as_str() {
                "local" => "exporting to client directory",
                "tar" => "exporting to client tarball",
                _ => "exporting to image",
            });
            for name in exporter.attributes.keys().filter(|name| !KNOWN_ATTRIBUTES.contains(&name.as_str())) {
                step.warn(format!("the output option {name} has no effect on this engine"));
            }
            let result = match exporter.kind.as_str() {
                kind @ ("local" | "tar") => send(solved, client, position, kind == "tar", &step).await,
                _ => {
                    self.store(lease.clone(), solved, exporter, &step).await.map(|image| stored = Some(image))
                }
            };
            step.finish(result)?;
            if let (Some(image), "moby" | "image", true) =
                (&mut stored, exporter.kind.as_str(), pushes(exporter))
            {
                for reference in names(exporter)? {
                    image.pushed = push(engine, reference.with_default_tag(), client, reporter).await?;
                }
            }
        }
        Ok(stored)
    }

    async fn store(
        &self,
        lease: Arc<Lease>,
        solved: &Arc<Solved>,
        exporter: &Typed,
        step: &Step<'_>,
    ) -> Result<Stored, Status> {
        let references = names(exporter)?;
        let names: Vec<String> =
            references.iter().map(|name| name.clone().with_default_tag().canonical()).collect();
        let solved = solved.clone();
        let tags = names.clone();
        let inline_cache = self.inline_cache;
        let id = tokio::task::spawn_blocking(move || solved.store_image_leased(&lease, &tags, inline_cache))
            .await?
            .map_err(crate::progress::status_of)?;
        step.done("exporting layers", 0);
        step.done(format!("writing image {id}"), 0);
        let names: Vec<String> = references.iter().map(Reference::canonical).collect();
        for name in &names {
            step.done(format!("naming to {name}"), 0);
        }
        Ok(Stored { id, names, pushed: None })
    }
}

fn pushes(exporter: &Typed) -> bool {
    let value = exporter.attributes.get("push").map(|value| value.to_ascii_lowercase());
    matches!(value.as_deref(), Some("true" | "t" | "1"))
}

/// Pushes an image, and returns the digest of its manifest or index.
async fn push(
    engine: &dyn Engine,
    reference: Reference,
    client: &SessionClient,
    reporter: &Reporter,
) -> Result<Option<String>, Status> {
    let name = reference.canonical();
    let step = reporter.step(&format!("pushing {name}"));
    let auth = client.credentials(reference.domain()).await;
    let digest = Arc::new(OnceLock::<String>::new());
    let show = step.uploads();
    let reported = digest.clone();
    let sink = move |event: Event| {
        show(&event);
        if let Event::Aux { value, .. } = event {
            reported.get_or_init(|| value["Digest"].as_str().unwrap_or_default().to_owned());
        }
    };
    let pushed = engine.push(reference, auth, Arc::new(sink)).await;
    if let Some(digest) = digest.get() {
        step.done(format!("pushing manifest for {name}@{digest}"), 0);
    }
    step.finish(pushed.map_err(|reason| Status::failed(format!("failed to push {name}: {reason}"))))?;
    Ok(digest.get().cloned())
}

fn names(exporter: &Typed) -> Result<Vec<Reference>, String> {
    let parse = |name: &str| match Reference::parse(name) {
        Ok(reference) if reference.digest().is_some() => {
            Err(format!("invalid tag {name:?}: it has a digest"))
        }
        Ok(reference) => Ok(reference),
        Err(error) => Err(format!("invalid tag {name:?}: {error}")),
    };
    let names = exporter.attributes.get("name").map(String::as_str).unwrap_or_default();
    names.split(',').filter(|name| !name.is_empty()).map(parse).collect()
}

/// Sends the result's files to the client. `position` is the index of the output that receives them. In a
/// multi-platform build, each platform gets a directory.
async fn send(
    solved: &Arc<Solved>,
    client: &SessionClient,
    position: usize,
    as_archive: bool,
    step: &Step<'_>,
) -> Result<(), Status> {
    let solved = solved.clone();
    let roots = tokio::task::spawn_blocking(move || roots(&solved)).await??;
    let metadata = [("buildkit-attachable-exporter-id".to_owned(), position.to_string())];
    let (sender, mut receiver) =
        client.channel()?.open("/moby.filesync.v1.FileSend/DiffCopy", &metadata).await?;
    let (text, bytes) = match as_archive {
        true => ("sending tarball", send_archive(roots, &sender, &mut receiver).await?),
        false => ("copying files", files::send_trees(roots, &sender, &mut receiver).await?),
    };
    sender.close();
    receiver.end().await?;
    step.done(text, bytes);
    Ok(())
}

/// Opens the root of each platform's result, sorted by output directory name. The name is empty in a single-platform
/// build. Blocks.
fn roots(solved: &Solved) -> Result<Vec<(String, OwnedFd)>, Status> {
    let is_alone = solved.platforms().count() == 1;
    let mut roots = Vec::new();
    for (platform, one) in solved.platforms() {
        let name = if is_alone { String::new() } else { platform.replace('/', "_") };
        roots.push((name, one.files().map_err(crate::progress::status_of)?));
    }
    roots.sort_by(|(a, _), (b, _)| a.cmp(b));
    Ok(roots)
}

/// Sends the result as an archive, and returns the number of bytes sent.
async fn send_archive(
    roots: Vec<(String, OwnedFd)>,
    sender: &Sender,
    receiver: &mut Receiver,
) -> Result<u64, Status> {
    let (mut pipe, mut pieces) = engine_image::pipe::pipe_out();
    // The task ends when the archive is complete or `pieces` is dropped.
    let packing = tokio::task::spawn_blocking(move || {
        let mut writer = archive::Writer::new(&mut pipe);
        for (name, root) in roots {
            match name.as_str() {
                "" => archive::pack(root.as_fd(), PackMode::Tree, &mut writer)?,
                name => archive::pack_entry(root.as_fd(), ".".as_ref(), name.as_ref(), &mut writer)?,
            }
        }
        writer.finish()?.flush()
    });
    let mut bytes = 0;
    while let Some(Ok(data)) = pieces.recv().await {
        bytes += data.len() as u64;
        if let Err(error) = sender.send(&Data { data }).await {
            // Prefer the client's error, which explains why it stopped reading.
            return receiver.end().await.and(Err(error));
        }
    }
    packing.await?.map_err(|error| format!("could not pack the result: {error}"))?;
    Ok(bytes)
}
