//! Tracks which node holds each replica's data, and which data the replica has left on other nodes.
//!
//! A replica's home is the node on which it last ran with a local volume. Homes are separate records, named after the
//! slot, because volumes outlive the task history, scaling to zero, and `stack rm`. Homes only record what has
//! happened. A leader of an older release ignores them, and the next leader that supports them notices which replicas
//! have moved meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swarm_api::volumes::{DECLARED_VOLUME, FOUND_DATABASE};
use swarm_api::{Task, TaskSpec, TaskState, Timestamp};

use crate::placement::Constraint;
use crate::volumes::{self, Policy};
use crate::{State, TaskRecord, assignment, render};

/// The label that reports which data a task's slot has left on other nodes. The API adds it to the task.
const LEFT_BEHIND_LABEL: &str = "rmachine.volumes.left-behind";
/// The maximum number of homes kept for slots that no longer exist.
const MAX_UNUSED: usize = 1000;
/// How many former homes of one slot are kept.
const MAX_FORMER: usize = 8;

/// The homes by `SERVICE.SLOT`, where `SERVICE` is the service's name.
pub type Homes = BTreeMap<String, Home>;
/// Writes to [`Homes`], where `None` deletes.
pub type HomeChanges = BTreeMap<String, Option<Home>>;

/// Where the data of one slot is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Home {
    present: Location,
    /// The slot's former locations, oldest first.
    former: Vec<Location>,
    /// The id of the service that last used this home.
    service_id: String,
    since: Timestamp,
}

/// Volumes on one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Location {
    pub(crate) machine: String,
    /// The node's host name, which messages need even after the node was removed.
    pub(crate) hostname: String,
    /// Maps each mount's source in the spec to the actual name of the volume or directory. The source may be a
    /// template.
    volumes: BTreeMap<String, String>,
}

impl Location {
    fn of(state: &State, task: &TaskRecord, machine: &str) -> Self {
        let policy = policy(state, task);
        let expanded = assignment::container(state, task).unwrap_or_default().mounts;
        let mounts = task.spec.container_spec.iter().flat_map(|container| &container.mounts);
        let volumes = mounts.enumerate().filter(|(_, mount)| policy.counts(mount));
        Self {
            machine: machine.to_owned(),
            hostname: state.presence(machine).map_or(machine, |it| &it.description.hostname).to_owned(),
            volumes: volumes
                .map(|(index, it)| (it.source.clone(), expanded.get(index).unwrap_or(it).source.clone()))
                .collect(),
        }
    }

    fn has_data_of(&self, state: &State, task: &TaskRecord) -> bool {
        policy(state, task).sources(&task.spec).any(|source| self.volumes.contains_key(source))
    }

    /// Returns the location on the machine to which its volumes have moved. If only some have left, it loses those.
    fn corrected(&self, find: &impl Fn(&str, &str) -> Whereabouts) -> Self {
        let mut location = self.clone();
        location.volumes.retain(|_, name| find(&self.machine, name) != Whereabouts::Gone);
        let found: Vec<_> = location.names().map(|name| find(&self.machine, name)).collect();
        match found.first() {
            Some(first @ Whereabouts::Moved { machine, hostname }) if found.iter().all(|it| it == first) => {
                location.machine.clone_from(machine);
                location.hostname.clone_from(hostname);
            }
            _ => location.volumes.retain(|_, name| find(&self.machine, name) == Whereabouts::Unchanged),
        }
        location
    }

    /// The names of the volumes and directories.
    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.volumes.values()
    }

    /// The names of those volumes that a spec mounts.
    pub(crate) fn names_of<'l>(&'l self, spec: &'l TaskSpec) -> impl Iterator<Item = &'l String> {
        Policy::Return.sources(spec).filter_map(|source| self.volumes.get(source))
    }

    fn volume_list(&self) -> String {
        volume_list(&Vec::from_iter(self.names().map(String::as_str)))
    }
}

/// Lists volumes for a message: `volume data`, or `volumes data, logs`.
pub(crate) fn volume_list(names: &[&str]) -> String {
    format!("{} {}", if names.len() == 1 { "volume" } else { "volumes" }, names.join(", "))
}

