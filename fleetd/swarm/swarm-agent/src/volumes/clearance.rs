//! Answers the leader's question whether anything other than tasks uses a volume that is being moved or restored.

use std::collections::BTreeMap;

use engine_client::{ContainerSummary, Request};
use engine_node_api::TASK_LABEL;
use swarm_api::volumes::{Clearance, Phase, Transfer, Volume};

use super::{Errors, blocking, claims, plan};
use crate::engine::{Engine, Result};

/// Returns a volume's transfer if it waits for an answer from the volume's machine.
pub(super) fn awaiting(volume: &Volume) -> Option<&Transfer> {
    volume.transfer.as_ref().filter(|transfer| matches!(transfer.phase, Phase::Copying | Phase::Stopping))
}

/// Returns the answers, by volume id. `view` has the state after a round of changes, and `errors` says which failed.
pub(super) async fn answers(
    engine: &Engine,
    view: &plan::View<'_>,
    errors: &Errors,
) -> Result<BTreeMap<String, Clearance>> {
    let mut answers = BTreeMap::new();
    for volume in view.own() {
        let Some(transfer) = awaiting(volume) else { continue };
        let Volume { name, hostname, .. } = volume;
        let mut clearance = Clearance::new(transfer);
        if let Some(directory) = volume.persistent_volume().map(str::to_owned) {
            let is_open = view.holdings.volumes.get(name).is_some_and(|held| !held.is_closed);
            if let Some(error) = errors.get(name) {
                clearance.obstacle.clone_from(error);
            } else if is_open && transfer.phase == Phase::Stopping {
                continue;
            }
            clearance.pods = blocking(move || claims::pods_with(&directory)).await?;
        } else if let Some(container) = containers(engine, name).await?.iter().find(|it| !is_task(it)) {
            clearance.obstacle = format!(
                "the container {} on {hostname} uses volume {name}, and does not belong to a service; stop it, and try \
                 again",
                name_of(container)
            );
        }
        answers.insert(volume.id.clone(), clearance);
    }
    Ok(answers)
}

/// Lists the containers that run with a volume.
pub(super) async fn containers(engine: &Engine, volume: &str) -> Result<Vec<ContainerSummary>> {
    Ok(engine.client.json(&Request::get("/containers/json").with_filters(&[("volume", &[volume])])).await?)
}

pub(super) fn name_of(container: &ContainerSummary) -> &str {
    container.names.first().map_or(&container.id, |name| name.trim_start_matches('/'))
}

/// A user's container has the label of a task too if its image was committed from a task.
pub(super) fn is_task(container: &ContainerSummary) -> bool {
    let task = container.labels.as_ref().and_then(|labels| labels.get(TASK_LABEL));
    task.is_some_and(|task| container.names.iter().any(|name| name.ends_with(&format!(".{task}"))))
}
