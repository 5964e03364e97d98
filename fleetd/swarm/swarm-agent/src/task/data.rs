//! Provides the data that a task's [`ContainerSettings`] name: the images of its read-only files, and the first content
//! of its volumes.

use engine_client::Request;
use engine_node_api::volumes::Change;
use swarm_api::agent::Assignment;
use swarm_api::settings::{CONTENT, ContainerSettings};
use swarm_core::images::Need;

use crate::Agent;
use crate::engine::{EngineError, Result, found, invalid};

/// Gets the images that the task mounts.
pub(super) async fn fetch_files(agent: &Agent, settings: &ContainerSettings) -> Result<()> {
    for (target, image) in &settings.files {
        let fetched = agent.images.ensure(&agent.engine, &Need::named(image), "").await;
        fetched.map_err(explain(format!("could not get the files for {target}")))?;
    }
    Ok(())
}

/// Creates the missing volumes that have a seed. Call it only after the task's volumes were admitted, because a volume
/// that has been lost must not start again from its seed.
pub(super) async fn seed_volumes(
    agent: &Agent,
    task: &Assignment,
    settings: &ContainerSettings,
) -> Result<()> {
    let engine = &agent.engine;
    for (name, image) in &settings.seeds {
        if found(engine.client.call(&Request::get(format!("/volumes/{name}"))).await)?.is_some() {
            continue;
        }
        let mounts = task.container.mounts.iter().filter(|mount| mount.source == *name);
        let labels =
            mounts.flat_map(|mount| &mount.volume_options).flat_map(|it| it.labels.clone()).collect();
        let change = Change::Seed { name: name.clone(), image: image.clone(), path: CONTENT.into(), labels };
        let seed = async {
            agent.images.ensure(engine, &Need::named(image), "").await?;
            engine.send(Request::post("/_node/volumes"), &change).await
        };
        seed.await.map_err(explain(format!("could not copy the first data into volume {name}")))?;
    }
    Ok(())
}

fn explain(what: String) -> impl FnOnce(EngineError) -> EngineError {
    move |error| match error {
        EngineError::Status(_, cause) => invalid(format!("{what}: {cause}")),
        EngineError::Unavailable(_) => error,
    }
}