pub(crate) fn policy(state: &State, task: &TaskRecord) -> Policy {
    state.services.get(&task.service_id).map_or(Policy::Ignore, |service| Policy::of(&service.spec))
}

pub(crate) fn has_data(state: &State, task: &TaskRecord) -> bool {
    has_mounts(task) && policy(state, task).sources(&task.spec).next().is_some()
}

fn has_mounts(task: &TaskRecord) -> bool {
    task.spec.container_spec.iter().any(|container| !container.mounts.is_empty())
}

pub(crate) fn key(task: &TaskRecord) -> String {
    format!("{}.{}", task.service_name, task.slot)
}

/// Returns the location of a task's data, which is the latest node on which its slot ran with any of the task's
/// volumes. A slot without a home may instead inherit the data of a renamed service.
pub(crate) fn location<'h>(state: &State, homes: &'h Homes, task: &TaskRecord) -> Option<&'h Location> {
    if !has_mounts(task) {
        return None;
    }
    let Some(home) = homes.get(&key(task)) else { return inherited(state, homes, task) };
    home.former.iter().chain([&home.present]).rfind(|it| it.has_data_of(state, task))
}

/// Finds the data of a renamed service. If a removed service has left behind one of this task's named volumes, returns
/// that volume's location. The volume must come from a slot with the same number as the task's slot.
fn inherited<'h>(state: &State, homes: &'h Homes, task: &TaskRecord) -> Option<&'h Location> {
    if !has_data(state, task) {
        return None;
    }
    let slot = format!(".{}", task.slot);
    let is_predecessor = |(key, home): &(&String, &Home)| {
        let mut names = Policy::Return.sources(&task.spec).filter(|source| !source.contains(".Service."));
        key.ends_with(&slot)
            && !state.services.contains_key(&home.service_id)
            && names.any(|name| home.present.volumes.contains_key(name))
            && state.satisfies(&home.present.machine, &Constraint::all_of(&task.spec))
    };
    homes.iter().filter(is_predecessor).max_by_key(|(_, home)| home.since).map(|(_, home)| &home.present)
}

/// One volume that a replica has used on one node.
pub(crate) struct Stay<'h> {
    pub(crate) service_id: &'h str,
    pub(crate) machine: &'h str,
    pub(crate) hostname: &'h str,
    /// The mount's source in the spec, which may be a template.
    pub(crate) source: &'h str,
    pub(crate) name: &'h str,
    /// Whether the replica last ran with this volume.
    pub(crate) is_present: bool,
}

impl Home {
    /// The machine on which the slot last ran, and the sources of its bind mounts there.
    pub(crate) fn directories(&self) -> (&str, impl Iterator<Item = &String>) {
        (&self.present.machine, self.present.names().filter(|name| name.starts_with('/')))
    }

    /// The volumes that the slot has used, without its bind mounts.
    pub(crate) fn stays(&self) -> impl Iterator<Item = Stay<'_>> {
        let locations = self.former.iter().map(|it| (it, false)).chain([(&self.present, true)]);
        locations.flat_map(move |(location, is_present)| {
            let volumes = location.volumes.iter().filter(|(_, name)| !name.starts_with('/'));
            volumes.map(move |(source, name)| Stay {
                service_id: &self.service_id,
                machine: &location.machine,
                hostname: &location.hostname,
                source,
                name,
                is_present,
            })
        })
    }
}

pub(crate) fn stays(homes: &Homes) -> impl Iterator<Item = Stay<'_>> {
    homes.values().flat_map(Home::stays)
}

/// What has become of a volume that a home names.
#[derive(PartialEq)]
pub(crate) enum Whereabouts {
    Unchanged,
    Moved { machine: String, hostname: String },
    Gone,
}

