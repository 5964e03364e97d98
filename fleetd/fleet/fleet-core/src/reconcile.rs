//! Computes the writes that bring all changed units to their target state.

use std::collections::BTreeSet;
use std::fmt;

use fleet_unit::{TargetState, UnitName};

use crate::schedule::{is_circular, obstacle, schedule};
use crate::{Cluster, Decision, Explanation, MachineId, Obstacle};

/// One decision of the scheduler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// The unit runs on this machine from now on.
    Assign {
        /// The unit to assign.
        unit: UnitName,
        /// The unit's new machine.
        machine: MachineId,
    },
    /// The unit leaves its machine.
    Unassign {
        /// The unit to unassign.
        unit: UnitName,
        /// The machine that the unit leaves.
        machine: MachineId,
        /// The reason why the unit leaves.
        reason: Reason,
    },
    /// The unit waits, because no machine is eligible.
    Wait {
        /// The waiting unit.
        unit: UnitName,
        /// The reasons why no machine is eligible.
        why: Explanation,
    },
}

/// Why a unit leaves its machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The unit's target state is inactive.
    Inactive,
    /// The unit is global, and the scheduler does not assign global units.
    Global,
    /// The machine is gone.
    MachineLost,
    /// The machine is no longer eligible.
    Obstacle(Obstacle),
    /// The named unit arrived and replaces this unit.
    ReplacedBy(String),
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Inactive => f.write_str("target state inactive"),
            Self::Global => f.write_str("unit is global"),
            Self::MachineLost => f.write_str("machine lost"),
            Self::Obstacle(obstacle) => write!(f, "{obstacle}"),
            Self::ReplacedBy(unit) => write!(f, "replaced by {unit}"),
        }
    }
}

/// Decides on every unit that changed since the last pass. Each decision is applied to `cluster` at once, so later
/// decisions take it into account. There is no rebalancing: a unit leaves its machine only when it must.
pub fn reconcile(cluster: &mut Cluster) -> Vec<Action> {
    let mut actions = Vec::new();
    let mut waiting = Vec::new();
    // Unschedule units first, so that the capacity they free is available when units are placed.
    for name in cluster.dirty.clone() {
        if let Some((machine, reason)) = must_leave(cluster, &name) {
            leave(cluster, &name, machine, reason, &mut actions);
        }
    }
    // Placing a unit marks its followers as dirty, and an evicted unit becomes dirty again. Each unit is considered at
    // most twice, since only a peer that was placed after the first attempt can make another attempt succeed.
    let mut tried = std::collections::BTreeMap::<UnitName, u8>::new();
    while let Some(name) = next_undecided(cluster, &tried) {
        *tried.entry(name.clone()).or_default() += 1;
        cluster.dirty.remove(&name);
        if let Some((machine, reason)) = must_leave(cluster, &name) {
            leave(cluster, &name, machine, reason, &mut actions);
            cluster.dirty.remove(&name);
        }
        if wants_machine(cluster, &name) {
            place(cluster, &name, &mut actions, &mut waiting);
        }
    }
    let waits: BTreeSet<UnitName> = waiting.into_iter().collect();
    for unit in waits {
        if !wants_machine(cluster, &unit) {
            continue;
        }
        if let Some(why) = cluster.explain(&unit) {
            actions.push(Action::Wait { unit: unit.clone(), why });
        }
        cluster.unschedulable.insert(unit);
    }
    cluster.dirty.clear();
    actions
}

fn next_undecided(cluster: &Cluster, tried: &std::collections::BTreeMap<UnitName, u8>) -> Option<UnitName> {
    cluster.dirty.iter().find(|name| tried.get(*name).is_none_or(|times| *times < 3)).cloned()
}

fn wants_machine(cluster: &Cluster, name: &UnitName) -> bool {
    cluster.units.get(name).is_some_and(|unit| {
        unit.slot.is_none()
            && unit.lost_machine.is_none()
            && unit.spec.target != TargetState::Inactive
            && !unit.spec.placement.global
            && !unit.spec.name.is_template()
    })
}

fn must_leave(cluster: &Cluster, name: &UnitName) -> Option<(MachineId, Reason)> {
    let unit = cluster.units.get(name)?;
    let machine = cluster.machine_of(name)?.clone();
    let reason = if unit.spec.placement.global {
        Reason::Global
    } else if unit.spec.target == TargetState::Inactive {
        Reason::Inactive
    } else {
        match unit.slot {
            None if cluster.awaits_lost_machine(name) => return None,
            None => Reason::MachineLost,
            // If two units cannot share a machine, the unit that is checked first leaves, and the other may stay.
            Some(slot) => Reason::Obstacle(obstacle(cluster, &unit.spec, slot)?),
        }
    };
    Some((machine, reason))
}

fn leave(
    cluster: &mut Cluster,
    name: &UnitName,
    machine: MachineId,
    reason: Reason,
    actions: &mut Vec<Action>,
) {
    cluster.set_assignment(name, None);
    actions.push(Action::Unassign { unit: name.clone(), machine, reason });
}

fn place(cluster: &mut Cluster, name: &UnitName, actions: &mut Vec<Action>, waiting: &mut Vec<UnitName>) {
    let Some(unit) = cluster.units.get(name) else { return };
    let spec = unit.spec.clone();
    match schedule(cluster, &spec) {
        Decision::Unschedulable(_) => waiting.push(name.clone()),
        Decision::Place(machine) => {
            let woken = std::mem::take(&mut cluster.unschedulable);
            cluster.set_assignment(name, Some(&machine));
            cluster.unschedulable = woken;
            cluster.dirty.remove(name);
            actions.push(Action::Assign { unit: name.clone(), machine: machine.clone() });
            for kicked in replaced_on(cluster, &spec, &machine) {
                let reason = Reason::ReplacedBy(name.to_string());
                leave(cluster, &kicked, machine.clone(), reason, actions);
            }
        }
    }
}

fn replaced_on(cluster: &Cluster, spec: &crate::UnitSpec, machine: &MachineId) -> Vec<UnitName> {
    let Some(&slot) = cluster.by_id.get(machine) else { return Vec::new() };
    spec.placement
        .replaces
        .iter()
        .flat_map(|glob| cluster.replaces.matches_on(glob, slot))
        .filter(|unit| unit != spec.name.as_str() && !is_circular(cluster, spec, unit))
        .filter_map(|unit| unit.parse().ok())
        .collect()
}
