//! Notes in the records how services use their volumes. Only a machine knows which paths an image declares as `VOLUME`,
//! so the agents need these facts to keep a task from starting an empty or a second database.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::images::repository;
use swarm_api::volumes::Volume;
use swarm_api::{ServiceSpec, TaskState};

use super::policy::{self, Sharing};
use super::{Records, mounts};
use crate::{Mode, ServiceRecord, State, TaskRecord, assignment};

/// The mount points of each service's newest running task, by the service's id and the volume's name.
pub(super) struct Uses<'a>(BTreeMap<&'a str, BTreeMap<String, BTreeSet<String>>>);

impl<'a> Uses<'a> {
    pub(super) fn of(state: &'a State, records: &Records<'_>) -> Self {
        let mut newest = BTreeMap::<&str, &TaskRecord>::new();
        if records.all().next().is_none() {
            return Self(BTreeMap::new());
        }
        for task in state.tasks.values().filter(|it| state.status(it).state == TaskState::Running) {
            if newest.get(task.service_id.as_str()).is_none_or(|it| it.created_at < task.created_at) {
                newest.insert(&task.service_id, task);
            }
        }
        Self(newest.into_iter().map(|(service, task)| (service, mount_points(state, task))).collect())
    }

    /// Updates a record whose users are known. A mount point stays on record until its service runs without it.
    pub(super) fn describe(&self, state: &State, records: &Records<'_>, volume: &mut Volume) {
        volume.mount_points.retain(|id, _| state.services.contains_key(id) && !self.0.contains_key(&**id));
        volume.sharers.clear();
        let mut last_mounts = std::mem::take(&mut volume.last_mounts);
        let is_adopted_now = !records.catalog.volumes.contains_key(&volume.id);
        for service in state.services.values() {
            let name = &service.spec.name;
            let paths = self.0.get(service.id.as_str()).and_then(|mounted| mounted.get(&volume.name));
            if let Some(paths) = paths
                && Sharing::of(&service.spec) != Sharing::Cache
            {
                volume.mount_points.insert(service.id.clone(), paths.clone());
                volume.last_mounts.insert(name.clone(), paths.clone());
            } else if self.0.contains_key(service.id.as_str()) {
                last_mounts.remove(name);
            }
            if !volume.users.contains(name) {
                continue;
            }
            if is_adopted_now && matches!(service.mode(), Mode::Replicated(2..)) {
                volume.earlier_sharers.insert(name.clone());
            }
            if volume.earlier_sharers.contains(name) || may_share(records, service, &volume.name) {
                volume.sharers.insert(name.clone());
            }
        }
        if volume.last_mounts.is_empty() {
            volume.last_mounts = last_mounts;
        }
        volume.twins = twins(state, volume);
        if is_adopted_now {
            volume.earlier_twins.extend(std::mem::take(&mut volume.twins).into_keys());
        }
    }
}

/// Finds the users of a volume that would be replicas of one service, were it not for their names.
fn twins(state: &State, volume: &Volume) -> BTreeMap<String, BTreeSet<String>> {
    let specs = state.services.values().map(|service| &service.spec);
    let writers = specs.filter(|it| volume.users.contains(&it.name) && !volume.sharers.contains(&it.name));
    let writers = Vec::from_iter(writers);
    let mut twins = BTreeMap::<_, BTreeSet<_>>::new();
    for one in &writers {
        for other in writers.iter().filter(|other| other.name != one.name) {
            let is_exempt = [one, other].iter().all(|it| volume.earlier_twins.contains(&it.name));
            if !is_exempt && runs_same_program(one, other, &volume.name) {
                twins.entry(one.name.clone()).or_default().insert(other.name.clone());
            }
        }
    }
    twins
}

/// An application's scheduler or queue worker often shares its image and its volume, but has another command or variable.
/// The image's tag does not count, because a deployment may change it together with the name.
fn runs_same_program(one: &ServiceSpec, other: &ServiceSpec, volume: &str) -> bool {
    let program = |spec: &ServiceSpec| {
        let container = spec.task_template.container_spec.as_ref()?;
        let mount = container.mounts.iter().find(|mount| mount.source == volume && !mount.read_only)?;
        let subpath = mount.volume_options.as_ref().map(|it| it.subpath.clone()).unwrap_or_default();
        let words = [&container.command[..], &container.args[..]].concat();
        let variables = BTreeSet::from_iter(container.env.iter().cloned());
        Some((repository(&container.image).to_owned(), words, variables, mount.target.clone(), subpath))
    };
    program(one).is_some_and(|it| Some(it) == program(other))
}

fn mount_points(state: &State, task: &TaskRecord) -> BTreeMap<String, BTreeSet<String>> {
    let mut paths = BTreeMap::<_, BTreeSet<_>>::new();
    if mounts::sources(&task.spec).next().is_some() {
        for mount in assignment::container(state, task).unwrap_or_default().mounts {
            paths.entry(mount.source).or_default().insert(mount.target);
        }
    }
    paths
}

/// Whether several tasks of a service may write to a volume, because the user says so, or because they always have.
pub(super) fn may_share(records: &Records<'_>, service: &ServiceRecord, name: &str) -> bool {
    policy::allows_several_writers(&service.spec)
        || records.named(name).any(|volume| volume.earlier_sharers.contains(&service.spec.name))
}

/// Whether all tasks of a service must use the cluster's one volume of this name. A service cannot declare a volume to
/// be a cache while another service keeps its data there.
pub(super) fn follows(state: &State, service: &ServiceRecord, name: &str) -> bool {
    let keeps_data = |service: &ServiceRecord| Sharing::of(&service.spec) == Sharing::Cluster;
    let is_cache = Sharing::of(&service.spec) == Sharing::Cache && !policy::asks_to_be_spread(&service.spec);
    let mut others = state.services.values().filter(|other| keeps_data(other));
    keeps_data(service)
        || is_cache && others.any(|other| mounts::sources(&other.spec.task_template).any(|it| it == name))
}

/// Returns the tasks that started on a cache, although their service now needs the volume of that name on another
/// machine. Their directories must not be adopted, and they must be replaced.
pub(crate) fn strays<'a>(state: &'a State, records: &Records<'_>) -> Vec<&'a TaskRecord> {
    let is_stray = |task: &&TaskRecord| {
        let Some(machine) = &task.machine else { return false };
        let Some(service) = state.services.get(&task.service_id) else { return false };
        let is_elsewhere = |name: &String| {
            records.at(machine, name).is_none() && records.named(name).any(|volume| !volume.per_machine)
        };
        task.is_live()
            && policy::marks_caches(&task.service_labels)
            && Sharing::of(&service.spec) == Sharing::Cluster
            && mounts::named(state, task).iter().any(is_elsewhere)
    };
    state.tasks.values().map(Box::as_ref).filter(is_stray).collect()
}
