//! Pulls images: resolves a name to a manifest, trying mirrors first, and stores its blobs as an image.

use std::sync::Arc;

use futures_util::stream::{FuturesUnordered, StreamExt};

use super::fetch::Fetch;
use super::manifest::{Descriptor, Raw, Resolved, is_index, parse, pull_failure};
use super::session::Session;
use super::{Auth, Registry, registry_error};
use crate::config::ImageConfig;
use crate::digest::ImageId;
use crate::error::{ImageError, Result};
use crate::event::{Event, Sink};
use crate::go_json;
use crate::platform::Platform;
use crate::reference::Reference;
use crate::store::Store;

struct Pulled {
    id: ImageId,
    /// Whether the name was new or previously referred to another image.
    is_new: bool,
}

fn summary(is_new: bool, name: &str) -> String {
    let news = if is_new { "Downloaded newer image for" } else { "Image is up to date for" };
    format!("Status: {news} {name}")
}

impl Registry {
    /// Pulls and tags an image. Dropping the future cancels the pull, along with any downloads that no other pull
    /// needs.
    pub async fn pull(
        &self,
        store: &Store,
        reference: &Reference,
        auth: &Auth,
        platform: Option<&Platform>,
        sink: &Arc<dyn Sink>,
    ) -> Result<ImageId> {
        let reference = reference.clone().with_default_tag();
        let pulled = self.pull_verbosely(store, &reference, auth, platform, sink).await;
        let pulled = pulled.map_err(|error| pull_failure(error, &reference))?;
        sink.event(Event::status(summary(pulled.is_new, &reference.to_string())));
        Ok(pulled.id)
    }

    /// Pulls all tags of a repository.
    pub async fn pull_all(
        &self,
        store: &Store,
        repository: &Reference,
        auth: &Auth,
        platform: Option<&Platform>,
        sink: &Arc<dyn Sink>,
    ) -> Result<Vec<(Reference, ImageId)>> {
        let tags = self.tags(repository, auth).await?;
        let mut images = Vec::new();
        let mut is_new = false;
        for reference in tags.iter().filter_map(|tag| repository.with_tag(tag).ok()) {
            let pulled = self.pull_verbosely(store, &reference, auth, platform, sink).await;
            let pulled = pulled.map_err(|error| pull_failure(error, &reference))?;
            is_new |= pulled.is_new;
            images.push((reference, pulled.id));
        }
        sink.event(Event::status(summary(is_new, &repository.familiar_name())));
        Ok(images)
    }

    async fn pull_verbosely(
        &self,
        store: &Store,
        reference: &Reference,
        auth: &Auth,
        platform: Option<&Platform>,
        sink: &Arc<dyn Sink>,
    ) -> Result<Pulled> {
        for mirror in self.mirrors(reference.domain()).await {
            let url = mirror.url.clone();
            let login = self.inner.config.certificates.join(&mirror.host).join("auth.json");
            let pulled = match Session::at_mirror(self, mirror, reference.path()).await {
                Ok(session) => self.pull_from(session, store, reference, platform, sink).await,
                Err(error) => Err(error),
            };
            match pulled {
                Ok(pulled) => return Ok(pulled),
                Err(error) => {
                    tracing::warn!(%url, error = %error.report(), "a mirror was no help");
                    if error.status() != 404 {
                        sink.warning(format!(
                            "skipped the mirror {url}: {}. If it needs a login, put that in the engine's {}; \
                             `docker login` does not apply to mirrors",
                            error.report(),
                            login.display()
                        ));
                    }
                }
            }
        }
        let session = Session::open(self, reference.domain(), reference.path(), auth, "pull").await?;
        self.pull_from(session, store, reference, platform, sink).await
    }

