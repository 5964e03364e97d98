//! Implements `docker update` and `docker commit`.

use std::sync::Arc;

use engine_core::update::Update;
use engine_core::{Error, Result};
use engine_data::durable::Survive;
use engine_host::host::LocalSystem;
use engine_image::config::{History, RootFs, now_rfc3339};
use engine_image::{ImageConfig, ImageId, Platform, Reference, RunConfig};

use super::container::Container;
use super::{BoxFuture, Daemon};

impl Daemon {
    /// Changes a container's limits and restart policy. Returns warnings for the client.
    pub fn update<'a>(
        &'a self,
        container: &'a Container,
        update: Update,
    ) -> BoxFuture<'a, Result<Vec<String>>> {
        Box::pin(async move {
            let _lock = container.lock_existing().await?;
            let (host, warnings) = update.plan(&container.record(), &LocalSystem)?;
            let failed =
                |text: String| Error::internal(format!("Cannot update container {}: {text}", container.id));
            if let Some(program) = container.program() {
                program
                    .update(&engine_host::devices::resources(&host)?)
                    .map_err(|e| failed(engine_types::error::chain(&e)))?;
            }
            container.record().host = host;
            container.save(Survive::PowerCut)?;
            self.emit_container(container, "update");
            Ok(warnings)
        })
    }
}

/// The options for committing a container as an image.
#[derive(Default)]
#[non_exhaustive]
pub struct Commit {
    pub reference: Option<Reference>,
    pub author: String,
    pub comment: String,
    pub pause: bool,
    /// The new image's settings, with changes applied.
    pub config: RunConfig,
}

impl Daemon {
    /// Creates an image from a container's files.
    pub fn commit<'a>(
        self: &'a Arc<Self>,
        container: &'a Arc<Container>,
        commit: Commit,
    ) -> BoxFuture<'a, Result<ImageId>> {
        Box::pin(async move {
            // The lock stops other requests from unpausing the container or deleting its files during the commit.
            let _lock = container.lock_existing().await?;
            let program = match container.program() {
                Some(program) if commit.pause && !container.record().state.is_paused() => Some(program),
                _ => None,
            };
            if let Some(program) = &program {
                // Ignore the error if the program has exited, because it can then no longer change its files.
                if let Err(error) = program.pause().await
                    && program.is_running()
                {
                    return Err(error.into());
                }
                self.emit_container(container, "pause");
            }
            let daemon = self.clone();
            let own = container.clone();
            let done = tokio::task::spawn_blocking(move || daemon.commit_blocking(&own, commit)).await;
            if let Some(program) = &program {
                // The program may have been killed while it was paused.
                if let Err(error) = program.unpause().await
                    && program.is_running()
                {
                    return Err(error.into());
                }
                self.emit_container(container, "unpause");
            }
            done.map_err(|e| Error::internal(format!("the commit failed: {e}")))?
        })
    }

    fn commit_blocking(&self, container: &Container, commit: Commit) -> Result<ImageId> {
        let record = container.record().clone();
        let writable = self.writable(container)?;
        let store = self.store.lease();
        let parent = writable.image.and_then(|id| store.image(&id));
        let layer = store.commit_writable(&writable)?;
        let layer = Some(layer).filter(|layer| !layer.diff_id().is_of_nothing());
        let mut base = parent.as_ref().map(|p| p.config.with_full_history()).unwrap_or_default();
        base.rootfs.diff_ids.extend(layer.iter().map(|layer| *layer.diff_id()));
        let mut command = vec![record.path.clone()];
        command.extend(record.args.iter().cloned());
        base.history.push(History {
            created: now_rfc3339(),
            created_by: command.join(" "),
            author: commit.author.clone(),
            comment: commit.comment.clone(),
            empty_layer: layer.is_none(),
        });
        let config = ImageConfig {
            author: commit.author,
            created: now_rfc3339(),
            container: record.id.clone(),
            container_config: Some(record.config.clone()),
            config: Some(commit.config),
            docker_version: engine_image::DOCKER_VERSION.into(),
            history: base.history,
            rootfs: RootFs { kind: "layers".into(), diff_ids: base.rootfs.diff_ids },
            architecture: if base.architecture.is_empty() {
                Platform::here().architecture
            } else {
                base.architecture
            },
            os: "linux".into(),
            variant: base.variant,
            os_version: base.os_version,
        };
        let image = store.create_image(&config, parent.map(|p| p.id))?;
        store.sync_image(&image.id)?;
        let shown = commit.reference.as_ref().map(ToString::to_string).unwrap_or_default();
        if let Some(reference) = &commit.reference {
            store.tag(&image.id, reference)?;
            self.emit_image("tag", &image.id, &shown);
        }
        let text = image.id.to_string();
        let comment = commit.comment;
        self.emit_container_with(
            container,
            "commit",
            &[("comment", &comment), ("imageID", &text), ("imageRef", &shown)],
        );
        Ok(image.id)
    }
}
