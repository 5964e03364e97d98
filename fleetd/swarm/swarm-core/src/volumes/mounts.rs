//! Finds the local volumes that a task mounts, by their names in the engine.

use swarm_api::volumes::Volume;
use swarm_api::{ContainerSpec, Mount, MountType, TaskSpec};

use super::{Policy, Records, policy};
use crate::template::Context;
use crate::{State, TaskRecord};

/// Directories whose content is not meant to last, by the Filesystem Hierarchy Standard.
const TRANSIENT: [&str; 6] = ["/run", "/tmp", "/var/cache", "/var/log", "/var/run", "/var/tmp"];

/// The names of a task's named local volumes, whatever its service's policy. A name that depends on the machine is left
/// out until the task has one, and so is a name whose template fails.
pub(super) fn named(state: &State, task: &TaskRecord) -> Vec<String> {
    let is_known = |source: &&String| task.machine.is_some() || !depends_on_machine(source);
    let context = Context::of(state, task);
    sources(&task.spec).filter(is_known).filter_map(|source| context.expand(source).ok()).collect()
}

/// The names of a spec's named local volumes, with their templates.
pub(super) fn sources(spec: &TaskSpec) -> impl Iterator<Item = &String> {
    Policy::WaitForVolumes.sources(spec)
}

pub(super) fn depends_on_machine(source: &str) -> bool {
    source.contains("{{") && source.contains(".Node")
}

/// The names of a task's named local volumes, and of the anonymous volumes that it inherits.
pub(crate) fn all(state: &State, records: &Records<'_>, task: &TaskRecord) -> Vec<String> {
    let mut names = named(state, task);
    names.extend(anonymous(state, records, task).map(|volume| volume.name.clone()));
    names
}

/// The recorded anonymous volumes of a task's slot that the task mounts.
pub(super) fn anonymous<'r>(
    state: &State,
    records: &'r Records<'_>,
    task: &'r TaskRecord,
) -> impl Iterator<Item = &'r Volume> {
    let service = state.services.get(&task.service_id);
    let is_kept = service.is_none_or(|service| policy::keeps_anonymous_volumes(&service.spec));
    records.anonymous_of(&task.service_id).filter(move |volume| {
        let Some(replica) = &volume.replica else { return false };
        is_kept
            && replica.slot == task.slot.to_string()
            && task.machine.as_ref().is_none_or(|machine| *machine == volume.machine)
            && is_anonymous_at(&task.spec, &replica.target)
    })
}

/// Whether a volume that the engine creates at `target` is worth keeping, and the spec mounts nothing else there.
pub(super) fn is_anonymous_at(spec: &TaskSpec, target: &str) -> bool {
    let is_transient = TRANSIENT.iter().any(|directory| std::path::Path::new(target).starts_with(directory));
    let mut mounts = spec.container_spec.iter().flat_map(|container| &container.mounts);
    let is_anonymous = |mount: &Mount| mount.kind == MountType::Volume && mount.source.is_empty();
    !is_transient && mounts.find(|mount| is_at(mount, target)).is_none_or(is_anonymous)
}

/// Makes a task's container mount the anonymous volumes of the slot's earlier tasks.
pub(crate) fn mount_anonymous(
    state: &State,
    records: &Records<'_>,
    task: &TaskRecord,
    container: &mut ContainerSpec,
) {
    for volume in anonymous(state, records, task) {
        let Some(replica) = &volume.replica else { continue };
        match container.mounts.iter_mut().find(|mount| is_at(mount, &replica.target)) {
            Some(mount) => mount.source.clone_from(&volume.name),
            None => container.mounts.push(Mount {
                kind: MountType::Volume,
                source: volume.name.clone(),
                target: replica.target.clone(),
                ..Mount::default()
            }),
        }
    }
}

fn is_at(mount: &Mount, target: &str) -> bool {
    std::path::Path::new(&mount.target) == std::path::Path::new(target)
}

/// Whether a task was assigned to the volume's machine with this volume, and is not known to have ended. This includes
/// a task on a machine that is down.
pub(super) fn may_write(state: &State, records: &Records<'_>, task: &TaskRecord, volume: &Volume) -> bool {
    task.machine.as_ref() == Some(&volume.machine)
        && state.nodes.contains_key(&volume.machine)
        && !state.status(task).state.is_terminal()
        && (all(state, records, task).contains(&volume.name)
            || super::replicated::mounted(task, &volume.name))
}
