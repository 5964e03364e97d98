//! Finds the replicated volumes in a service's spec, and refuses what such a volume cannot do.

use replication_core::{DEVICES, MOUNT_OPTION, labels};
use swarm_api::volumes::SHARED_LABEL;
use swarm_api::{ContainerSpec, Driver, Labels, Mount, MountType, ServiceSpec, TaskSpec};

use super::users;
use super::wishes::Wish;
use crate::volumes::requests::is_name;
use crate::volumes::{mounts, policy};
use crate::{Mode, State, TaskRecord};

/// Whether a mount asks for a replicated volume.
pub(crate) fn is_replicated(mount: &Mount) -> bool {
    mount.kind == MountType::Volume && labels_of(mount).is_some_and(labels::asks_for_copies)
}

/// The names of the volumes whose mounts have the labels.
pub(in crate::volumes) fn labelled(spec: &TaskSpec) -> impl Iterator<Item = &str> {
    all_mounts(spec).filter(|mount| is_replicated(mount)).map(|mount| mount.source.as_str())
}

/// The names of the volumes that are replicated, or could be.
pub(super) fn names(spec: &TaskSpec) -> impl Iterator<Item = &str> {
    labelled(spec).chain(mounts::sources(spec).map(String::as_str))
}

/// Whether a task was assigned with the device of the replicated volume of this name.
pub(in crate::volumes) fn mounted(task: &TaskRecord, name: &str) -> bool {
    labelled(&task.spec).any(|own| own == name)
}

/// Returns what a spec's mount asks of the volume of this name.
pub(super) fn wish(spec: &TaskSpec, name: &str) -> Option<Wish> {
    let labels = labels_of(all_mounts(spec).find(|mount| mount.source == name && is_replicated(mount))?)?;
    Some(Wish { size: labels::size(labels).ok()??, labels: labels.clone() })
}

pub(super) fn asks_for_one_copy(spec: &TaskSpec, name: &str) -> bool {
    let mut own = all_mounts(spec).filter(|mount| mount.source == name).filter_map(labels_of);
    own.any(|labels| labels.get(labels::COPIES).is_some_and(|copies| copies == "1"))
}

/// Adds the labels that `of_volume` returns for a name to the mounts of that local volume.
pub(super) fn add_labels(spec: &mut TaskSpec, of_volume: impl Fn(&str) -> Option<Labels>) {
    let mounts = spec.container_spec.iter_mut().flat_map(|container| &mut container.mounts);
    for mount in mounts.filter(|mount| policy::Policy::WaitForVolumes.counts(mount)) {
        if let Some(labels) = of_volume(&mount.source) {
            mount.volume_options.get_or_insert_default().labels.extend(labels);
        }
    }
}

/// Removes the size from a mount's labels. A volume grows while its tasks run, so the size does not set them apart.
pub(crate) fn drop_size(mount: &mut Mount) {
    if is_replicated(mount) {
        mount.volume_options.get_or_insert_default().labels.remove(labels::SIZE);
    }
}

