//! Decides which mounts tie a service's replicas to their nodes. A label on the service can change this policy.
//!
//! A service with a local volume waits for its data by default. Releases up to 0.5.0 let it move, and their services
//! keep that policy, so the default is recorded in the stored spec: as the label's value `wait`, which a manager of
//! 0.5.0 obeys too, and a second label that marks it as the default. The API shows neither, because clients expect to
//! read back the spec that they sent. A new service without a named volume gets only the second label, since its image
//! may still declare a volume.

use swarm_api::volumes::{DEFAULT_POLICY_LABEL, SHARED_LABEL, is_local_type};
use swarm_api::{Labels, Mount, MountType, PublishMode, ServiceSpec, TaskSpec, UpdateOrder};

use crate::{Mode, ports_of};

/// The service label that selects the volume [`Policy`].
pub(crate) const LABEL: &str = "rmachine.volumes";

/// How closely replicas follow their data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Policy {
    /// A replica returns to its node, unless the node is lost, drained by an operator, or ruled out by the spec. This
    /// is the policy of services that an earlier release created without the label.
    Return,
    /// A replica runs only on the node that has its local volumes. This is the default.
    WaitForVolumes,
    /// A replica runs only on the node that has its data. Bind mounts count as data too.
    Wait,
    /// Volumes have no influence on placement.
    Ignore,
}

impl Policy {
    /// Reads the policy from a service's label. An invalid value, which only an older manager would have accepted, is
    /// ignored.
    pub(crate) fn of(spec: &ServiceSpec) -> Self {
        match spec.labels.get(LABEL).map(String::as_str) {
            _ if !matches!(Mode::of(spec), Mode::Replicated(_)) => Self::Ignore,
            Some("wait") | None if spec.labels.contains_key(DEFAULT_POLICY_LABEL) => Self::WaitForVolumes,
            Some("wait") => Self::Wait,
            Some("ignore") => Self::Ignore,
            _ => Self::Return,
        }
    }

    /// Whether a replica never starts on another node than the one with its data.
    pub(crate) fn waits(self) -> bool {
        matches!(self, Self::WaitForVolumes | Self::Wait)
    }

    /// The sources of the mounts whose data is on the task's node. Their templates are not expanded.
    pub(crate) fn sources(self, spec: &TaskSpec) -> impl Iterator<Item = &String> {
        let mounts = spec.container_spec.iter().flat_map(|container| &container.mounts);
        mounts.filter(move |mount| self.counts(mount)).map(|mount| &mount.source)
    }

    pub(crate) fn counts(self, mount: &Mount) -> bool {
        match self {
            Self::Return | Self::WaitForVolumes => is_local_volume(mount),
            Self::Wait => is_local_volume(mount) || mount.kind == MountType::Bind,
            Self::Ignore => false,
        }
    }
}

/// Whether the tasks of a service all use the same volume of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sharing {
    /// There is one volume of each name in the cluster, and the tasks run on its machine.
    Cluster,
    /// Each task uses the volume of that name on its own machine.
    PerMachine,
    /// The service's volumes get no record, and have no influence on placement, unless another service keeps data there.
    Cache,
}

impl Sharing {
    pub(super) fn of(spec: &ServiceSpec) -> Self {
        if marks_caches(&spec.labels) {
            Self::Cache
        } else if Policy::of(spec) == Policy::Return || asks_to_be_spread(spec) {
            Self::PerMachine
        } else {
            Self::Cluster
        }
    }
}

/// Whether a service's labels say that its volumes are caches.
pub(super) fn marks_caches(labels: &Labels) -> bool {
    labels.get(LABEL).is_some_and(|value| value == "ignore")
}

/// Whether a service's spec lets several of its tasks write to its volumes. A spec with `start-first` is accepted only
/// if it does, or was accepted by an earlier release.
pub(super) fn allows_several_writers(spec: &ServiceSpec) -> bool {
    is_shared(&spec.labels) || has_overlap(spec)
}

pub(super) fn is_shared(labels: &Labels) -> bool {
    labels.get(SHARED_LABEL).is_some_and(|value| value == "true")
}

/// Whether a service's tasks are meant to run on different machines.
pub(super) fn asks_to_be_spread(spec: &ServiceSpec) -> bool {
    let placement = spec.task_template.placement.as_ref();
    let has_host_port =
        ports_of(spec).iter().any(|port| port.publish_mode == PublishMode::Host && port.published_port != 0);
    match Mode::of(spec) {
        Mode::Global | Mode::GlobalJob => true,
        Mode::Replicated(replicas) if replicas > 1 && has_host_port => true,
        _ => placement.is_some_and(|it| it.max_replicas > 0 || !it.preferences.is_empty()),
    }
}

/// Whether a service's constraints name its one machine.
pub(super) fn is_pinned(spec: &ServiceSpec) -> bool {
    spec.task_template.placement.iter().flat_map(|placement| &placement.constraints).any(|it| is_pin(it))
}

pub(super) fn is_pin(constraint: &str) -> bool {
    let key = constraint.split_once("==").map(|(key, _)| key.trim().to_ascii_lowercase());
    matches!(key.as_deref(), Some("node.hostname" | "node.id"))
}