/// Returns the writes that make the homes follow their volumes. `find` takes a volume's machine and name.
pub(crate) fn corrections(homes: &Homes, find: impl Fn(&str, &str) -> Whereabouts) -> HomeChanges {
    let mut changes = HomeChanges::new();
    for (key, home) in homes {
        if home.stays().all(|stay| find(stay.machine, stay.name) == Whereabouts::Unchanged) {
            continue;
        }
        let mut former: Vec<_> = home.former.iter().map(|location| location.corrected(&find)).collect();
        former.retain(|location| !location.volumes.is_empty());
        let present = home.present.corrected(&find);
        // Without its present volumes the replica starts afresh, and not on older data.
        let is_kept = !present.volumes.is_empty();
        changes.insert(key.clone(), is_kept.then(|| Home { present, former, ..home.clone() }));
    }
    changes
}

/// Returns the writes that update each slot's home to the node where its task now runs.
pub(crate) fn changes(state: &State, homes: &Homes, date: Timestamp) -> HomeChanges {
    let mut tasks: Vec<_> = state.tasks.values().filter(|task| has_mounts(task)).collect();
    tasks.sort_by_key(|task| task.created_at);
    let mut changes = HomeChanges::new();
    let mut newest = BTreeMap::new();
    let mut used = BTreeSet::new();
    for task in tasks.into_iter().filter(|task| state.services.contains_key(&task.service_id)) {
        let has_run = matches!(state.status(task).state, TaskState::Running | TaskState::Complete);
        if policy(state, task) == Policy::Ignore && homes.contains_key(&key(task)) {
            changes.insert(key(task), None);
        } else if task.is_live() && has_run && has_data(state, task) {
            newest.insert(key(task), task);
        }
        used.insert(key(task));
    }
    for (key, task) in newest {
        if let Some(home) = updated(state, homes.get(&key), task, date) {
            changes.insert(key, Some(home));
        }
    }
    let (mut unused, gone): (Vec<_>, Vec<_>) = homes
        .iter()
        .filter(|(key, _)| !used.contains(*key))
        .partition(|(_, home)| state.nodes.contains_key(&home.present.machine));
    unused.sort_by_key(|(_, home)| home.since);
    unused.truncate(unused.len().saturating_sub(MAX_UNUSED));
    // Keep a home on a removed node while its service exists. A service that is only scaled down must still learn that
    // its data is gone.
    let gone = gone.into_iter().filter(|(_, home)| !state.services.contains_key(&home.service_id));
    changes.extend(unused.into_iter().chain(gone).map(|(key, _)| (key.clone(), None)));
    changes
}

/// Returns the new home of a running task, or `None` if the known home is still correct.
fn updated(state: &State, known: Option<&Home>, task: &TaskRecord, date: Timestamp) -> Option<Home> {
    let machine = task.machine.as_ref()?;
    let mut former = Vec::new();
    if let Some(known) = known {
        let sources: BTreeSet<_> = policy(state, task).sources(&task.spec).collect();
        let is_same = known.present.machine == *machine && known.present.volumes.keys().eq(sources);
        if is_same && known.service_id == task.service_id {
            return None;
        }
        former.extend(known.former.iter().chain([&known.present]).cloned());
    }
    let present = Location::of(state, task, machine);
    // Volumes that this spec does not mount stay on record, since a rollback may need them.
    former.retain(|it| {
        it.machine != *machine || it.volumes.keys().any(|source| !present.volumes.contains_key(source))
    });
    if former.len() > MAX_FORMER {
        // Keep the first location, which has the original data.
        former.remove(1);
    }
    Some(Home { present, former, service_id: task.service_id.clone(), since: date })
}

/// Describes the data that a live task's slot has left on other nodes. The text is terse because `service ps` shows
/// only its first 30 characters.
fn left_behind(state: &State, homes: &Homes, task: &TaskRecord) -> Option<String> {
    if !task.is_live() || !has_mounts(task) {
        return None;
    }
    let machine = task.machine.as_ref()?;
    let home = homes.get(&key(task))?;
    let locations = home.former.iter().chain([&home.present]);
    let other_locations = locations.filter(|it| it.machine != *machine && it.has_data_of(state, task));
    let parts: Vec<_> =
        other_locations.map(|it| format!("on {} ({})", it.hostname, it.volume_list())).collect();
    (!parts.is_empty()).then(|| format!("data stayed {}", parts.join(" and ")))
}

