//! Keeps the images that `rmachine image push` has sent, and that services use, in the bucket.
//!
//! The leader saves them after each upload of the store. All are in one repository, so builds share their layers. Each
//! has a snapshot with the image's id as its tag, whose time says when a service last used it. A machine loads an image
//! when one of its tasks lacks it. Only the leader writes, so that no worker can plant an image on other machines.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use backup_core::Upload;
use backup_core::volumes::expired_images;
use engine_client::{Client, Request};
use http::StatusCode;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use restic_format::{Error, Repository, Snapshot, Writer};
use serde::Deserialize;
use stall_timeout::StallTimeout;
use swarm_agent::ImageSource;
use swarm_core::platforms::image_architecture;
use swarm_store::keys;
use time::OffsetDateTime;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;
use tokio_stream::StreamExt as _;
use tokio_util::io::ReaderStream;
use volume_copy::Progress;

use super::bucket::directly;
use super::calls::{Access, Call};
use super::restore::{check_space, empty};
use super::storage::{Bridge, failed};
use crate::swarm::{Node, Result};

/// The only file of a snapshot, in the format of `docker save`. It names no tag.
const ARCHIVE: &str = "image.tar";
/// How long the engine may be silent while it packs or unpacks an image.
const STALL_TIMEOUT: Duration = Duration::from_mins(10);
const BUFFER: usize = 256 << 10;

/// The repository of the images, as the leader uses it.
struct Library<'a> {
    upload: &'a Upload,
    repository: String,
    password: String,
    /// The leader's name in locks and snapshots. It includes the machine, since a former leader may still be writing.
    writer: String,
}

impl Library<'_> {
    async fn write<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Repository<'_>, &Writer<'_>) -> restic_format::Result<T> + Send + 'static,
    ) -> Result<T> {
        let password = self.password.clone();
        let name = self.writer.clone();
        let open = move |bridge: &Bridge| {
            let repository = Repository::open(bridge, &password)?;
            let repository =
                repository.ok_or_else(|| failed(anyhow::anyhow!("the bucket has lost the images")))?;
            work(&repository, &Writer::new(&repository, &name, &|| bridge.check()))
        };
        directly(&self.upload.bucket, &self.repository, open).await
    }
}

impl Node {
    /// Saves the pushed images that services use, and forgets those that no backup of the store needs any more. One
    /// image's failure does not keep the others from being saved.
    pub(crate) async fn save_images(
        &self,
        upload: &Upload,
        uploader: &str,
        oldest_store_backup: i64,
    ) -> Result<()> {
        let wanted = self.pushed_images_in_use().await?;
        let repository = self.image_repository().await?;
        if wanted.is_empty() && self.working_password(&upload.bucket, &repository).await?.is_none() {
            return Ok(());
        }
        let password = self.prepare_repository(upload, &repository).await?;
        let cluster = format!("rmachine-{uploader}-");
        let library =
            Library { upload, repository, password, writer: format!("{cluster}{}", self.machine()) };
        let saved = library.write(|repository, _| repository.snapshots()).await?;
        let mut outcome = Ok(());
        for (image, builds) in &wanted {
            let result = self.save_builds(&library, &saved, builds).await;
            outcome =
                outcome.and(result.with_context(|| format!("the store is saved, but not the image {image}")));
        }
        let prune = library.write(move |repository, writer| {
            let mut own = repository.snapshots()?;
            own.retain(|snapshot| snapshot.writer.starts_with(&cluster));
            let uses: Vec<_> =
                own.iter().map(|snapshot| (&snapshot.tags, snapshot.time.unix_timestamp())).collect();
            let expired: Vec<_> =
                expired_images(&uses, oldest_store_backup).iter().map(|it| own[*it].id).collect();
            if expired.is_empty() {
                return Ok(());
            }
            match writer.forget_and_prune(&expired) {
                // The next upload tries again.
                Err(Error::Locked(_)) => Ok(()),
                pruned => pruned,
            }
        });
        outcome.and(prune.await.context("the store is saved, but old images could not be deleted"))
    }