/// Makes the engine mount the volume's device instead of a directory of its own.
pub(crate) fn use_devices(container: &mut ContainerSpec) {
    for mount in container.mounts.iter_mut().filter(|mount| is_replicated(mount)) {
        let device = format!("{DEVICES}/{}", mount.source);
        let options = [("type", "ext4"), ("device", &device), ("o", MOUNT_OPTION)];
        let options = Labels::from(options.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let volume = mount.volume_options.get_or_insert_default();
        volume.driver_config = Some(Driver { name: "local".into(), options });
        // The engine's entry can outlive the volume, and must not make a later namesake a replicated one.
        volume.labels.retain(|key, _| ![labels::COPIES, labels::SIZE].contains(&key.as_str()));
    }
}

/// Returns an error message if a spec asks for a replicated volume that no swarm could provide.
pub(crate) fn objection_to_spec(spec: &ServiceSpec) -> Option<String> {
    let template = &spec.task_template;
    let of_container = template.container_spec.iter().map(|container| &container.labels);
    if of_container.chain([&spec.labels]).any(|own| own.contains_key(labels::COPIES)) {
        return Some(format!(
            "the label {} has no effect on a service or its containers: move it and {} to the volume, with \
             `volume-label` in `--mount`, or below the top-level key `volumes` of a Compose file",
            labels::COPIES,
            labels::SIZE
        ));
    }
    for mount in all_mounts(template) {
        if let Some(Err(error)) = labels_of(mount).map(labels::size) {
            return Some(format!("volume {}: {error}", mount.source));
        }
    }
    all_mounts(template)
        .filter(|mount| is_replicated(mount))
        .find_map(|mount| objection_to_mount(spec, mount))
}

fn objection_to_mount(spec: &ServiceSpec, mount: &Mount) -> Option<String> {
    let template = &spec.task_template;
    let name = &mount.source;
    let driver = mount.volume_options.as_ref().and_then(|options| options.driver_config.as_ref());
    let size = |it: &Mount| labels_of(it).map(labels::size);
    let reason = if !is_name(name) {
        return Some(format!("the replicated volume at {} needs a name without templates", mount.target));
    } else if driver.is_some_and(|it| !["", "local"].contains(&it.name.as_str()) || !it.options.is_empty()) {
        "cannot have a driver or driver options".to_owned()
    } else if all_mounts(template).any(|other| other.source == *name && size(other) != size(mount)) {
        "needs the same labels in all of a service's mounts".to_owned()
    } else if let Some(other) = mounts::sources(template).next() {
        format!(
            "cannot be mounted together with the local volume {other}, which would stay behind in a failover; give \
             that volume the labels too"
        )
    } else if spec.labels.contains_key(policy::LABEL) {
        format!(
            "moves between machines, so its service can neither keep data in a directory of one machine nor have the \
             label {}",
            policy::LABEL
        )
    } else if !matches!(Mode::of(spec), Mode::Replicated(_)) {
        "cannot be mounted by a global service or a job".to_owned()
    } else if is_exclusive(spec, name)
        && (policy::has_overlap(spec) || matches!(Mode::of(spec), Mode::Replicated(2..)))
    {
        format!(
            "would have two writers: use one replica and the order stop-first, or give the volume the label \
             {SHARED_LABEL}=true if two writers do no harm"
        )
    } else {
        return None;
    };
    Some(format!("the replicated volume {name} {reason}"))
}

/// Returns an error message if a spec would give a replicated volume a writer beside another service.
pub(crate) fn objection_in_swarm(state: &State, spec: &ServiceSpec) -> Option<String> {
    labelled(&spec.task_template).filter(|name| is_exclusive(spec, name)).find_map(|name| {
        let rival =
            users(state, name).find(|it| it.spec.name != spec.name && is_exclusive(&it.spec, name))?;
        Some(format!(
            "volume {name} is written by the service {}: mount it read-only, or give it the label \
             {SHARED_LABEL}=true if two writers do no harm",
            rival.spec.name
        ))
    })
}

/// Whether a service writes to a replicated volume, and does not declare it as shared.
fn is_exclusive(spec: &ServiceSpec, name: &str) -> bool {
    let is_written = |mount: &Mount| !mount.read_only && !labels_of(mount).is_some_and(policy::is_shared);
    !policy::is_shared(&spec.labels)
        && all_mounts(&spec.task_template).any(|it| it.source == name && is_replicated(it) && is_written(it))
}

pub(super) fn all_mounts(spec: &TaskSpec) -> impl Iterator<Item = &Mount> {
    spec.container_spec.iter().flat_map(|container| &container.mounts)
}

fn labels_of(mount: &Mount) -> Option<&Labels> {
    mount.volume_options.as_ref().map(|options| &options.labels)
}
