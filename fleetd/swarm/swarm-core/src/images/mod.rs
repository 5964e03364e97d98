//! Decides about the images that are in no registry: which image a service runs, which machine may get it, which
//! machines keep it, and when it is removed. `swarm_api::images` has the spelling in a spec.

mod pins;
#[cfg(test)]
mod tests;
mod upkeep;

use std::collections::BTreeMap;

pub use pins::pin;
use swarm_api::settings::ContainerSettings;
use swarm_api::volumes::Volume;
use swarm_api::{TaskSpec, images};
pub use upkeep::{COPIES, Demand, Held, Observation, Plan, Pushed, Step, Upkeep};

use crate::State;

/// An image that a task needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct Need {
    /// The image as the spec names it.
    pub name: String,
    /// The ids of which the task needs the one for its architecture. There are none if the name is not pinned.
    pub ids: Vec<String>,
}

impl Need {
    /// The need for an image that is given by a name or an id, and has no pin.
    pub fn named(image: &str) -> Self {
        Self { name: image.to_owned(), ids: Vec::from_iter(images::is_id(image).then(|| image.to_owned())) }
    }

    /// The need for the image that a container runs.
    pub fn of(container: &swarm_api::ContainerSpec) -> Self {
        match images::pin(container) {
            ids if ids.is_empty() => Self::named(&container.image),
            ids => Self { name: container.image.clone(), ids },
        }
    }
}

/// Returns the image that a task runs, followed by the images that hold its files.
pub fn needs(task: &TaskSpec) -> Vec<Need> {
    let Some(container) = &task.container_spec else { return Vec::new() };
    // A task with invalid settings never starts, so it needs none of their images.
    let settings = ContainerSettings::of(container).unwrap_or_default();
    [Need::of(container)].into_iter().chain(settings.images().map(|id| Need::named(id))).collect()
}

/// Returns whether a machine has a task with this need. A machine gets no other image on its own request, unless
/// [`is_needed_for_restore`] holds.
pub fn is_needed_by(state: &State, machine: &str, need: &Need) -> bool {
    let mut tasks = state.tasks.values().filter(|task| task.machine.as_deref() == Some(machine));
    tasks.any(|task| task.is_live() && needs(&task.spec).contains(need))
}

/// Returns whether a machine restores a volume of a service with this need. The service's image may have to load a dump.
pub fn is_needed_for_restore(
    state: &State,
    volumes: &BTreeMap<String, Volume>,
    machine: &str,
    need: &Need,
) -> bool {
    let transfers =
        volumes.values().filter_map(|volume| volume.transfer.as_ref()).filter(|it| it.to == machine);
    let mut sources = transfers.filter_map(|transfer| volumes.get(&transfer.backup.as_ref()?.volume_id));
    sources.any(|source| {
        let mut users = state.services.values().filter(|service| source.users.contains(&service.spec.name));
        users.any(|service| needs(&service.spec.task_template).contains(need))
    })
}
