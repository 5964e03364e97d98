//! Finds the eligible machines for one unit, and chooses one of them.
//!
//! The candidates are the machines that meet the unit's most selective metadata requirement. They are tried in the
//! strategy's order until one is eligible.

use std::collections::BTreeSet;

use fleet_unit::{Placement, Resources, Strategy, UnitName};

use crate::cluster::{Cluster, UnitSpec};
use crate::globs::Slot;
use crate::load::ByLoad;
use crate::{Explanation, MachineId, Obstacle};

/// The result of scheduling a unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The unit is placed on this machine.
    Place(MachineId),
    /// No machine is eligible, for these reasons.
    Unschedulable(Explanation),
}

/// Chooses a machine for a unit that is unassigned or is about to lose its machine.
///
/// Tries the machines in the strategy's order and takes the first eligible machine. The explanation, which counts the
/// obstacles of all machines, is built only if no machine is eligible.
#[must_use]
pub fn schedule(cluster: &Cluster, unit: &UnitSpec) -> Decision {
    if let Some(global) = cluster_wide_obstacle(cluster, unit) {
        return Decision::Unschedulable(Explanation {
            machines: cluster.by_id.len(),
            obstacles: [(global, cluster.by_id.len())].into(),
            ..Explanation::default()
        });
    }
    match choose(cluster, unit) {
        Some(machine) => Decision::Place(machine),
        None => Decision::Unschedulable(explain(cluster, unit)),
    }
}

impl Cluster {
    /// Explains a unit's placement, or why it has none. Returns `None` for an unknown unit.
    #[must_use]
    pub fn explain(&self, name: &UnitName) -> Option<Explanation> {
        let unit = self.units.get(name)?;
        let mut explanation = match cluster_wide_obstacle(self, &unit.spec) {
            Some(obstacle) => Explanation {
                machines: self.by_id.len(),
                obstacles: [(obstacle, self.by_id.len())].into(),
                ..Explanation::default()
            },
            None => explain(self, &unit.spec),
        };
        explanation.machine = self.machine_of(name).cloned();
        Some(explanation)
    }
}

/// Checks whether a machine runs its copy of a global unit. The cluster must know the unit.
///
/// # Errors
/// An obstacle keeps the unit off the machine.
pub fn runs_global(cluster: &Cluster, unit: &UnitSpec, machine: &MachineId) -> Result<(), Obstacle> {
    match cluster.by_id.get(machine) {
        None => Err(Obstacle::MachineGone(machine.0.clone())),
        Some(&slot) => obstacle(cluster, unit, slot).map_or(Ok(()), Err),
    }
}

/// Returns an obstacle that applies to the whole cluster rather than to a particular machine.
fn cluster_wide_obstacle(cluster: &Cluster, unit: &UnitSpec) -> Option<Obstacle> {
    let placement = &unit.placement;
    if let Some(wanted) = &placement.machine_id
        && !cluster.by_id.keys().any(|id| placement.wants_machine(&id.0))
    {
        return Some(Obstacle::MachineGone(wanted.clone()));
    }
    let unplaced = |peer: &&String| {
        let name: Option<UnitName> = peer.parse().ok();
        name.and_then(|name| cluster.units.get(&name)).is_none_or(|unit| unit.slot.is_none())
    };
    if let Some(peer) = placement.machine_of.iter().find(unplaced) {
        return Some(Obstacle::PeerUnscheduled(peer.clone()));
    }
    rival(cluster, unit).map(|rival| Obstacle::Rival(rival.to_owned()))
}

/// Returns a placed unit that both replaces `unit` and is replaced by it.
fn rival<'a>(cluster: &'a Cluster, unit: &UnitSpec) -> Option<&'a str> {
    if unit.placement.replaces.is_empty() {
        return None;
    }
    let name = unit.name.as_str();
    let globs = cluster.replaces.matching(name);
    let mut replacing = globs.iter().flat_map(|glob| cluster.replaces.declarers(glob));
    replacing.find(|other| *other != name && is_circular(cluster, unit, other))
}

