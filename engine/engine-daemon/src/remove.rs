//! Removing containers.

use std::sync::Arc;

use engine_core::lifecycle::State;
use engine_core::{Error, Result, names};

use super::container::Container;
use super::effects::detached;
use super::{BoxFuture, Daemon};

impl Daemon {
    /// Removes a container. `force` kills it first, and `volumes` also removes its anonymous volumes. The removal
    /// continues if the future is dropped.
    pub fn remove(
        self: &Arc<Self>,
        container: &Arc<Container>,
        force: bool,
        volumes: bool,
    ) -> BoxFuture<'static, Result<()>> {
        let daemon = self.clone();
        let container = container.clone();
        detached(async move {
            let effects = daemon.try_apply(&container, |record| record.remove(force))?;
            let mut outcome = daemon.perform_unlocked(&container, effects).await;
            if outcome.is_ok() {
                outcome = container.wait_killed(State::is_stopped).await;
            }
            let _lock = container.lifecycle.lock().await;
            if outcome.is_ok() {
                outcome = daemon.erase(&container, volumes).await;
            }
            daemon.apply(&container, |record| record.removed(&outcome));
            outcome
        })
    }

    async fn erase(self: &Arc<Self>, container: &Arc<Container>, volumes: bool) -> Result<()> {
        self.release_sandbox(container).await;
        self.forget_endpoints(container);
        let daemon = self.clone();
        let gone = container.clone();
        let erased = tokio::task::spawn_blocking(move || {
            let dir = daemon.container_dir(&gone.id);
            // Remove the record first. A crash after that leaves only orphaned files, which the engine removes at its
            // next start.
            let description = dir.join("container.json");
            std::fs::remove_file(&description).or_else(ignore_missing)?;
            daemon.store.remove_writable(&gone.id);
            std::fs::remove_dir_all(&dir).or_else(ignore_missing)?;
            daemon.release_volumes(&gone, volumes);
            Ok::<(), Error>(())
        });
        erased.await.map_err(|e| Error::internal(format!("removing the container failed: {e}")))??;
        self.containers.remove(container);
        self.forget_execs(container);
        container.drop_attachers();
        Ok(())
    }

    /// Removes a `--rm` container in a background task.
    pub(crate) fn remove_later(self: &Arc<Self>, container: Arc<Container>) {
        let daemon = self.clone();
        tokio::spawn(async move {
            container.before_removal().await;
            if let Err(error) = daemon.remove(&container, true, true).await {
                tracing::debug!(container = %container.id, %error, "automatic removal");
            }
        });
    }
}

fn ignore_missing(error: std::io::Error) -> Result<()> {
    if error.kind() == std::io::ErrorKind::NotFound { Ok(()) } else { Err(error.into()) }
}

impl Daemon {
    /// Renames a container, including in its networks.
    pub fn rename<'a>(&'a self, container: &'a Arc<Container>, name: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let name = name.strip_prefix('/').unwrap_or(name);
            if name.is_empty() {
                return Err(Error::bad("Neither old nor new names may be empty"));
            }
            if !names::is_valid(name) {
                return Err(Error::bad(format!(
                    "Error when allocating new name: Invalid container name (/{name}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed"
                )));
            }
            self.finish_removal(name).await;
            let _lock = container.lock_existing().await?;
            let old = container.name();
            if old == name {
                return Err(Error::bad("Renaming a container with the same name as its current name"));
            }
            self.containers.reserve(name, &container.id).map_err(|taken| Error {
                message: format!("Error when allocating new name: {}", taken.message),
                ..taken
            })?;
            container.record().name = name.to_owned();
            if let Err(error) = container.save(engine_data::durable::Survive::PowerCut) {
                container.record().name.clone_from(&old);
                self.containers.release(name);
                return Err(error.into());
            }
            self.containers.release(&old);
            self.renamed_in_networks(container);
            self.emit_container_with(container, "rename", &[("oldName", &format!("/{old}"))]);
            Ok(())
        })
    }
}
