//! Where the result of a build goes: into the image store, or to the client as a directory or an archive.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use engine_build::solve::Solved;
use engine_image::archive::{self, PackMode};
use engine_image::{ImageId, Reference};

use crate::files;
use crate::messages::control::Typed;
use crate::messages::session::Data;
use crate::progress::{Reporter, Step};
use crate::session::SessionClient;
use engine_grpc::{Receiver, Sender, Status};

/// Attributes that are honoured, or that ask for what the engine does anyway.
const KNOWN_ATTRIBUTES: [&str; 6] =
    ["name", "push", "unpack", "store", "buildinfo-attrs", "attestation-inline"];

/// The outputs of one build.
pub(crate) struct Exports {
    exporters: Vec<Typed>,
    inline_cache: bool,
}

/// The image that a build has stored.
pub(crate) struct Stored {
    pub(crate) id: ImageId,
    names: Vec<String>,
}

impl Stored {
    /// What `--metadata-file` and `--iidfile` are written from.
    pub(crate) fn response(&self) -> BTreeMap<String, String> {
        let ids =
            ["containerimage.digest", "containerimage.config.digest"].map(|key| (key, self.id.to_string()));
        let names = (!self.names.is_empty()).then(|| ("image.name", self.names.join(",")));
        ids.into_iter().chain(names).map(|(key, value)| (key.to_owned(), value)).collect()
    }
}

impl Exports {
    /// Checks everything that can be checked before the build.
    pub(crate) fn new(exporters: Vec<Typed>, cache_exports: &[Typed]) -> Result<Exports, String> {
        for exporter in &exporters {
            match exporter.kind.as_str() {
                "moby" | "image" => drop(names(exporter)?),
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

    /// buildx passes `push` on but pushes by itself afterwards. Other clients would wait for the engine to do it.
    pub(crate) fn refuse_push(&self) -> Result<(), String> {
        match self.exporters.iter().any(|it| it.attributes.get("push").is_some_and(|push| push == "true")) {
            true => Err("the output option push is not supported: build the image, then push it".into()),
            false => Ok(()),
        }
    }

    pub(crate) async fn run(
        &self,
        solved: &Arc<Solved>,
        client: &SessionClient,
        reporter: &Reporter,
    ) -> Result<Option<Stored>, Status> {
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
                _ => self.store(solved, exporter, &step).await.map(|image| stored = Some(image)),
            };
            step.finish(result)?;
        }
        Ok(stored)
    }

    async fn store(&self, solved: &Arc<Solved>, exporter: &Typed, step: &Step<'_>) -> Result<Stored, Status> {
        let references = names(exporter)?;
        let names: Vec<String> =
            references.iter().map(|name| name.clone().with_default_tag().canonical()).collect();
        let (solved, tags, inline_cache) = (solved.clone(), names.clone(), self.inline_cache);
        let id = tokio::task::spawn_blocking(move || solved.store_image(&tags, inline_cache))
            .await?
            .map_err(crate::progress::status_of)?;
        step.done("exporting layers", 0);
        step.done(format!("writing image {id}"), 0);
        let names: Vec<String> = references.iter().map(Reference::canonical).collect();
        for name in &names {
            step.done(format!("naming to {name}"), 0);
        }
        Ok(Stored { id, names })
    }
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

/// Sends the result's files to the client's output at this position.
async fn send(
    solved: &Arc<Solved>,
    client: &SessionClient,
    position: usize,
    as_archive: bool,
    step: &Step<'_>,
) -> Result<(), Status> {
    let solved = solved.clone();
    let root =
        tokio::task::spawn_blocking(move || solved.files()).await?.map_err(crate::progress::status_of)?;
    let metadata = [("buildkit-attachable-exporter-id".to_owned(), position.to_string())];
    let (sender, mut receiver) =
        client.channel()?.open("/moby.filesync.v1.FileSend/DiffCopy", &metadata).await?;
    let (text, bytes) = match as_archive {
        true => ("sending tarball", send_archive(root, &sender, &mut receiver).await?),
        false => ("copying files", files::send_tree(root, &sender, &mut receiver).await?),
    };
    sender.close();
    receiver.end().await?;
    step.done(text, bytes);
    Ok(())
}

/// Returns the bytes sent.
async fn send_archive(root: OwnedFd, sender: &Sender, receiver: &mut Receiver) -> Result<u64, Status> {
    let (mut pipe, mut pieces) = engine_image::pipe::pipe_out();
    // Ends with the archive, or when `pieces` is dropped.
    let packing = tokio::task::spawn_blocking(move || {
        let mut writer = archive::Writer::new(&mut pipe);
        archive::pack(root.as_fd(), PackMode::Tree, &mut writer)?;
        writer.finish()?.flush()
    });
    let mut bytes = 0;
    while let Some(Ok(data)) = pieces.recv().await {
        bytes += data.len() as u64;
        if let Err(error) = sender.send(&Data { data }).await {
            // The client says why it stopped reading.
            return receiver.end().await.and(Err(error));
        }
    }
    packing.await?.map_err(|error| format!("could not pack the result: {error}"))?;
    Ok(bytes)
}
