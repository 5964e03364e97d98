//! Finds, tags and removes local images, and imports and exports them as archives.

use std::io::Write as _;
use std::sync::Arc;

use engine_core::{Error, Result};
use engine_image::pipe::{PipeReader, PipeWriter};
use engine_image::{
    Event, Image, ImageId, ImportOptions, Lease, Platform, Reference, Removed, SaveItem, Sink, Store, Usage,
};

use super::events::attributes;
use super::image_mounts::uses_image;
use super::{BoxFuture, Daemon, blocking};

/// Returns a not-found error for an image of the wrong platform, which makes clients pull the right image.
fn wrong_platform(name: &str, wanted: &Platform, own: &Platform) -> Error {
    Error::missing(format!(
        "image with reference {name} was found but does not match the specified platform: wanted {wanted}, actual: {own}"
    ))
}

/// Looks up an image like [`Daemon::image_for`], but selects the requested platform from a multi-platform build.
pub(super) fn image_to_run(images: &Lease, name: &str, platform: Option<&Platform>) -> Result<Arc<Image>> {
    let named = images.lookup(name)?;
    let Some(wanted) = platform else { return Ok(named) };
    // Reject a 32-bit ARM image if arm64 was requested. Not every arm64 CPU runs 32-bit programs, and a user who
    // emulates arm64 wants to test exactly that architecture.
    let is_meant = |image: &Arc<Image>| wanted.architecture != "arm64" || image.config.architecture != "arm";
    let found = images.for_platform(named.clone(), wanted).filter(is_meant);
    found.ok_or_else(|| wrong_platform(name, wanted, &named.platform()))
}

impl Daemon {
    /// The image store, for reading and for builds.
    pub fn image_store(&self) -> &Store {
        &self.store
    }

    /// Looks up an image, which must be for `platform` if one is given.
    pub fn image_for(&self, name: &str, platform: Option<&Platform>) -> Result<Arc<Image>> {
        let image = self.store.lookup(name)?;
        let own = image.config.platform();
        if let Some(wanted) = platform.filter(|wanted| !wanted.runs(&own)) {
            return Err(wrong_platform(name, wanted, &own));
        }
        Ok(image)
    }

    /// Returns the containers that were created from an image or mount it, including the containers of pods.
    pub fn users_of_image(&self, id: &ImageId) -> Vec<Usage> {
        [self.docker_users_of_image(id), self.pod_images.users(id)].concat()
    }

    pub(crate) fn docker_users_of_image(&self, id: &ImageId) -> Vec<Usage> {
        let text = id.to_string();
        let all = self.containers.all().into_iter().filter(|c| uses_image(&c.record(), &text));
        all.map(|c| Usage { container: c.id.clone(), running: c.record().state.is_running() }).collect()
    }

    /// Adds a tag to the image `name`. Blocking.
    pub fn tag_image(&self, name: &str, reference: &Reference) -> Result<()> {
        let id = self.store.tag_named(name, reference)?;
        self.emit_image("tag", &id, &reference.to_string());
        Ok(())
    }