    async fn pull_from(
        &self,
        session: Session,
        store: &Store,
        reference: &Reference,
        platform: Option<&Platform>,
        sink: &Arc<dyn Sink>,
    ) -> Result<Pulled> {
        let name = reference.digest().map(ToString::to_string);
        let name = name.unwrap_or_else(|| reference.tag().unwrap_or("latest").to_owned());
        let before = store.resolve(reference);
        let wanted = platform.cloned().unwrap_or_else(Platform::best_here).to_string();
        let pulling = Event::status_of(name.clone(), format!("Pulling from {}", reference.path()));
        // Registries rate-limit manifest downloads. Get the digest first, and skip the download if the store already
        // has that image.
        let reported = match reference.digest() {
            Some(digest) => Some(*digest),
            None => session.digest_of(&name).await?,
        };
        let held = reported.and_then(|digest| Some((digest, store.pulled(&digest, &wanted)?)));
        let (digest, id) = match held {
            Some(held) => {
                sink.event(pulling);
                held
            }
            None => {
                let exact = reported.map_or(name, |digest| digest.to_string());
                let top = session.manifest(&exact, reported.as_ref()).await?;
                sink.event(pulling);
                let digest = top.digest;
                let manifest = session.image_manifest(top, platform).await?;
                let id = match store.image(&manifest.config.digest) {
                    Some(image) => image.id,
                    None => {
                        let config = &manifest.config;
                        let layers = manifest.layers.clone();
                        self.fetch_image(store, session, config, layers, reference, sink).await?
                    }
                };
                store.note_pulled(&digest, &wanted, &id)?;
                (digest, id)
            }
        };
        sink.event(Event::status(format!("Digest: {digest}")));
        if self.names_images {
            store.tag(&id, &reference.with_digest(digest))?;
            if reference.digest().is_none() {
                store.tag(&id, reference)?;
            }
        }
        Ok(Pulled { id, is_new: before != Some(id) })
    }

    async fn fetch_image(
        &self,
        store: &Store,
        session: Session,
        config: &Descriptor,
        layers: Vec<Descriptor>,
        reference: &Reference,
        sink: &Arc<dyn Sink>,
    ) -> Result<ImageId> {
        for layer in &layers {
            sink.event(Event::layer(layer.digest.short(), "Pulling fs layer"));
        }
        let fetch = Arc::new(Fetch {
            registry: self.clone(),
            store: store.clone(),
            session,
            repository: reference.name(),
        });
        let raw = fetch.config(config, &**sink).await?;
        let parsed: ImageConfig = go_json::read(&raw).map_err(|error| {
            registry_error(format!("invalid image configuration {}: {error}", config.digest), 500)
        })?;
        if !parsed.os.is_empty() && !parsed.os.eq_ignore_ascii_case("linux") {
            let message = format!("image operating system {:?} cannot be used on this platform", parsed.os);
            return Err(ImageError::Invalid(message));
        }
        if parsed.rootfs.diff_ids.len() != layers.len() {
            return Err(registry_error("layers from manifest don't match image configuration", 500));
        }
        let mut running: FuturesUnordered<_> = layers
            .iter()
            .zip(&parsed.rootfs.diff_ids)
            .map(|(layer, diff_id)| fetch.clone().layer(layer.clone(), *diff_id, sink.clone()))
            .collect();
        let mut holds = Vec::new();
        while let Some(hold) = running.next().await {
            holds.push(hold?);
        }
        let image = store.add_image(raw, None)?;
        drop(holds);
        Ok(image.id)
    }

    /// All tags of a repository.
    pub async fn tags(&self, reference: &Reference, auth: &Auth) -> Result<Vec<String>> {
        for mirror in self.mirrors(reference.domain()).await {
            if let Ok(session) = Session::at_mirror(self, mirror, reference.path()).await
                && let Ok(tags) = session.tags().await
            {
                return Ok(tags);
            }
        }
        let tags = async {
            Session::open(self, reference.domain(), reference.path(), auth, "pull").await?.tags().await
        };
        tags.await.map_err(|error| pull_failure(error, reference))
    }

    /// Resolves a reference at its registry.
    pub async fn resolve(&self, reference: &Reference, auth: &Auth) -> Result<Resolved> {
        let reference = reference.clone().with_default_tag();
        let name = reference.digest().map(ToString::to_string);
        let name = name.unwrap_or_else(|| reference.tag().unwrap_or("latest").to_owned());
        for mirror in self.mirrors(reference.domain()).await {
            if let Ok(session) = Session::at_mirror(self, mirror, reference.path()).await
                && let Ok(raw) = session.manifest(&name, reference.digest()).await
            {
                return session.describe(&raw).await;
            }
        }
        let session = Session::open(self, reference.domain(), reference.path(), auth, "pull").await?;
        let raw = session.manifest(&name, reference.digest()).await?;
        session.describe(&raw).await
    }
}

impl Session {
    async fn describe(&self, raw: &Raw) -> Result<Resolved> {
        let mut resolved = Resolved::of(raw);
        if !is_index(raw) {
            // A single image reports its platform in its configuration.
            let config = self.config(&parse(raw)?.config).await?;
            resolved.platforms.extend(go_json::read::<Platform>(&config));
        }
        Ok(resolved)
    }
}
