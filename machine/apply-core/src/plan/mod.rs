//! Compares a cluster file with the observed cluster and plans the steps that make them match.
//!
//! The cluster cannot be fully observed while machines are stopped or a membership change is incomplete, so these are
//! repaired first, in a partial plan. Otherwise the plan changes the machines first, and then what runs on them. Hash
//! maps keep the planning time linear. They are never iterated, so equal inputs give equal plans.

mod machines;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};

use crate::{Desired, Kind, Note, Object, Observed, Step};

/// The steps that make a cluster match its file.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Plan {
    /// The steps in order. Each step relies on the success of the earlier steps.
    pub steps: Vec<Step>,
    pub notes: Vec<Note>,
    /// Whether these steps must be performed before the remaining changes can be planned.
    pub is_partial: bool,
}

/// Returns the steps that lead to `desired`. Without `prune` none of them removes or erases anything. The store keeps
/// its majority throughout, except while the only manager restarts.
pub fn plan(desired: &Desired, observed: &Observed, prune: bool) -> Plan {
    let machines = machines::Planner::new(desired, observed, prune);
    let steps = machines.repairs();
    if !steps.is_empty() {
        return Plan { steps, is_partial: true, ..Plan::default() };
    }
    if !machines.has_quorum() {
        return Plan { notes: vec![Note::NoQuorum], ..Plan::default() };
    }
    let mut plan = machines.plan();
    plan_objects(desired, observed, prune, &mut plan);
    plan
}

fn plan_objects(desired: &Desired, observed: &Observed, prune: bool, plan: &mut Plan) {
    let wanted: HashSet<_> = desired.objects.iter().map(|it| (it.kind, &it.name)).collect();
    let present: HashMap<_, _> =
        observed.objects.iter().map(|it| ((it.kind, &it.name), &it.content)).collect();
    // Removals come first, because a successor may need the same port.
    for Object { kind, name, .. } in &observed.objects {
        if desired.listed.contains(kind) && !wanted.contains(&(*kind, name)) {
            let step = Step::Delete(*kind, name.clone());
            if prune {
                plan.steps.push(step);
            } else {
                plan.notes.push(Note::NeedsPrune(step));
            }
        }
    }
    let mut objects = Vec::from_iter(&desired.objects);
    objects.sort_by_key(|object| object.kind);
    for Object { kind, name, content } in objects {
        match present.get(&(*kind, name)) {
            None => plan.steps.push(Step::Add(*kind, name.clone())),
            Some(stored) if *stored == content => {}
            Some(_) if *kind == Kind::User && !prune => {
                plan.notes.push(Note::NeedsPrune(Step::Update(*kind, name.clone())))
            }
            Some(_) => plan.steps.push(Step::Update(*kind, name.clone())),
        }
    }
}
