//! Requests to registries: pull, push, search and login, and downloads through the same proxies.

use std::sync::Arc;

use engine_core::{Error, Result};
use engine_image::pipe::{PipeReader, pipe};
use engine_image::registry::{Auth, Login, Registry, Resolved, SearchResult};
use engine_image::{Event, ImageId, Lease, Platform, Reference, Sink};

use super::{BoxFuture, Daemon};

impl Daemon {
    /// Pulls an image, or `all_tags` of its repository. Returns the pulled images once they are synced to disk.
    pub fn pull(
        &self,
        reference: Reference,
        all_tags: bool,
        auth: Auth,
        platform: Option<Platform>,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'_, Result<Vec<(Reference, ImageId)>>> {
        Box::pin(async move {
            let platform = platform.as_ref();
            let store = self.store.lease();
            let pulled = match all_tags {
                true => self.registry().pull_all(&store, &reference, &auth, platform, &sink).await?,
                false => {
                    let id = self.registry().pull(&store, &reference, &auth, platform, &sink).await?;
                    vec![(reference.with_default_tag(), id)]
                }
            };
            for (reference, id) in &pulled {
                // An image without an index is pulled whatever its platform.
                if platform.is_some()
                    && let Err(error) = self.image_for(&reference.to_string(), platform)
                {
                    sink.event(Event::status(format!("WARNING: {error}")));
                }
                self.sync_image(*id).await?;
                self.emit_image("pull", id, &reference.to_string());
            }
            Ok(pulled)
        })
    }

    /// Pulls what [`Self::pull`] would, for another engine that has no login. The images get no names here, because
    /// they may be of another architecture.
    pub fn pull_unnamed(
        &self,
        reference: Reference,
        all_tags: bool,
        auth: Auth,
        platform: Option<Platform>,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'_, Result<Vec<(Reference, ImageId)>>> {
        Box::pin(async move {
            let registry = self.registry().without_naming();
            let store = self.store.lease();
            if all_tags {
                return Ok(registry.pull_all(&store, &reference, &auth, platform.as_ref(), &sink).await?);
            }
            let id = registry.pull(&store, &reference, &auth, platform.as_ref(), &sink).await?;
            Ok(vec![(reference.with_default_tag(), id)])
        })
    }

    /// Pulls a build's base image. The image stays untagged if `leaves_name` is set, or if tagging it would make
    /// `docker run NAME` use a different architecture.
    pub(super) async fn pull_base(
        &self,
        lease: &Lease,
        reference: &Reference,
        auth: &Auth,
        platform: Option<&Platform>,
        leaves_name: bool,
        sink: Arc<dyn Sink>,
    ) -> Result<ImageId, String> {
        let named = self.store.resolve(reference).and_then(|id| self.store.image(&id));
        let present = named.map_or_else(Platform::here, |image| image.platform());
        let registry = self.registry();
        let unnamed = registry.without_naming();
        let is_other = platform.is_some_and(|wanted| wanted.architecture != present.architecture);
        let registry: &Registry = if is_other || leaves_name { &unnamed } else { &registry };
        registry.pull(lease, reference, auth, platform, &sink).await.map_err(|error| error.report())
    }

    /// Pushes a tag, or all tags of a repository.
    pub fn push(
        self: &Arc<Self>,
        reference: Reference,
        auth: Auth,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let daemon = self.clone();
            let target = reference.clone();
            let (_caller, abandoned) = tokio::sync::oneshot::channel::<()>();
            // Use a dedicated thread, because the registry client's future cannot move between threads.
            let work = move || {
                let registry = daemon.registry();
                let store = daemon.store.lease();
                let push = registry.push(&store, &target, &auth, &sink);
                tokio::runtime::Handle::current().block_on(async {
                    tokio::select! {
                        pushed = push => pushed,
                        // The caller is gone, so the result does not matter. Dropping the push frees its upload slots.
                        _ = abandoned => Ok(()),
                    }
                })
            };
            tokio::task::spawn_blocking(work).await.map_err(|e| Error::internal(e.to_string()))??;
            if let Some(id) = self.store.resolve(&reference) {
                self.emit_image("push", &id, &reference.to_string());
            }
            Ok(())
        })
    }

    /// Looks up a name in its registry without pulling the image.
    pub fn resolve_remote(&self, reference: Reference, auth: Auth) -> BoxFuture<'_, Result<Resolved>> {
        Box::pin(async move { Ok(self.registry().resolve(&reference, &auth).await?) })
    }

    pub fn search<'a>(
        &'a self,
        term: &'a str,
        limit: i64,
        auth: Auth,
    ) -> BoxFuture<'a, Result<Vec<SearchResult>>> {
        Box::pin(async move { Ok(self.registry().search(term, limit, &auth).await?) })
    }

    /// Checks credentials. The engine does not keep them.
    pub fn login(&self, auth: Auth) -> BoxFuture<'_, Result<Login>> {
        Box::pin(async move { Ok(self.registry().login(&auth).await?) })
    }

    /// Downloads a file as a blocking reader, which fails if the download is incomplete.
    pub fn download<'a>(&'a self, url: &'a str) -> BoxFuture<'a, Result<PipeReader>> {
        Box::pin(async move {
            let mut download = self.registry().download(url).await?;
            let (sender, reader) = pipe();
            let url = url.to_owned();
            // This task ends when the download finishes or the reader is dropped.
            tokio::spawn(async move {
                loop {
                    match download.chunk().await {
                        Ok(Some(piece)) => {
                            if !sender.send(piece).await {
                                return;
                            }
                        }
                        Ok(None) => return sender.finish().await,
                        Err(error) => {
                            return tracing::warn!(%url, error = %error.report(), "a download broke off");
                        }
                    }
                }
            });
            Ok(reader)
        })
    }
}