    /// Saves the builds of one image. The leader has only the build for its own architecture, so one must suffice.
    async fn save_builds(&self, library: &Library<'_>, saved: &[Snapshot], builds: &[String]) -> Result<()> {
        let mut count = 0;
        for id in builds {
            if let Some(snapshot) = newest_of(saved, id).map(|snapshot| snapshot.id) {
                library.write(move |_, writer| writer.renew(snapshot, OffsetDateTime::now_utc())).await?;
            } else if !self.save_build(library, id).await? {
                tracing::warn!(image = %id, "a pushed image is not backed up, because the leader lacks it");
                continue;
            }
            count += 1;
        }
        ensure!(count > 0, "the leader does not have it; push it again with `rmachine image push`");
        Ok(())
    }

    /// Returns false if the engine lacks the build.
    async fn save_build(&self, library: &Library<'_>, id: &str) -> Result<bool> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Image {
            size: u64,
        }
        let engine = Client::local(&self.membership.engine_socket(), STALL_TIMEOUT);
        let image: Image = match engine.json(&Request::get(format!("/images/{id}/json"))).await {
            Err(engine_client::Error::Status(StatusCode::NOT_FOUND, _)) => return Ok(false),
            image => image?,
        };
        let scratch = self.scratch("saved-image").await?;
        check_space(&scratch.0, image.size)?;
        export(&engine, id, &scratch.0.join(ARCHIVE)).await?;
        let directory = scratch.0.clone();
        let tags = vec![id.to_owned()];
        library.write(move |_, writer| writer.back_up(&directory, OffsetDateTime::now_utc(), tags)).await?;
        tracing::info!(image = %id, "image backed up");
        Ok(true)
    }

    /// Returns the ids of the builds of each pushed image that a service uses.
    async fn pushed_images_in_use(&self) -> Result<BTreeMap<String, Vec<String>>> {
        let names = self.control.read(|state| {
            let specs =
                state.services.values().filter_map(|it| it.spec.task_template.container_spec.as_ref());
            Ok(BTreeSet::from_iter(specs.map(|container| container.image.clone())))
        });
        let mut images = BTreeMap::new();
        for image in names.await? {
            let builds = self.builds(&image).await?;
            if !builds.is_empty() {
                images.insert(image, builds.into_values().collect());
            }
        }
        Ok(images)
    }

    /// Returns the ids of an image's pushed builds, by architecture.
    async fn builds(&self, image: &str) -> Result<BTreeMap<String, String>> {
        let Some(prefix) = keys::builds_of(image) else { return Ok(BTreeMap::new()) };
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let stored = self.membership.cluster.client().get_prefix(prefix.clone()).await?.kvs;
        Ok(stored.iter().map(|pair| (text(&pair.key[prefix.len()..]), text(&pair.value))).collect())
    }

    /// Returns the id of the build that `rmachine image push` would have sent to a machine of this architecture.
    pub(super) async fn build_for(&self, image: &str, architecture: &str) -> Result<Option<String>> {
        let builds = self.builds(image).await?;
        let fitting =
            builds.iter().find(|(it, _)| image_architecture(it) == image_architecture(architecture));
        Ok(fitting.or(builds.first_key_value()).map(|(_, id)| id.clone()))
    }

    pub(super) async fn image_repository(&self) -> Result<String> {
        Ok(backup_store::volumes::images_of(&self.record().await?.swarm.id))
    }

    /// Returns the agent's source of missing images. Only an rmachine cluster has backups.
    pub(in crate::swarm) fn saved_images(self: &Arc<Self>) -> Option<ImageSource> {
        if self.membership.setup.standalone {
            return None;
        }
        let node = Arc::clone(self);
        Some(Arc::new(move |image| {
            let node = Arc::clone(&node);
            Box::pin(async move {
                // The agent then tries a registry, and the task shows why that has failed.
                if let Err(error) = node.load_image(&image).await {
                    tracing::warn!(%image, error = %format!("{error:#}"), "could not look for an image in the backups");
                }
            })
        }))
    }

    /// Loads an image from the bucket, if it is there.
    async fn load_image(self: &Arc<Self>, image: &str) -> Result<()> {
        if keys::builds_of(image).is_none() {
            return Ok(());
        }
        let find =
            Call::FindImage { image: image.to_owned(), architecture: std::env::consts::ARCH.to_owned() };
        let Some(id) = self.call_gateway_for::<Option<String>>(find).await? else { return Ok(()) };
        let Some(access) = self.call_gateway_for::<Option<Access>>(Call::OpenImages).await? else {
            return Ok(());
        };
        let _turn = self.volume_backups.loading_image.lock().await;
        let scratch = self.scratch("loaded-image").await?;
        let directory = scratch.0.clone();
        let tag = id.clone();
        let progress = Progress::default();
        let download = self.with_repository(&access, &progress, move |repository, bridge| {
            let snapshots = repository.snapshots()?;
            let Some(snapshot) = newest_of(&snapshots, &tag) else { return Ok(false) };
            // The engine needs as much again for the unpacked layers.
            check_space(&directory, snapshot.bytes().saturating_mul(2))?;
            repository.restore(snapshot, &directory, &mut |_, _| bridge.check()).map(|()| true)
        });
        if !download.await? {
            bail!("it was pushed after the last backup");
        }
        let socket = self.membership.engine_socket();
        import(&socket, &scratch.0.join(ARCHIVE)).await?;
        let tag = Request::post(format!("/images/{id}/tag")).with("repo", image);
        Client::local(&socket, STALL_TIMEOUT).call(&tag).await.context("could not name the image")?;
        tracing::info!(%image, "image loaded from the backups");
        Ok(())
    }

    /// Returns an empty directory on the engine's disk. What a killed fleetd has left there is deleted now.
    async fn scratch(&self, name: &str) -> Result<Scratch> {
        let directory =
            swarm_agent::volumes::staging_directory(&self.membership.engine_socket(), name).await?;
        empty(&directory).with_context(|| format!("could not empty {}", directory.display()))?;
        Ok(Scratch(directory))
    }
}

