//! Keeps the images that services use, and that are in no registry, in the bucket.
//!
//! The leader saves them after each upload of the store. All are in one repository, so builds share their layers. Each
//! has a snapshot with the image's id as its tag, whose time says when a service last used it. A machine loads an image
//! when one of its tasks lacks it. Only the leader writes, so that no worker can plant an image on other machines.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use backup_core::Upload;
use backup_core::volumes::expired_images;
use engine_client::{Client, Request};
use http::StatusCode;
use http_body_util::BodyExt as _;
use restic_format::{Error, Repository, Snapshot, Writer};
use serde::Deserialize;
use swarm_api::images::marker;
use swarm_core::images::{Need, needs};
use swarm_core::platforms::image_architecture;
use swarm_store::keys;
use time::OffsetDateTime;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;
use volume_copy::Progress;

use super::bucket::directly;
use super::calls::{Access, Call, is_final};
use super::restore::{check_space, empty};
use super::storage::{Bridge, failed};
use crate::swarm::{Node, Result};

/// The only file of a snapshot, in the format of `docker save`. It names no tag.
const ARCHIVE: &str = "image.tar";
/// How long the engine may be silent while it packs or unpacks an image.
const STALL_TIMEOUT: Duration = Duration::from_mins(10);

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
    /// Saves the pinned images of services, and forgets those that no backup of the store needs any more. One
    /// image's failure does not keep the others from being saved.
    pub(crate) async fn save_images(
        self: &Arc<Self>,
        upload: &Upload,
        uploader: &str,
        oldest_store_backup: i64,
    ) -> Result<()> {
        let wanted = self.images_in_use().await?;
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
        let mut done = BTreeMap::new();
        for (need, is_current) in &wanted {
            let result = self.save_builds(&library, &saved, need, &mut done).await;
            match result.with_context(|| format!("the store is saved, but not the image {}", need.name)) {
                // Only a rollback needs this image, and the user could not make up for its loss.
                Err(error) if !is_current => {
                    tracing::warn!(error = %format!("{error:#}"), "an image is not backed up")
                }
                result => outcome = outcome.and(result),
            }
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

    /// Saves the builds of one image, of which one must suffice. `done` has the result for each id of this upload.
    async fn save_builds(
        self: &Arc<Self>,
        library: &Library<'_>,
        saved: &[Snapshot],
        need: &Need,
        done: &mut BTreeMap<String, bool>,
    ) -> Result<()> {
        for id in &need.ids {
            if done.contains_key(id) {
                continue;
            }
            let mut is_saved = true;
            if let Some(snapshot) = newest_of(saved, id).map(|snapshot| snapshot.id) {
                library.write(move |_, writer| writer.renew(snapshot, OffsetDateTime::now_utc())).await?;
            } else {
                // The copy to the leader's own engine checks what another machine sends.
                let mut build = need.clone();
                build.ids = vec![id.clone()];
                self.provide_image(self.machine(), &build).await?;
                is_saved = self.save_build(library, id).await?;
            }
            if !is_saved {
                tracing::warn!(image = %id, "an image is not backed up, because no machine that is up has it");
            }
            done.insert(id.clone(), is_saved);
        }
        ensure!(need.ids.iter().any(|id| done[id]), "no machine that is up has it; deploy or push it again");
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

    /// Returns the pinned and the pushed images that services use. An image that only previous specs use has `false`.
    async fn images_in_use(&self) -> Result<BTreeMap<Need, bool>> {
        let all = self.control.read(|state| {
            let services = || state.services.values();
            let previous = services().filter_map(|service| Some((service.previous_spec.as_ref()?, false)));
            let mut all = BTreeMap::new();
            for (spec, is_current) in previous.chain(services().map(|service| (&service.spec, true))) {
                all.extend(needs(&spec.task_template).into_iter().map(|need| (need, is_current)));
            }
            Ok(all)
        });
        let mut images = BTreeMap::new();
        for (mut need, is_current) in all.await? {
            if need.ids.is_empty() && is_current {
                need.ids = self.control.pushed_ids(&need.name).await?;
            }
            if !need.ids.is_empty() {
                *images.entry(need).or_default() |= is_current;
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

    /// Loads an image from the bucket, and returns its id. Returns `None` if the bucket does not have the image.
    pub(in crate::swarm) async fn load_image(self: &Arc<Self>, need: &Need) -> Result<Option<String>> {
        if need.name.contains('@') {
            return Ok(None);
        }
        let own = std::env::consts::ARCH;
        let find = Call::FindImage { image: need.name.clone(), architecture: own.to_owned() };
        let newest_push = self.call_gateway_for::<Option<String>>(find).await?;
        let ids = if need.ids.is_empty() { Vec::from_iter(newest_push.clone()) } else { need.ids.clone() };
        if ids.is_empty() {
            return Ok(None);
        }
        let access = match self.call_gateway_for::<Option<Access>>(Call::OpenImages).await {
            Ok(Some(access)) => access,
            Ok(None) => return Ok(None),
            // The cluster has no bucket.
            Err(error) if is_final(&error) => return Ok(None),
            Err(error) => return Err(error),
        };
        let engine = Client::local(&self.membership.engine_socket(), STALL_TIMEOUT);
        let mut loaded = None;
        for id in ids {
            if !self.load_build(&access, &engine, &id).await? {
                continue;
            }
            image_copy::tag(&engine, &id, &marker(&need.name, &id))
                .await
                .context("could not tag the image")?;
            if newest_push.as_ref() == Some(&id) {
                image_copy::tag(&engine, &id, &need.name).await.context("could not name the image")?;
            }
            tracing::info!(image = %need.name, %id, "image loaded from the backups");
            let image = image_copy::inspect(&engine, &id).await?;
            loaded = Some(id);
            if image.is_some_and(|image| image.architecture == image_architecture(own)) {
                break;
            }
        }
        Ok(loaded)
    }

    /// Returns false if the bucket lacks the build.
    async fn load_build(self: &Arc<Self>, access: &Access, engine: &Client, id: &str) -> Result<bool> {
        let _turn = self.volume_backups.loading_image.lock().await;
        let scratch = self.scratch("loaded-image").await?;
        let directory = scratch.0.clone();
        let tag = id.to_owned();
        let progress = Progress::default();
        let download = self.with_repository(access, &progress, move |repository, bridge| {
            let snapshots = repository.snapshots()?;
            let Some(snapshot) = newest_of(&snapshots, &tag) else { return Ok(false) };
            // The engine needs as much again for the unpacked layers.
            check_space(&directory, snapshot.bytes().saturating_mul(2))?;
            repository.restore(snapshot, &directory, &mut |_, _| bridge.check()).map(|()| true)
        });
        if !download.await? {
            return Ok(false);
        }
        engine
            .load_file(&scratch.0.join(ARCHIVE), STALL_TIMEOUT)
            .await
            .context("the engine did not load it")?;
        Ok(true)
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