fn choose(cluster: &Cluster, unit: &UnitSpec) -> Option<MachineId> {
    let will_do = |id: &&MachineId| obstacle(cluster, unit, cluster.by_id[*id]).is_none();
    if let Some(named) = named_machines(cluster, &unit.placement) {
        return best_of(cluster, unit, named.into_iter().filter(will_do));
    }
    let groups = groups_of(cluster, &unit.placement);
    let are_few = size(&groups) * 16 <= cluster.by_id.len();
    let groups = groups.into_iter();
    let candidates: Vec<_> = match unit.placement.strategy {
        Strategy::Spread => groups.filter_map(|group| group.emptiest_first().find(will_do)).collect(),
        Strategy::Binpack => groups.filter_map(|group| group.fullest_first().find(will_do)).collect(),
        Strategy::Resources => {
            groups.filter_map(|group| group.least_reserved_first().find(will_do)).collect()
        }
        Strategy::Random if are_few => groups.flat_map(ByLoad::emptiest_first).filter(will_do).collect(),
        Strategy::Random => {
            let start = name_hash(unit.name.as_str()) as usize % cluster.by_id.len().max(1);
            return cluster.by_id.keys().cycle().skip(start).take(cluster.by_id.len()).find(will_do).cloned();
        }
    };
    best_of(cluster, unit, candidates.into_iter())
}

/// Returns the machines that meet the unit's most selective metadata requirement, with one group per accepted value.
/// Without such a requirement, returns all machines.
fn groups_of<'a>(cluster: &'a Cluster, placement: &Placement) -> Vec<&'a ByLoad> {
    let with = |(key, values): (&String, &BTreeSet<String>)| -> Vec<&'a ByLoad> {
        values.iter().filter_map(|value| cluster.by_pair.get(&(key.clone(), value.clone()))).collect()
    };
    // The index cannot be used for the architecture, because machines without that key still have a default value.
    let indexed = placement.metadata.any_of.iter().filter(|(key, _)| *key != fleet_unit::ARCH_KEY);
    let rarest = indexed.map(with).min_by_key(|groups| size(groups));
    rarest.unwrap_or_else(|| vec![&cluster.by_load])
}

fn size(groups: &[&ByLoad]) -> usize {
    groups.iter().map(|group| group.len()).sum()
}

/// Returns the machines to which a unit is pinned, either by `MachineID` or by `MachineOf`. Returns `None` if the unit
/// has neither option, or if its `MachineOf` peer has no machine.
fn named_machines<'a>(cluster: &'a Cluster, placement: &Placement) -> Option<Vec<&'a MachineId>> {
    if placement.machine_id.is_some() {
        return Some(cluster.by_id.keys().filter(|id| placement.wants_machine(&id.0)).collect());
    }
    let peer: UnitName = placement.machine_of.first()?.parse().ok()?;
    Some(vec![&cluster.entry(cluster.units.get(&peer)?.slot?).machine.id])
}

fn best_of<'a>(
    cluster: &'a Cluster,
    unit: &UnitSpec,
    candidates: impl Iterator<Item = &'a MachineId>,
) -> Option<MachineId> {
    let count = |id: &MachineId| cluster.entry(cluster.by_id[id]).units.len();
    match unit.placement.strategy {
        Strategy::Spread => candidates.min_by_key(|id| (count(id), *id)),
        Strategy::Binpack => candidates.min_by_key(|id| (std::cmp::Reverse(count(id)), *id)),
        Strategy::Resources => {
            candidates.min_by_key(|id| (cluster.entry(cluster.by_id[*id]).share(), count(id), *id))
        }
        Strategy::Random => candidates.min_by_key(|id| name_hash(&format!("{}{id}", unit.name))),
    }
    .cloned()
}

fn explain(cluster: &Cluster, unit: &UnitSpec) -> Explanation {
    let mut explanation = Explanation { machines: cluster.by_id.len(), ..Explanation::default() };
    for &slot in cluster.by_id.values() {
        match obstacle(cluster, unit, slot) {
            None => explanation.eligible += 1,
            Some(found) => *explanation.obstacles.entry(found).or_default() += 1,
        }
    }
    explanation
}

/// Returns the first obstacle that keeps a unit off a machine, checking the cheapest first. A unit that already runs
/// there is not an obstacle to itself.
pub(crate) fn obstacle(cluster: &Cluster, unit: &UnitSpec, slot: Slot) -> Option<Obstacle> {
    mismatch(cluster, unit, slot)
        .or_else(|| conflict_with_global(cluster, unit, slot))
        .or_else(|| lacking(cluster, unit, slot))
}

/// Returns an obstacle that is caused by the machine's own properties or by the units that are assigned to it.
fn mismatch(cluster: &Cluster, unit: &UnitSpec, slot: Slot) -> Option<Obstacle> {
    let entry = cluster.entry(slot);
    let placement = &unit.placement;
    if entry.machine.draining {
        return Some(Obstacle::Draining);
    }
    if !placement.wants_machine(&entry.machine.id.0) {
        return Some(Obstacle::OtherMachine);
    }
    if let Some(missing) = placement.metadata.missing(&entry.machine.metadata) {
        return Some(Obstacle::Metadata(missing));
    }
    let runs_here = |peer: &str| peer.parse().is_ok_and(|name| entry.units.contains(&name));
    if let Some(peer) = placement.machine_of.iter().find(|peer| !runs_here(peer)) {
        return Some(Obstacle::PeerElsewhere(peer.clone()));
    }
    conflict(cluster, unit, slot)
}