/// Whether each replica's anonymous volumes pass from one task to the next. With `start-first`, they would have two
/// writers.
pub(super) fn keeps_anonymous_volumes(spec: &ServiceSpec) -> bool {
    Policy::of(spec) != Policy::Ignore && !has_overlap(spec)
}

/// Whether a spec has local volumes that its replicas leave behind when their node is lost or drained, although the
/// user has not chosen that.
fn may_leave_data(spec: &ServiceSpec) -> bool {
    Policy::of(spec) == Policy::Return && Policy::Return.sources(&spec.task_template).next().is_some()
}

/// Records the default policy in a replicated service's spec that has no label.
pub(crate) fn record_default(spec: &mut ServiceSpec) {
    if Policy::of(spec) != Policy::Return {
        return;
    }
    if may_leave_data(spec) {
        spec.labels.insert(LABEL.to_owned(), "wait".to_owned());
    }
    spec.labels.insert(DEFAULT_POLICY_LABEL.to_owned(), "true".to_owned());
}

/// Records the default policy in an updated spec. A service of an earlier release keeps its policy, unless it gets its
/// first local volume.
pub(crate) fn record_default_after(old: &ServiceSpec, spec: &mut ServiceSpec) {
    if Policy::of(old) != Policy::Return || !may_leave_data(old) && may_leave_data(spec) {
        record_default(spec);
    }
}

/// Whether a requested spec asks for the default policy.
pub(crate) fn asks_for_default(spec: &ServiceSpec) -> bool {
    spec.labels.contains_key(DEFAULT_POLICY_LABEL)
}

/// Returns a spec's labels without those that [`record_default`] adds.
pub(crate) fn user_labels(spec: &ServiceSpec) -> Labels {
    let mut labels = spec.labels.clone();
    labels.remove(DEFAULT_POLICY_LABEL);
    if Policy::of(spec) == Policy::WaitForVolumes {
        labels.remove(LABEL);
    }
    labels
}

/// Returns a warning for a service that [`may_leave_data`], with the command that makes it wait.
pub(crate) fn advice(spec: &ServiceSpec) -> Option<String> {
    let order = if has_overlap(spec) { " --update-order stop-first --rollback-order stop-first" } else { "" };
    may_leave_data(spec).then(|| {
        format!(
            "starts without its data if its machine is lost or drained; to make it wait, run \
             `docker service update --label-add {LABEL}=wait{order} {}`",
            spec.name
        )
    })
}

/// Whether an update or a rollback runs the old and the new task at the same time.
pub(super) fn has_overlap(spec: &ServiceSpec) -> bool {
    spec.update_config.iter().chain(&spec.rollback_config).any(|it| it.order == UpdateOrder::StartFirst)
}

fn is_local_volume(mount: &Mount) -> bool {
    let driver = mount.volume_options.as_ref().and_then(|options| options.driver_config.as_ref());
    let is_local = driver
        .is_none_or(|driver| ["", "local"].contains(&driver.name.as_str()) && holds_data(&driver.options));
    let is_new_for_each_task =
        mount.source.is_empty() || [".Task.ID", ".Task.Name"].iter().any(|it| mount.source.contains(it));
    mount.kind == MountType::Volume
        && is_local
        && !is_new_for_each_task
        && !super::replicated::is_replicated(mount)
}

/// Whether a volume of the driver `local` with these options keeps its data on its machine.
pub(super) fn holds_data(options: &Labels) -> bool {
    options.get("type").is_none_or(|kind| is_local_type(kind))
}

/// Returns an error message if an update of this spec would give a volume two writers.
pub(crate) fn objection_to_order(spec: &ServiceSpec) -> Option<String> {
    if !has_overlap(spec) || Sharing::of(spec) == Sharing::Cache || is_shared(&spec.labels) {
        return None;
    }
    let is_shared = |mount: &Mount| mount.volume_options.iter().any(|options| is_shared(&options.labels));
    let mut mounts = spec.task_template.container_spec.iter().flat_map(|container| &container.mounts);
    let mount = mounts.find(|mount| is_local_volume(mount) && !mount.read_only && !is_shared(mount))?;
    Some(format!(
        "with the order start-first, two tasks would write to the volume {}: use stop-first, mount the volume \
         read-only, or give it the label {SHARED_LABEL}=true if two writers do no harm",
        mount.source
    ))
}

/// Returns an error message if the spec's `rmachine.volumes` label is invalid, or would not have the effect that the
/// user expects.
pub(crate) fn objection_to_label(spec: &ServiceSpec) -> Option<String> {
    let template = &spec.task_template;
    if template.container_spec.iter().any(|container| container.labels.contains_key(LABEL)) {
        return Some(format!(
            "{LABEL} is a label of the service, not of its containers: use --label, or deploy.labels in a stack file"
        ));
    }
    match spec.labels.get(LABEL)?.as_str() {
        "ignore" => None,
        "wait" if has_overlap(spec) => Some(format!(
            "the label {LABEL}=wait needs the order stop-first: with start-first, two tasks would write to the same data"
        )),
        "wait" if Policy::of(spec).sources(template).next().is_some() => None,
        "wait" => Some(format!(
            "the label {LABEL}=wait needs a replicated service with a named local volume or a bind mount"
        )),
        other => Some(format!("{other:?} is not a valid value of the label {LABEL}: use wait or ignore")),
    }
}
