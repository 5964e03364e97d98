//! Says where the tasks of replicated volumes run, and when they must stop.

use replication_core::{Phase, Record, status};

use super::wishes::{self, Start};
use super::{is_device, specs, with_view};
use crate::volumes::{Pin, Records, Site, transfers};
use crate::{State, TaskRecord};

/// Returns where a task must run because of replicated volumes, or `None` if it mounts none.
pub(in crate::volumes) fn site(state: &State, records: &Records<'_>, task: &TaskRecord) -> Option<Site> {
    let mut first: Option<&Record> = None;
    for name in specs::names(&task.spec) {
        let waits = |reason: String| Some(Site::Nowhere(format!("waits for volume {name}, which {reason}")));
        let Some(record) = records.replicated_named(name) else {
            match wait_for_record(state, records, task, name) {
                Some(reason) => return waits(reason),
                None => continue,
            }
        };
        if let Some(reason) = wait(state, records, record) {
            return waits(reason);
        }
        let first = first.get_or_insert(record);
        if first.primary.machine != record.primary.machine {
            return waits(format!(
                "must first follow the volume {} to {}",
                first.name, first.primary.hostname
            ));
        }
    }
    let Record { name, primary, .. } = first?;
    let service = state.services.get(&task.service_id)?;
    Some(match wishes::objection_to_user(state, records, &service.spec) {
        Some(objection) => Site::Nowhere(objection),
        None => Site::On(Pin::new(&primary.machine, &primary.hostname, name)),
    })
}

/// Returns why a task must wait for a volume that has no copies. If only the volume's own labels ask for copies that
/// the cluster cannot provide, its services go on with the local volume, and `status` reports that.
fn wait_for_record(state: &State, records: &Records<'_>, task: &TaskRecord, name: &str) -> Option<String> {
    let asked = specs::wish(&task.spec, name);
    let is_asked = asked.is_some();
    let wish = asked
        .or_else(|| wishes::of_local_volume(records, name).and_then(|_| wishes::of(state, records, name)))?;
    match wishes::start(state, records, name, &wish) {
        Ok(Start::Create(_) | Start::Adopt(_)) => Some("is about to be replicated".to_owned()),
        Err(reason) => is_asked.then_some(reason),
    }
}

fn wait(state: &State, records: &Records<'_>, record: &Record) -> Option<String> {
    if records.get(&record.volume.id).and_then(transfers::activity).is_some() {
        return Some("is being restored or converted".to_owned());
    }
    let wait = with_view(state, records, record, status::wait).map(|wait| wait.to_string());
    let Record { name, primary, .. } = record;
    wait.or_else(|| {
        hides_local_volume(records, record)
            .then(|| format!("cannot be opened while {} has a local volume {name}", primary.hostname))
    })
}

/// Whether the volume's name stands for a directory of the cluster in the engine of the primary's machine.
pub(super) fn hides_local_volume(records: &Records<'_>, record: &Record) -> bool {
    let holding = records.inventory(&record.primary.machine).and_then(|it| it.volumes.get(&record.name));
    holding.is_some_and(|holding| holding.mark.is_some() && !is_device(holding))
}

/// Gives the labels to a task's mounts of replicated volumes, so that its own spec says what it was assigned with.
pub(crate) fn add_labels(records: &Records<'_>, task: &mut TaskRecord) {
    specs::add_labels(&mut task.spec, |name| Some(records.replicated_named(name)?.volume.labels.clone()));
}

/// Whether a task must stop, because its machine has lost the task's volume, is handing it over, or converts it.
pub(crate) fn must_stop(records: &Records<'_>, task: &TaskRecord) -> bool {
    let Some(machine) = &task.machine else { return false };
    specs::names(&task.spec).any(|name| {
        let is_on_device = specs::mounted(task, name);
        let Some(record) = records.replicated_named(name) else { return is_on_device };
        if is_on_device {
            record.primary.machine != *machine || record.phase == Phase::Releasing
        } else {
            record.source.as_ref().is_some_and(|source| source.machine == *machine)
        }
    })
}

/// Whether a task on a drained machine should run on, because the other copies are about to be able to take over.
pub(crate) fn awaits_handover(state: &State, records: &Records<'_>, task: &TaskRecord) -> bool {
    let mut own = specs::labelled(&task.spec).filter_map(|name| records.replicated_named(name)).peekable();
    own.peek().is_some() && own.all(|record| with_view(state, records, record, status::expects_handover))
}