/// Returns the global units that a machine runs. In a conflict, a global unit gives way to the machine's assigned
/// units, and to global units whose names sort earlier.
fn globals_on(cluster: &Cluster, slot: Slot) -> Vec<&UnitSpec> {
    let mut running: Vec<&UnitSpec> = Vec::new();
    for global in cluster.globals.iter().filter_map(|name| cluster.unit(name)) {
        if mismatch(cluster, global, slot).is_none() && !running.iter().any(|it| are_in_conflict(global, it))
        {
            running.push(global);
        }
    }
    running
}

fn conflict_with_global(cluster: &Cluster, unit: &UnitSpec, slot: Slot) -> Option<Obstacle> {
    let is_rival = |global: &&UnitSpec| global.name != unit.name && are_in_conflict(global, unit);
    // Fast path: most units do not conflict with any global unit in the cluster.
    cluster.globals.iter().filter_map(|name| cluster.unit(name)).find(is_rival)?;
    let found = globals_on(cluster, slot).into_iter().find(is_rival)?;
    Some(Obstacle::Conflict(found.name.to_string()))
}

fn are_in_conflict(one: &UnitSpec, other: &UnitSpec) -> bool {
    let excludes = |unit: &UnitSpec, name: &UnitName| {
        unit.placement.conflicts.iter().any(|glob| fleet_unit::glob_matches(glob, name.as_str()))
    };
    excludes(one, &other.name) || excludes(other, &one.name)
}

fn conflict(cluster: &Cluster, unit: &UnitSpec, slot: Slot) -> Option<Obstacle> {
    let name = unit.name.as_str();
    let mine =
        unit.placement.conflicts.iter().find_map(|glob| cluster.conflicts.matched_on(glob, slot, name));
    let theirs = || {
        cluster
            .conflicts
            .matching(name)
            .iter()
            .find_map(|glob| cluster.conflicts.declared_on(glob, slot, name).map(str::to_owned))
    };
    if let Some(found) = mine.map(str::to_owned).or_else(theirs) {
        return Some(Obstacle::Conflict(found));
    }
    let replaced_by = cluster.replaces.matching(name).iter().find_map(|glob| {
        let by = cluster.replaces.declared_on(glob, slot, name)?;
        (!is_circular(cluster, unit, by)).then(|| by.to_owned())
    });
    replaced_by.map(Obstacle::ReplacedBy)
}

/// Returns whether two units replace each other, in which case neither evicts the other.
pub(crate) fn is_circular(cluster: &Cluster, unit: &UnitSpec, other: &str) -> bool {
    let replaces = |spec: &UnitSpec, name: &str| {
        spec.placement.replaces.iter().any(|glob| fleet_unit::glob_matches(glob, name))
    };
    let Some(other) = other.parse().ok().and_then(|name: UnitName| cluster.units.get(&name)) else {
        return false;
    };
    replaces(unit, other.spec.name.as_str()) && replaces(&other.spec, unit.name.as_str())
}

fn lacking(cluster: &Cluster, unit: &UnitSpec, slot: Slot) -> Option<Obstacle> {
    let entry = cluster.entry(slot);
    let capacity = entry.machine.capacity?;
    let wanted = unit.placement.resources;
    if unit.placement.global || wanted == Resources::default() {
        return None;
    }
    let mut reserved = entry.reserved;
    if entry.units.contains(&unit.name) {
        let own =
            cluster.units.get(&unit.name).map(|known| known.spec.placement.resources).unwrap_or_default();
        reserved = reserved.minus(own);
    } else {
        let tasks = cluster.reserved_by_tasks.get(&entry.machine.id).copied();
        let globals = globals_on(cluster, slot).into_iter().map(|global| global.placement.resources);
        reserved = globals.chain(tasks).fold(reserved, Resources::plus);
    }
    let free = capacity.minus(reserved);
    if wanted.memory > free.memory {
        return Some(Obstacle::Memory);
    }
    (wanted.milli_cpus > free.milli_cpus).then_some(Obstacle::Cpu)
}

/// Hashes a name with FNV-1a, which gives the same result on every machine and in every release.
fn name_hash(text: &str) -> u64 {
    text.bytes()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}
