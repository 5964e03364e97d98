//! Keeps two copies of each pinned or pushed image, and removes the images that services no longer use.
//!
//! Nothing is stored. The engines know what they have, and a marker tag shows that the cluster keeps an image for a
//! service. A new leader does not know since when an image has been unused, which can only delay its removal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_api::images::{is_marker, is_tag, marker, repository, short_name};
use swarm_api::{NodeRole, TaskState};

use super::needs;
use crate::State;
use crate::platforms::image_architecture;

/// How many machines keep each image.
pub const COPIES: usize = 2;

/// The part of the swarm's state that matters for images. A new plan is needed whenever it changes.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Demand {
    /// The names of the images that a service's spec or previous spec pins, by id.
    pub pinned: BTreeMap<String, String>,
    /// The pinned ids that a task runs. When an id is added, a machine has got that image, perhaps from a backup.
    pub running: BTreeSet<String>,
    /// The machines whose engines are up, with their architectures. Managers come first.
    pub machines: Vec<(String, String)>,
}

impl Demand {
    pub fn of(state: &State) -> Self {
        let specs = state.services.values().flat_map(|it| it.previous_spec.iter().chain([&it.spec]));
        let mut pinned = BTreeMap::new();
        for need in specs.flat_map(|spec| needs(&spec.task_template)) {
            pinned.extend(need.ids.into_iter().map(|id| (id, need.name.clone())));
        }
        let mut running = BTreeSet::new();
        if !pinned.is_empty() {
            let tasks = state.tasks.values().filter(|task| state.status(task).state == TaskState::Running);
            running.extend(tasks.flat_map(|task| needs(&task.spec)).flat_map(|need| need.ids));
        }
        Self { pinned, running, machines: Self::machines(state) }
    }

    /// Returns the value of [`Demand::machines`].
    pub fn machines(state: &State) -> Vec<(String, String)> {
        let mut nodes = Vec::from_iter(state.nodes.iter().filter(|(id, _)| state.can_start_tasks(id)));
        nodes.sort_by_key(|(_, node)| node.spec.role != NodeRole::Manager);
        let describe = |machine: &String| {
            let architecture = &state.presence(machine)?.description.platform.architecture;
            Some((machine.clone(), image_architecture(architecture).to_owned()))
        };
        nodes.into_iter().filter_map(|(machine, _)| describe(machine)).collect()
    }
}

/// The record of the image that was last pushed under a name, for one architecture.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Pushed {
    /// The name, as `swarm_api::images::short_name` spells it.
    pub name: String,
    pub architecture: String,
    pub id: String,
    /// Whether a fleet unit may run an image of this name. Units cannot ask for images, so every machine gets it.
    pub is_for_units: bool,
    /// Whether anything but a service may still use the name.
    pub is_protected: bool,
}

/// The tags of the images that one engine has, by id.
pub type Held = BTreeMap<String, Vec<String>>;

/// What the leader has found.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Observation {
    pub demand: Demand,
    pub pushed: Vec<Pushed>,
    /// The images of the machines that have answered.
    pub engines: BTreeMap<String, Held>,
    /// The time since any fixed moment.
    pub now: Duration,
    /// How long an unused image is kept.
    pub retention: Duration,
}

/// One change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// Copy an image from the first of the machines `from` that delivers it, and give it these tags.
    Copy { id: String, from: Vec<String>, to: String, tags: Vec<String> },
    /// Add a tag to an image that the machine has.
    Tag { machine: String, id: String, tag: String },
    /// Remove a tag. The engine deletes the image with its last tag, but refuses while a container uses it.
    Untag { machine: String, tag: String },
    /// Delete the record of a push.
    Forget { name: String, architecture: String, id: String },
}

/// What the leader should do now.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Plan {
    pub steps: Vec<Step>,
    /// The names of the pinned images that no machine has, by id.
    pub missing: BTreeMap<String, String>,
}

/// What the leader remembers between its plans.
#[derive(Debug, Default)]
pub struct Upkeep {
    unused_since: BTreeMap<String, Duration>,
}

impl Upkeep {
    /// Returns the time at which the next unused image is to be removed.
    pub fn next_removal(&self, retention: Duration) -> Option<Duration> {
        self.unused_since.values().min().map(|since| since.saturating_add(retention))
    }

