//! Connects replicated volumes to services. `replication-core` decides about their copies.
//!
//! A replicated volume has a record of its own kind, so nothing that moves or adopts local volumes sees it. It also has
//! a [`Volume`] only during a conversion. To the engine, it is a volume whose driver options name a device. That device
//! exists only on the primary's machine, so a task can start neither on a stale copy nor on an empty directory.
//!
//! | module | job |
//! | --- | --- |
//! | `specs` | reads the labels in a spec, and refuses what no replicated volume can do |
//! | `wishes` | decides which volumes should be replicated, and whether the cluster can do that |
//! | `upkeep` | creates and advances the records |
//! | `conversion` | turns a local volume into a replicated one, and back |
//! | `tasks` | says where tasks run, and when they must stop |
//! | `requests` | checks what operators ask for |

mod conversion;
mod requests;
mod specs;
mod tasks;
mod upkeep;
mod wishes;

use std::collections::{BTreeMap, BTreeSet};

use replication_core::leader::View;
use replication_core::{Cluster, DEVICES, Machine, Record, Reports, Summary, status};
pub(crate) use specs::{drop_size, is_replicated, objection_in_swarm, objection_to_spec, use_devices};
pub(super) use specs::{labelled as names_in, mounted};
use swarm_api::volumes::{Holding, Volume, VolumeStatus};
use swarm_api::{Availability, NodeRole, Plugin};
pub(super) use tasks::site;
pub(crate) use tasks::{add_labels, awaits_handover, must_stop};
pub(crate) use upkeep::keep_up;
pub use wishes::check_copies;

use super::upkeep::hostname;
use super::{Catalog, Records};
use crate::placement::Constraint;
use crate::{ServiceRecord, State};

static NO_REPORTS: Reports = Reports::new();

/// Returns the plugin that a node reports if it can hold copies.
pub fn replication_plugin() -> Plugin {
    Plugin { kind: "Container".to_owned(), name: replication_core::labels::COPIES.to_owned() }
}

/// Returns the replicated volumes whose last current copy is on a machine.
pub fn last_copies_on(state: &State, catalog: &Catalog, machine: &str) -> Vec<Volume> {
    if catalog.replicated.is_empty() {
        return Vec::new();
    }
    let records = Records::of(state, catalog);
    let is_last = |record: &&Record| {
        record.member(machine).is_some()
            && with_view(state, &records, record, |it| {
                replication_core::requests::check_departure(it, machine).is_err()
            })
    };
    catalog.replicated.values().filter(is_last).map(Record::as_volume).collect()
}

/// Whether a machine has a copy of any volume.
pub(crate) fn is_holder(records: &Records<'_>, machine: &str) -> bool {
    records.replicated.values().any(|record| record.member(machine).is_some())
}

/// Whether an engine's volume only names the device of a replicated volume.
pub(super) fn is_device(holding: &Holding) -> bool {
    holding.options.get("device").is_some_and(|device| device.starts_with(DEVICES))
}

/// Describes the replicated volumes, ordered by name.
pub(super) fn summaries(state: &State, records: &Records<'_>) -> Vec<Summary> {
    let by_name = BTreeMap::from_iter(records.live().map(|record| (&record.name, record)));
    by_name.into_values().map(|record| with_view(state, records, record, Summary::of)).collect()
}

/// Describes the replicated volumes that have no [`Volume`] as if they were local volumes of their primaries.
pub(super) fn statuses(state: &State, records: &Records<'_>) -> Vec<VolumeStatus> {
    let describe = |record: &Record| {
        let mut listed = VolumeStatus::default();
        listed.volume = record.as_volume();
        listed.condition = with_view(state, records, record, status::condition);
        listed
    };
    records.live().filter(|record| records.get(&record.volume.id).is_none()).map(describe).collect()
}

impl Records<'_> {
    /// The records of the replicated volumes that were not removed.
    pub(super) fn live(&self) -> impl Iterator<Item = &Record> {
        self.replicated.values().filter(|record| !record.is_removed)
    }

    pub(super) fn replicated_named(&self, name: &str) -> Option<&Record> {
        self.live().find(|record| record.name == name)
    }

    pub(super) fn replicated_with_id(&self, volume_id: &str) -> Option<&Record> {
        self.live().find(|record| record.volume.id == volume_id)
    }

    fn put_replicated(&mut self, record: Record) {
        self.replicated.insert(record.id.clone(), record);
    }
}

/// The services that mount a volume of this name, with or without the labels.
fn users<'s>(state: &'s State, name: &'s str) -> impl Iterator<Item = &'s ServiceRecord> {
    let services = state.services.values().map(Box::as_ref);
    services.filter(move |service| specs::names(&service.spec.task_template).any(|own| own == name))
}

/// Returns the names of the volumes that must be on one machine with this one, and its own name.
fn group<'s>(state: &'s State, name: &'s str) -> BTreeSet<&'s str> {
    let mut group = BTreeSet::from([name]);
    let mut unvisited = vec![name];
    while let Some(next) = unvisited.pop() {
        let others = users(state, next).flat_map(|service| specs::names(&service.spec.task_template));
        unvisited.extend(others.filter(|other| group.insert(other)));
    }
    group
}

fn with_view<T>(
    state: &State,
    records: &Records<'_>,
    record: &Record,
    look: impl FnOnce(View<'_>) -> T,
) -> T {
    look(View::new(record, reports(records, record), &cluster(state, records, &record.name)))
}

fn reports<'a>(records: &Records<'a>, record: &Record) -> &'a Reports {
    records.catalog.copies.get(&record.id).unwrap_or(&NO_REPORTS)
}

/// Describes the nodes for the volume of this name.
fn cluster(state: &State, records: &Records<'_>, name: &str) -> Cluster {
    let group = group(state, name);
    let services = group.iter().flat_map(|name| users(state, name));
    let constraints = services.flat_map(|service| Constraint::all_of(&service.spec.task_template));
    let mut cluster = machines(state, records, &Vec::from_iter(constraints));
    let companions = Vec::from_iter(records.live().filter(|it| it.name != name && group.contains(&*it.name)));
    for (id, machine) in &mut cluster {
        let is_current = |it: &&Record| {
            it.primary.machine == *id || it.is_secondary_current && it.secondary.machine == *id
        };
        machine.companions = companions.iter().filter(|record| record.member(id).is_some()).count();
        machine.lacks_companions = !companions.iter().all(is_current);
    }
    cluster
}

/// Describes the nodes for a volume whose services have these constraints.
pub(super) fn machines(state: &State, records: &Records<'_>, constraints: &[Constraint]) -> Cluster {
    let plugin = replication_plugin();
    let describe = |(id, node): (&String, &crate::NodeRecord)| {
        let mut machine = Machine::default();
        machine.hostname = hostname(state, id);
        machine.is_manager = node.spec.role == NodeRole::Manager;
        machine.is_down = state.is_down(id);
        machine.is_draining = state.availability(id) == Availability::Drain;
        machine.is_capable =
            state.presence(id).is_some_and(|it| it.description.engine.plugins.contains(&plugin));
        machine.suits_services =
            node.spec.availability != Availability::Pause && state.satisfies(id, constraints);
        machine.free = records.catalog.room.get(id).copied();
        machine.copies = records.live().filter(|record| record.member(id).is_some()).count();
        (id.clone(), machine)
    };
    state.nodes.iter().map(describe).collect()
}