/// A directory for one archive, which is deleted when the value is dropped.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            tracing::warn!(%error, directory = %self.0.display(), "could not delete the archive of an image");
        }
    }
}

fn newest_of<'a>(snapshots: &'a [Snapshot], id: &str) -> Option<&'a Snapshot> {
    snapshots.iter().rfind(|snapshot| snapshot.tags.iter().any(|tag| tag == id))
}

async fn export(engine: &Client, id: &str, path: &Path) -> Result<()> {
    let mut archive = engine.stream(&Request::get(format!("/images/{id}/get"))).await?;
    let mut file = tokio::fs::File::create(path).await?;
    while let Some(frame) = timeout(STALL_TIMEOUT, archive.frame()).await.context("the engine has stalled")? {
        file.write_all(&frame?.into_data().unwrap_or_default()).await?;
    }
    Ok(file.flush().await?)
}

async fn import(socket: &Path, path: &Path) -> Result<()> {
    let stall = StallTimeout::new(STALL_TIMEOUT);
    let chunks = ReaderStream::with_capacity(stall.watch(tokio::fs::File::open(path).await?), BUFFER);
    let body = StreamBody::new(chunks.map(|chunk| chunk.map(Frame::data))).boxed_unsync();
    let request = Request::post("/images/load").with("quiet", "1").encode()?.map(|_| body);
    let load = async {
        let stream = tokio::net::UnixStream::connect(socket).await.context("the engine does not answer")?;
        let mut connection = net_transport::client::Connection::open(Box::new(stream)).await?;
        let response = connection.send(request).await?;
        let is_accepted = response.status().is_success();
        let text = net_transport::body::read(response.into_body(), 1 << 20).await?;
        let text = String::from_utf8_lossy(&text);
        ensure!(
            is_accepted && !text.contains("\"errorDetail\""),
            "the engine did not load it: {}",
            text.trim()
        );
        Ok(())
    };
    stall.run(load).await.context("the engine has stalled")?
}