    pub fn plan(&mut self, seen: &Observation) -> Plan {
        let mut plan = Plan::default();
        let forgotten = self.remove_unused(seen, &mut plan);
        let pushed = seen.pushed.iter().filter(|pushed| !forgotten.contains(pushed));
        let mut wanted: BTreeMap<&String, Vec<&Pushed>> =
            seen.demand.pinned.keys().map(|id| (id, Vec::new())).collect();
        for pushed in pushed.filter(|pushed| is_tag(&pushed.name)) {
            wanted.entry(&pushed.id).or_default().push(pushed);
        }
        for (id, pushes) in wanted {
            keep(seen, id, &pushes, &mut plan);
        }
        plan
    }

    /// Plans the removal of the images whose time is up, and returns the records that go with them.
    fn remove_unused<'a>(&mut self, seen: &'a Observation, plan: &mut Plan) -> Vec<&'a Pushed> {
        let held = seen.engines.values().flatten();
        let marked = held.filter(|(_, tags)| tags.iter().any(|tag| is_marker(tag))).map(|(id, _)| id);
        let unused = marked.filter(|id| !seen.demand.pinned.contains_key(*id));
        let since = |id: &String| self.unused_since.get(id).copied().unwrap_or(seen.now);
        self.unused_since = unused.map(|id| (id.clone(), since(id))).collect();

        let mut forgotten = Vec::new();
        for (id, since) in &mut self.unused_since {
            if seen.now < since.saturating_add(seen.retention) {
                continue;
            }
            // If a container keeps the image, its removal is tried again after the same time.
            *since = seen.now;
            let names = seen.pushed.iter().filter(|pushed| pushed.id == *id && is_superseded(seen, pushed));
            let names = Vec::from_iter(names);
            for (machine, held) in &seen.engines {
                let tags = || held.get(id).into_iter().flatten();
                let named = tags().filter(|tag| names.iter().any(|pushed| pushed.name == short_name(tag)));
                // The marker goes last, so that it stays on an image that the engine refuses to delete.
                for tag in named.chain(tags().filter(|tag| is_marker(tag))) {
                    plan.steps.push(Step::Untag { machine: machine.clone(), tag: tag.clone() });
                }
            }
            for Pushed { name, architecture, .. } in names.iter().copied().cloned() {
                plan.steps.push(Step::Forget { name, architecture, id: id.clone() });
            }
            forgotten.extend(names);
        }
        forgotten
    }
}

/// Returns whether a pushed name is an old release of something that a service still runs, such as `shop:1` after
/// `shop:2`. Any other name stays, because a user may run it by hand.
fn is_superseded(seen: &Observation, pushed: &Pushed) -> bool {
    let is_successor =
        |name: &String| repository(name) == repository(&pushed.name) && short_name(name) != pushed.name;
    !pushed.is_protected && !pushed.is_for_units && seen.demand.pinned.values().any(is_successor)
}

/// Plans the copies and the markers of one image.
fn keep(seen: &Observation, id: &String, pushes: &[&Pushed], plan: &mut Plan) {
    let machines = seen.demand.machines.iter();
    let engines = machines.filter_map(|(machine, cpu)| Some((machine, cpu, seen.engines.get(machine)?)));
    let (holders, others): (Vec<_>, Vec<_>) = engines.partition(|(_, _, held)| held.contains_key(id));
    let pinned_name = seen.demand.pinned.get(id);
    if holders.is_empty() {
        plan.missing.extend(pinned_name.map(|name| (id.clone(), name.clone())));
        return;
    }
    let marker = pinned_name.map(|name| marker(name, id));
    for (machine, _, held) in &holders {
        if let Some(tag) = &marker
            && !held[id].iter().any(|tag| is_marker(tag))
        {
            plan.steps.push(Step::Tag { machine: (*machine).clone(), id: id.clone(), tag: tag.clone() });
        }
    }
    let from = Vec::from_iter(holders.iter().map(|(machine, ..)| (*machine).clone()));
    let mut copies = holders.len();
    for (machine, architecture, held) in others {
        // A name is never taken from another image, which a user may have put there.
        let is_free = |name: &str| !held.values().flatten().any(|tag| short_name(tag) == name);
        let names = pushes.iter().filter(|it| it.architecture == *architecture && is_free(&it.name));
        let is_for_units = names.clone().any(|pushed| pushed.is_for_units);
        let tags = Vec::from_iter(marker.iter().chain(names.map(|pushed| &pushed.name)).cloned());
        if !tags.is_empty() && (copies < COPIES || is_for_units) {
            plan.steps.push(Step::Copy { id: id.clone(), from: from.clone(), to: machine.clone(), tags });
            copies += 1;
        }
    }
}
