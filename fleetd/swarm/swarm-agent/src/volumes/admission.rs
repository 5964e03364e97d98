//! Decides whether a task may use its volumes. This module does no I/O.
//!
//! The engine creates any volume that a container names, so a task whose data is missing must be stopped here.

use engine_node_api::volumes::{Change, Held, Holdings};
use swarm_api::agent::Assignment;
use swarm_api::volumes::{Origin, Phase, Volume};
use swarm_api::{Labels, Mount, MountType};

use super::Errors;
use super::plan::{View, is_device, mark, phase};

pub(super) const SERVICE_LABEL: &str = "com.docker.swarm.service.name";
const STACK_LABEL: &str = "com.docker.stack.namespace";

/// What is about to happen to the task's container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    Create,
    Start,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Admit,
    /// The obstacle may soon be gone.
    Wait(String),
    Reject(String),
}

pub(super) fn named_mounts(task: &Assignment) -> impl Iterator<Item = &Mount> {
    task.container.mounts.iter().filter(|mount| mount.kind == MountType::Volume && !mount.source.is_empty())
}

/// Judges a task after the planned changes were made. `errors` says which of them failed.
pub(super) fn judge(view: &View<'_>, errors: &Errors, task: &Assignment, moment: Moment) -> Verdict {
    let objection = |mount: &Mount| {
        let name = &mount.source;
        let held = view.holdings.volumes.get(name);
        let of_record = match view.own().find(|volume| volume.name == *name) {
            Some(volume) => objection_of_record(volume, held, errors.get(name), moment),
            None => moved_away(view, task, name),
        };
        of_record.or_else(|| dropped_options(mount, held?))
    };
    // A replicated volume has a record of this kind only during a conversion, and its device protects it.
    named_mounts(task)
        .filter(|mount| !options(mount).is_some_and(is_device))
        .find_map(objection)
        .unwrap_or(Verdict::Admit)
}

fn objection_of_record(
    volume: &Volume,
    held: Option<&Held>,
    error: Option<&String>,
    moment: Moment,
) -> Option<Verdict> {
    let Volume { name, hostname, .. } = volume;
    if matches!(phase(volume), Some(Phase::Stopping | Phase::Finishing)) {
        return Some(Verdict::Wait(format!("volume {name} is being moved or restored")));
    }
    if held.and_then(Held::mark) == Some(&mark(volume)) {
        return None;
    }
    match (held, error) {
        (_, Some(error)) => Some(Verdict::Wait(format!("volume {name} is not ready: {error}"))),
        (None, None) if volume.origin == Origin::New && moment == Moment::Create => None,
        (None, None) => Some(Verdict::Reject(missing(volume))),
        // Another task has created the volume since the changes were planned.
        (Some(held), None) if held.claim.is_none() && volume.origin != Origin::Marked => {
            Some(Verdict::Wait(format!("volume {name} has not been marked as the cluster's yet")))
        }
        (Some(_), None) => Some(Verdict::Reject(format!(
            "the volume {name} on {hostname} is not the one that the cluster has on record; {}",
            way_out(name)
        ))),
    }
}

/// Explains that a volume's machine no longer has it.
pub(super) fn missing(volume: &Volume) -> String {
    format!("volume {} is missing on {}; {}", volume.name, volume.hostname, way_out(&volume.name))
}

fn way_out(name: &str) -> String {
    format!(
        "restore it with `rmachine volume restore {name}`, or give it up with `rmachine volume rm {name}`"
    )
}

/// Rejects a task whose service uses a volume that this machine had, and that is now on another machine.
fn moved_away(view: &View<'_>, task: &Assignment, name: &str) -> Option<Verdict> {
    let service = task.container.labels.get(SERVICE_LABEL)?;
    let present = view.holdings.volumes.get(name).and_then(Held::mark);
    let former = present.into_iter().chain(&view.holdings.set_aside);
    let mut records = former.filter_map(|mark| view.records.get(&mark.id));
    let moved = records.find(|volume| volume.name == name && volume.users.contains(service))?;
    Some(Verdict::Reject(format!("volume {name} has moved to {}", moved.hostname)))
}

/// Rejects a task whose stack has dropped the options of one of its own volumes. The task would either go on using the
/// old storage, or start on an empty directory. Any other mount without options takes the volume as it is.
fn dropped_options(mount: &Mount, held: &Held) -> Option<Verdict> {
    let stack = mount.volume_options.as_ref()?.labels.get(STACK_LABEL)?;
    let is_dropped = options(mount).is_none() && !held.options.is_empty();
    (is_dropped && held.labels.get(STACK_LABEL) == Some(stack)).then(|| {
        Verdict::Reject(format!(
            "volume {} was created with driver_opts that the stack no longer has; add them again, or give the \
             volume a new name to start on an empty one",
            mount.source
        ))
    })
}

/// Returns the changes that give existing volumes the driver options of the task's mounts.
pub(super) fn changed_options(holdings: &Holdings, task: &Assignment) -> Vec<Change> {
    let change = |mount: &Mount| {
        let options = options(mount)?;
        let is_changed = holdings.volumes.get(&mount.source)?.options != *options;
        is_changed.then(|| Change::SetOptions { name: mount.source.clone(), options: options.clone() })
    };
    named_mounts(task).filter_map(change).collect()
}

fn options(mount: &Mount) -> Option<&Labels> {
    let driver = mount.volume_options.as_ref()?.driver_config.as_ref()?;
    let is_local = matches!(driver.name.as_str(), "" | "local");
    (is_local && !driver.options.is_empty()).then_some(&driver.options)
}
