//! Decides which changes to other nodes a manager accepts, and lists the steps that apply them. If the steps are
//! interrupted at any point, the swarm keeps its quorum and the whole list can be run again.

use std::collections::{BTreeMap, BTreeSet};

use crate::Role;
use crate::quorum::is_majority;

/// One change concerning one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// If the node is in the list of managers, remove its member from the store.
    RemoveMember,
    /// Remove the node from the list of managers, but only if it was already listed when [`Step::RemoveMember`] ran.
    Unlist,
    /// Set the role in the node's spec.
    Desire(Role),
    /// Set the role of the node's next certificate.
    Assign(Role),
    /// Clear the assigned role, so that the node's certificate decides.
    Unassign,
    /// Revoke the node's certificates.
    Revoke,
    /// Stop waiting for the node's heartbeat.
    MarkDown,
    /// Delete the node's entry in the list of managers, its assigned role and its trust report.
    Forget,
}

/// The steps for a node that leaves. It stays in the list of nodes, as a worker that is down.
pub const EXPEL: &[Step] = &[
    Step::RemoveMember,
    Step::Unlist,
    Step::Desire(Role::Worker),
    Step::Assign(Role::Worker),
    Step::Revoke,
    Step::MarkDown,
];

/// The steps of `docker node rm`. They include removing the node's store member, because the node may have been demoted
/// only a moment ago.
pub const REMOVE: &[Step] = &[Step::RemoveMember, Step::Unlist, Step::Revoke, Step::Forget];

/// Returns the steps that clear the assigned role of a hosted machine that an administrator removes or readmits.
/// Afterwards, the machine's next certificate determines its role.
#[must_use]
pub fn reset(assigned: Role) -> &'static [Step] {
    match assigned {
        Role::Manager => &[Step::Desire(Role::Worker), Step::RemoveMember, Step::Unlist, Step::Unassign],
        Role::Worker => &[Step::Unassign],
    }
}

/// Returns the leader's steps, per machine, that make the assigned roles match the desired roles. Machines without an
/// assigned role are left to rmachine.
///
/// A demoted manager is removed from the store before it learns of its new role, so that it never stops its member
/// while that member is still a voter. Promotions come first, because the store refuses to remove its last voter until
/// there is a successor.
#[must_use]
pub fn align(
    desired: &BTreeMap<String, Role>,
    assigned: &BTreeMap<String, Role>,
    listed: &BTreeSet<String>,
) -> Vec<(String, Vec<Step>)> {
    let with_role = |role| desired.iter().filter(move |(_, it)| **it == role);
    let mut plan = Vec::new();
    for (machine, &role) in with_role(Role::Manager).chain(with_role(Role::Worker)) {
        let Some(&present) = assigned.get(machine) else { continue };
        let mut steps = Vec::new();
        if role == Role::Worker && listed.contains(machine) {
            steps.extend([Step::RemoveMember, Step::Unlist]);
        }
        if role != present {
            steps.push(Step::Assign(role));
        }
        if !steps.is_empty() {
            plan.push((machine.clone(), steps));
        }
    }
    plan
}

/// Returns whether the managers keep a quorum if `machine` is demoted. `listed` maps each manager to whether it is
/// reachable.
#[must_use]
pub fn can_spare(machine: &str, listed: &BTreeMap<String, bool>) -> bool {
    let reachable = listed.iter().filter(|(other, is_reachable)| *other != machine && **is_reachable).count();
    !listed.contains_key(machine) || is_majority(reachable, listed.len() - 1)
}

/// Returns an error message if `machine` is the only entry of `managers`, the nodes whose desired role is manager.
/// Demoting it would leave the swarm without a manager.
#[must_use]
pub fn objection_to_demotion(machine: &str, managers: &[&str]) -> Option<&'static str> {
    (managers == [machine]).then_some("attempting to demote the last manager of the swarm")
}

/// Returns the reason why a node cannot be removed. It must be a worker and, without `force`, it must be down.
#[must_use]
pub fn objection_to_removal(id: &str, desired: Role, is_up: bool, force: bool) -> Option<String> {
    match desired {
        Role::Manager => Some(format!(
            "node {id} is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal"
        )),
        Role::Worker => (is_up && !force).then(|| format!("node {id} is not down and can't be removed")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_manager_is_not_demoted_and_no_manager_is_removed() {
        let refuses = |managers| objection_to_demotion("a", managers).is_some();
        assert!(refuses(&["a"]) && !refuses(&["b"]) && !refuses(&["a", "b"]));
        let refuses = |role, is_up, force| objection_to_removal("a", role, is_up, force).is_some();
        assert!(refuses(Role::Manager, false, true) && refuses(Role::Worker, true, false));
        assert!(!refuses(Role::Worker, true, true) && !refuses(Role::Worker, false, false));
    }

    #[test]
    fn a_demotion_needs_a_majority_of_the_other_managers() {
        // `!` marks a manager that is unreachable.
        for (managers, spared) in [
            ("a", false),
            ("b!", true),
            ("a b", true),
            ("a b c!", false),
            ("a! b c", true),
            ("a b c d!", true),
        ] {
            let listed = managers.split(' ').map(|it| (it.replace('!', ""), !it.ends_with('!'))).collect();
            assert_eq!(can_spare("a", &listed), spared, "{managers}");
        }
    }
}
