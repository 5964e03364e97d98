//! Decides which volumes should be replicated, and whether the cluster can do that.
//!
//! As in Docker, labels belong to the volume, so a mount without them takes a volume as it is. A volume becomes a local
//! one again only if a service that has asked for copies stops asking, or if a mount asks for one copy.

use replication_core::{Record, Source, growth, labels, requests};
use swarm_api::volumes::{Origin, Volume};
use swarm_api::{ApiError, Labels, ServiceSpec};

use super::{cluster, group, machines, specs, users};
use crate::State;
use crate::placement::Constraint;
use crate::volumes::upkeep::{hostname, is_transferring};
use crate::volumes::{Catalog, Records, policy};

/// The request for a replicated volume.
pub(super) struct Wish {
    pub(super) size: u64,
    pub(super) labels: Labels,
}

/// The first step towards a replicated volume that has no record.
pub(super) enum Start {
    /// The record, without its ids if the volume is a new one.
    Create(Box<Record>),
    /// This machine has a local volume of that name, which needs a record and a mark first.
    Adopt(String),
}

/// Checks that the cluster can give a service the replicated volumes, and the sizes, that its spec newly asks for.
pub fn check_copies(state: &State, catalog: &Catalog, spec: &ServiceSpec) -> Result<(), ApiError> {
    let template = &spec.task_template;
    let records = Records::of(state, catalog);
    let old = state.services.values().find(|service| service.spec.name == spec.name);
    let old = old.map(|service| &service.spec.task_template);
    for name in specs::names(template) {
        let asked = specs::wish(template, name);
        let size = |wish: Option<&Wish>| wish.map(|wish| wish.size);
        let is_unchanged = old.is_some_and(|old| {
            specs::names(old).any(|own| own == name)
                && size(specs::wish(old, name).as_ref()) == size(asked.as_ref())
        });
        if is_unchanged || specs::asks_for_one_copy(template, name) {
            continue;
        }
        let Some(Wish { size, .. }) = asked.or_else(|| of_local_volume(&records, name)) else { continue };
        let cluster = machines(state, &records, &Constraint::all_of(template));
        let checked = match records.replicated_named(name) {
            Some(record) if record.is_new => Ok(()),
            Some(Record { primary, secondary, size: present, .. }) => {
                growth::check(&cluster, [&primary.machine, &secondary.machine], *present, size)
                    .map_err(|error| error.to_string())
            }
            None => home(state, &records, name).and_then(|home| {
                requests::check_cluster(&cluster, size, home.as_deref()).map_err(|error| error.to_string())
            }),
        };
        checked.map_err(|reason| ApiError::bad_request(format!("volume {name} {reason}")))?;
    }
    Ok(())
}

/// Returns what is asked of the volume of this name, or `None` if it should be a local one.
pub(super) fn of(state: &State, records: &Records<'_>, name: &str) -> Option<Wish> {
    let templates = || users(state, name).map(|service| &service.spec.task_template);
    if let Some(wish) = templates().filter_map(|it| specs::wish(it, name)).max_by_key(|wish| wish.size) {
        return Some(wish);
    }
    if templates().any(|template| specs::asks_for_one_copy(template, name)) {
        return None;
    }
    let Some(record) = records.replicated_named(name) else { return of_local_volume(records, name) };
    let is_withdrawn = users(state, name).any(|service| record.askers.contains(&service.spec.name));
    (!is_withdrawn).then(|| Wish { size: record.wanted_size, labels: record.volume.labels.clone() })
}

/// Returns what the labels of a local volume ask for, as after `docker volume create --label`.
pub(super) fn of_local_volume(records: &Records<'_>, name: &str) -> Option<Wish> {
    let recorded = records.named(name).map(|volume| &volume.labels);
    let reported =
        records.inventories().filter_map(|(machine, _)| Some(&records.holding(machine, name)?.labels));
    recorded.chain(reported).find_map(|it| Some(Wish { size: labels::size(it).ok()??, labels: it.clone() }))
}

/// Returns how a volume without a record gets one, or why it cannot, as a predicate of the volume.
pub(super) fn start(state: &State, records: &Records<'_>, name: &str, wish: &Wish) -> Result<Start, String> {
    for service in users(state, name) {
        if let Some(objection) = objection_to_user(state, records, &service.spec) {
            return Err(format!("cannot be replicated for the service {}: {objection}", service.spec.name));
        }
    }
    let home = home(state, records, name)?;
    let companion = group(state, name).into_iter().find_map(|other| records.replicated_named(other));
    let first = home.as_deref().or(companion.map(|record| record.primary.machine.as_str()));
    let minors = records.replicated.values().map(|record| record.minor).collect();
    let created = requests::create(&cluster(state, records, name), name, wish.size, first, &minors);
    let mut record = created.map_err(|error| error.to_string())?;
    if let Some(home) = home {
        let Some(local) = records.at(&home, name).filter(|volume| volume.origin == Origin::Marked) else {
            return Ok(Start::Adopt(home));
        };
        record.source = Some(Source::of(local));
        record.volume.id.clone_from(&local.id);
        record.volume.generation = local.generation;
        record.volume.restored_generation = local.restored_generation;
        record.volume.created_at = local.created_at;
        record.volume.last_backup.clone_from(&local.last_backup);
    }
    Ok(Start::Create(Box::new(record)))
}

/// Returns why a service cannot use the replicated volumes that it mounts without their labels.
pub(super) fn objection_to_user(state: &State, records: &Records<'_>, spec: &ServiceSpec) -> Option<String> {
    let mut spec = ServiceSpec { labels: policy::user_labels(spec), ..spec.clone() };
    specs::add_labels(&mut spec.task_template, |name| {
        let recorded = records.replicated_named(name).map(|record| record.volume.labels.clone());
        recorded.or_else(|| Some(of(state, records, name)?.labels))
    });
    specs::objection_to_spec(&spec)
}

/// Returns the machine that has a local volume of this name, or why that volume cannot be converted.
fn home(state: &State, records: &Records<'_>, name: &str) -> Result<Option<String>, String> {
    let recorded = Vec::from_iter(records.named(name).map(|volume| &volume.machine));
    let reported = state.nodes.keys().filter(|machine| records.holding(machine, name).is_some());
    let machines = if recorded.is_empty() { reported.collect() } else { recorded };
    let [machine] = machines[..] else {
        let hosts = Vec::from_iter(machines.iter().map(|machine| hostname(state, machine))).join(" and ");
        let reason =
            format!("exists on {hosts} as local volumes; remove all but the one that should be replicated");
        return if machines.is_empty() { Ok(None) } else { Err(reason) };
    };
    let has_options = records.holding(machine, name).is_some_and(|holding| !holding.options.is_empty());
    match records.at(machine, name) {
        _ if has_options => Err("has driver options, so it cannot be replicated".to_owned()),
        Some(volume) if is_transferring(volume) => Err("is being moved or restored".to_owned()),
        Some(volume) if is_lost(records, volume) => Err(format!(
            "was lost with {}; run `rmachine volume restore {name}`, or `rmachine volume rm {name}` to start empty",
            volume.hostname
        )),
        _ => Ok(Some(machine.clone())),
    }
}

pub(super) fn is_lost(records: &Records<'_>, volume: &Volume) -> bool {
    use swarm_api::volumes::Condition::{MachineRemoved, Missing};
    matches!(records.condition(volume), MachineRemoved | Missing)
}
