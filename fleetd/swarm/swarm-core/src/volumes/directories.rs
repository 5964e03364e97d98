//! Keeps the services of a stack together if they share a directory of a machine, as they do under Compose.
//!
//! A directory has no record. This concerns only bind mounts whose source the engine creates, because on another
//! machine a task would get an empty directory there instead of an error.

use std::path::Path;

use swarm_api::{Mount, MountType, ServiceSpec, TaskSpec};

use super::{Records, policy};
use crate::homes::{self, Homes};
use crate::{State, TaskRecord};

const STACK_LABEL: &str = "com.docker.stack.namespace";

/// The mounts of a spec whose directories the engine creates.
pub(super) fn created(spec: &TaskSpec) -> impl Iterator<Item = &Mount> {
    let mounts = spec.container_spec.iter().flat_map(|container| &container.mounts);
    mounts.filter(|mount| {
        mount.kind == MountType::Bind && mount.bind_options.as_ref().is_some_and(|it| it.create_mountpoint)
    })
}

/// Returns the machines that have a directory of a task without a home, each with that directory. The machines on
/// which the stack has written data come first.
pub(super) fn holders(
    state: &State,
    homes: &Homes,
    records: &Records<'_>,
    task: &TaskRecord,
) -> Vec<(String, String)> {
    let stack_of_task = |task: &TaskRecord| stack_of(&state.services.get(&task.service_id)?.spec);
    let Some(stack) = stack_of_task(task) else { return Vec::new() };
    let mut holders = Vec::new();
    for own in created(&task.spec) {
        let overlaps = |other: &str| {
            other != "/"
                && (Path::new(other).starts_with(&own.source) || Path::new(&own.source).starts_with(other))
        };
        let prefix = format!("{stack}_");
        for (key, home) in homes.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix)) {
            let (machine, mut directories) = home.directories();
            // A replica whose path has changed stays, because its user has probably renamed the directory there.
            let is_renamed = *key == homes::key(task) && state.nodes.contains_key(machine);
            if directories.any(|directory| is_renamed || overlaps(directory)) {
                holders.push((machine.to_owned(), own.source.clone()));
            }
        }
        for other in state.tasks.values().map(Box::as_ref).chain(&records.placed) {
            let Some(machine) = &other.machine else { continue };
            let is_shared = |its: &Mount| overlaps(&its.source) && !(its.read_only && own.read_only);
            let is_neighbour = other.is_live() && other.id != task.id && stack_of_task(other) == Some(stack);
            if is_neighbour && created(&other.spec).any(is_shared) {
                holders.push((machine.clone(), own.source.clone()));
            }
        }
    }
    holders
}

/// Returns the stack of a service, unless the service wants a directory of its own on each machine.
fn stack_of(spec: &ServiceSpec) -> Option<&String> {
    if policy::marks_caches(&spec.labels) || policy::asks_to_be_spread(spec) {
        return None;
    }
    spec.labels.get(STACK_LABEL)
}
