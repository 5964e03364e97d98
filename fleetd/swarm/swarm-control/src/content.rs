//! Handles the content of secrets and configs. The content is encrypted in the store, and decrypted only for a machine
//! whose task uses it.
//!
//! Workers fetch the content from a manager, because the store's access rules cannot depend on a worker's tasks. A unit
//! could read any secret, so workers also submit units through a manager. The manager refuses a worker's units once the
//! cluster has a secret.

use bytes::Bytes;
use swarm_api::{ApiError, Labels};
use swarm_core::admit::files::references;
use swarm_core::template::Context;
use swarm_core::{FileKind, State, TaskRecord};
use swarm_store::keys;

use crate::transaction::store_error;
use crate::{Control, Result};

impl Control {
    /// The content of a secret or config, with templates expanded. `machine` must be authenticated by the caller.
    ///
    /// # Errors
    /// Fails with status 403 unless the task is meant to run on that machine and uses the file.
    pub async fn secret_for(&self, machine: &str, task: &str, id: &str) -> Result<Bytes> {
        // The machine may have seen its assignment before this manager has.
        self.synchronise(keys::PASS).await?;
        let (task, is_template) = authorise(&self.mirror.borrow().state, machine, task, id)?;
        let content = self.required_content(id).await?;
        Ok(if is_template { self.expand(&task, id, content).await?.into() } else { content.into() })
    }

    /// Returns the content of the secret with this name. The caller decides who may see it.
    ///
    /// # Errors
    /// Fails if there is no such secret, or if it is a template, which only a task can fill in.
    pub async fn secret_named(&self, name: &str) -> Result<Bytes> {
        let find = |state: &State| {
            let found = state.files(FileKind::Secret).iter().find(|(_, file)| file.spec.name == name);
            let (id, file) = found.ok_or_else(|| ApiError::not_found("secret", name))?;
            if file.spec.templating.as_ref().is_some_and(|driver| !driver.name.is_empty()) {
                return Err(ApiError::bad_request(format!(
                    "secret {name} is a template, which only services can use"
                )));
            }
            Ok(id.clone())
        };
        let id = self.read(find).await?;
        Ok(self.required_content(&id).await?.into())
    }

    /// Returns the content of a secret or config, or `None` if it has been removed.
    pub(crate) async fn content(&self, id: &str) -> Result<Option<Vec<u8>>> {
        let Some(pair) = self.client.get(keys::data(id)).await.map_err(store_error)? else { return Ok(None) };
        if let Ok(content) = self.host.open(id, &pair.value) {
            return Ok(Some(content));
        }
        self.host.reload_keys().await?;
        self.host.open(id, &pair.value).map(Some)
    }

    async fn required_content(&self, id: &str) -> Result<Vec<u8>> {
        self.content(id).await?.ok_or_else(|| ApiError::not_found("secret or config", id))
    }

    async fn expand(&self, task: &TaskRecord, id: &str, template: Vec<u8>) -> Result<String> {
        let mut secrets = Labels::new();
        let mut configs = Labels::new();
        let references: Vec<_> = references(&task.spec).collect();
        for reference in references {
            let content = String::from_utf8_lossy(&self.required_content(reference.id).await?).into_owned();
            let by_target = if reference.kind == FileKind::Secret { &mut secrets } else { &mut configs };
            by_target.extend(reference.file.map(|file| (file.name.clone(), content)));
        }
        String::from_utf8(template)
            .map_err(|error| error.to_string())
            .and_then(|text| {
                Context::of(&self.mirror.borrow().state, task).expand_file(&text, &secrets, &configs)
            })
            .map_err(|error| ApiError::bad_request(format!("failed to expand the template {id}: {error}")))
    }
}

/// Checks that `machine` may read the file `id` for `task`. Returns the task, and whether the file is a template.
fn authorise(state: &State, machine: &str, task: &str, id: &str) -> Result<(Box<TaskRecord>, bool)> {
    let denied = || ApiError::new(403, format!("machine {machine} runs no task {task} that uses {id}"));
    let is_there = |task: &TaskRecord| {
        task.machine.as_deref() == Some(machine) && task.is_live() && state.occupies_machine(task)
    };
    let task = state.tasks.get(task).filter(|task| is_there(task)).ok_or_else(denied)?;
    let kind = references(&task.spec).find(|reference| reference.id == id).ok_or_else(denied)?.kind;
    let templating = state.files(kind).get(id).and_then(|file| file.spec.templating.as_ref());
    Ok((task.clone(), templating.is_some_and(|driver| !driver.name.is_empty())))
}