    /// Removes a tag, and also the image if that was its last tag. `prune` also removes untagged parents.
    pub fn remove_image<'a>(
        self: &'a Arc<Self>,
        name: &'a str,
        platform: Option<Platform>,
        force: bool,
        prune: bool,
    ) -> BoxFuture<'a, Result<Vec<Removed>>> {
        Box::pin(async move {
            let id = self.image_for(name, platform.as_ref())?.id;
            self.finish_removals(|record| record.image_id == id.to_string()).await;
            let daemon = self.clone();
            let name = name.to_owned();
            let removed = blocking(move || {
                let used = |id: &ImageId| daemon.users_of_image(id);
                Ok(daemon.store.remove(&name, force, prune, &used)?)
            })
            .await?;
            self.emit_removed(Some(&id), &removed);
            Ok(removed)
        })
    }

    /// Removes the unused images that `wanted` selects. Tagged images are included only with `all`. Also returns the
    /// bytes freed. Blocking.
    pub fn prune_images(&self, all: bool, wanted: &dyn Fn(&Image) -> bool) -> (Vec<Removed>, u64) {
        let used = |id: &ImageId| self.users_of_image(id);
        let (removed, freed) = self.store.prune(all, wanted, &used);
        self.emit_removed(None, &removed);
        self.emit_pruned("image", freed);
        (removed, freed)
    }

    pub(crate) fn emit_removed(&self, image: Option<&ImageId>, removed: &[Removed]) {
        for one in removed {
            match (one, image) {
                (Removed::Untagged(_), Some(id)) => self.emit_image("untag", id, &id.to_string()),
                (Removed::Deleted(id), _) => {
                    let text = id.to_string();
                    // `Deleted` entries include layers as well as images. If `image` is given, emit an event only for
                    // that image.
                    if image.is_none_or(|i| i.to_string() == text) {
                        self.events.emit("image", "delete", &text, attributes([("name", &text)]));
                    }
                }
                _ => {}
            }
        }
    }

    /// Loads the images in an archive. A failure to load is reported to `sink`, where clients expect it.
    pub fn load_images(
        &self,
        archive: PipeReader,
        platform: Option<Platform>,
        quiet: bool,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'_, Result<()>> {
        self.load_images_protecting(archive, platform, None, quiet, sink)
    }

    /// Loads the images in an archive, with the restrictions of [`Store::load_protecting`].
    pub fn load_images_protecting(
        &self,
        archive: PipeReader,
        platform: Option<Platform>,
        protected: Option<Vec<String>>,
        quiet: bool,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let lease = self.store.lease();
            let store = Store::clone(&lease);
            let reporter = sink.clone();
            let work = move || {
                store.load_protecting(archive, platform, protected, quiet, &*reporter).map_err(Error::from)
            };
            match tokio::task::spawn_blocking(work).await.map_err(|e| Error::internal(e.to_string()))? {
                Ok(ids) => {
                    for id in ids {
                        self.sync_image(id).await?;
                        self.emit_image("load", &id, &id.to_string());
                    }
                }
                Err(error) => sink.event(Event::Error { message: error.message, code: None }),
            }
            Ok(())
        })
    }

    /// Creates an image from an archive of files.
    pub fn import_image(
        &self,
        tree: PipeReader,
        options: ImportOptions,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let lease = self.store.lease();
            let store = Store::clone(&lease);
            let reference = options.reference.clone();
            let work = move || store.import(tree, &options, &*sink).map_err(Error::from);
            let id =
                tokio::task::spawn_blocking(work).await.map_err(|e| Error::internal(e.to_string()))??;
            self.sync_image(id).await?;
            if let Some(reference) = reference {
                self.emit_image("tag", &id, &reference.familiar_name());
            }
            self.emit_image("import", &id, &id.to_string());
            Ok(())
        })
    }

    /// Starts a thread that writes an archive of `items`. `items` is the result of [`Store::plan_save`] for `names`.
    /// The thread ends when the archive is complete or the pipe's reader is dropped.
    pub fn save_images(&self, names: &[String], items: Vec<SaveItem>, mut out: PipeWriter) {
        let store = self.store.clone();
        let ids: Vec<_> =
            names.iter().filter_map(|name| store.lookup(name).ok()).map(|image| image.id).collect();
        tokio::task::spawn_blocking(move || match store.save(&items, &mut out) {
            // A failed flush is harmless, because it means that the reader is gone.
            Ok(()) => drop(out.flush()),
            Err(error) => out.fail(std::io::Error::other(error.report())),
        });
        for id in ids {
            self.emit_image("save", &id, &id.to_string());
        }
    }

    /// Waits until an image is on disk, so that an acknowledged request survives a power cut.
    pub(crate) async fn sync_image(&self, id: ImageId) -> Result<()> {
        let store = self.store.clone();
        let synced = tokio::task::spawn_blocking(move || store.sync_image(&id)).await;
        Ok(synced.map_err(|error| Error::from_error(&error))??)
    }
}