/// Renders a task like [`render::task`]. Data left behind is reported in a label, and also as the task's error if it
/// has no other error.
pub fn render_task(state: &State, homes: &Homes, task: &TaskRecord) -> Task {
    let mut rendered = render::task(state, task);
    if let Some(note) = left_behind(state, homes, task) {
        if rendered.status.err.is_empty() {
            rendered.status.err.clone_from(&note);
        }
        rendered.labels.insert(LEFT_BEHIND_LABEL.to_owned(), note);
    }
    rendered
}

/// Returns messages about the slots' data, keyed by `SERVICE.SLOT`. A slot gets a message if it has left data behind,
/// or if it has data but is still waiting for a node.
pub fn notes(state: &State, homes: &Homes) -> BTreeMap<String, String> {
    notes_with(state, homes, &|task| location(state, homes, task).is_some())
}

/// Tells whether a task's data restricts where it runs.
type IsBound<'a> = &'a dyn Fn(&TaskRecord) -> bool;

fn notes_with(state: &State, homes: &Homes, is_bound: IsBound<'_>) -> BTreeMap<String, String> {
    let note = |task: &TaskRecord| {
        if is_waiting(task, is_bound) {
            return Some(task.status.err.clone());
        }
        left_behind(state, homes, task)
    };
    state.tasks.values().filter_map(|task| note(task).map(|note| (key(task), note))).collect()
}

/// What fleet's API says about the data of replicas.
#[derive(Debug, Serialize)]
pub struct Report {
    /// The [`notes`] by slot, and by service name a warning for each service that would leave its data behind.
    notes: BTreeMap<String, String>,
    /// The slots that have data and no node.
    waiting: BTreeSet<String>,
    /// For each machine, the effect that a drain would have on each replica with data there.
    drains: BTreeMap<String, Vec<String>>,
}

/// Returns the [`notes`], together with the facts that commands need for their warnings.
pub fn report(state: &State, homes: &Homes) -> Report {
    report_with(state, homes, &|task| location(state, homes, task).is_some())
}

pub(crate) fn report_with(state: &State, homes: &Homes, is_bound: IsBound<'_>) -> Report {
    let notes = notes_with(state, homes, is_bound);
    let mut report = Report { notes, waiting: BTreeSet::new(), drains: BTreeMap::new() };
    for spec in state.services.values().map(|service| &service.spec) {
        report.notes.extend(volumes::advice(spec).map(|advice| (spec.name.clone(), advice)));
    }
    for (slot, error) in refusals(state) {
        report.notes.insert(slot.clone(), error.to_owned());
        report.waiting.insert(slot);
    }
    for task in state.tasks.values().filter(|task| task.is_live()) {
        if is_waiting(task, is_bound) {
            report.waiting.insert(key(task));
        }
        let Some(location) = location(state, homes, task) else { continue };
        let fate = if policy(state, task).waits() { "stops until it can return to" } else { "moves without" };
        let message = format!("{} {fate} its {}", key(task), location.volume_list());
        report.drains.entry(location.machine.clone()).or_default().push(message);
    }
    report
}

/// Returns the slots whose latest attempt a machine has refused in order to protect a database, with the reasons.
fn refusals(state: &State) -> impl Iterator<Item = (String, &str)> {
    let mut attempts: Vec<_> =
        state.tasks.values().filter(|task| task.desired != TaskState::Remove).collect();
    attempts.retain(|task| state.status(task).state >= TaskState::Running);
    attempts.sort_by_key(|task| task.created_at);
    let latest =
        BTreeMap::from_iter(attempts.into_iter().map(|task| (key(task), state.status(task).err.as_str())));
    latest
        .into_iter()
        .filter(|(_, error)| [DECLARED_VOLUME, FOUND_DATABASE].iter().any(|it| error.starts_with(it)))
}

fn is_waiting(task: &TaskRecord, is_bound: IsBound<'_>) -> bool {
    let has_no_node = task.is_live() && task.machine.is_none() && !task.status.err.is_empty();
    has_no_node && is_bound(task)
}
