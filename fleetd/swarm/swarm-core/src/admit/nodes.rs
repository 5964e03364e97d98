//! Changing and removing nodes.

use cluster_core::{Role, roles};
use swarm_api::{ApiError, NodeRole, node_id};

use super::Result;
use crate::{Change, NodeHealth, State};

/// Checks that a role change leaves the swarm at least one manager.
pub fn check_role(state: &State, machine: &str, role: NodeRole) -> Result<()> {
    let managers = state.nodes.iter().filter(|(_, node)| node.spec.role == NodeRole::Manager);
    let managers: Vec<&str> = managers.map(|(manager, _)| manager.as_str()).collect();
    match roles::objection_to_demotion(machine, &managers) {
        Some(message) if role == NodeRole::Worker => Err(ApiError::precondition(message)),
        _ => Ok(()),
    }
}

/// Checks that a node may be removed. It must be a worker and, without `force`, it must be down.
pub fn check_removal(state: &State, machine: &str, force: bool) -> Result<()> {
    let is_manager = state.nodes.get(machine).is_some_and(|node| node.spec.role == NodeRole::Manager);
    let desired = if is_manager { Role::Manager } else { Role::Worker };
    let is_awaited = state.health.get(machine).is_some_and(|health| !health.down);
    let is_up = is_awaited || state.presences.contains_key(machine);
    let objection = roles::objection_to_removal(&node_id(machine), desired, is_up, force);
    objection.map_or(Ok(()), |message| Err(ApiError::precondition(message)))
}

/// Returns the changes that mark a departed node as down, without waiting for its heartbeat.
pub fn departure(state: &State, machine: &str) -> Vec<Change> {
    let health = state.health.get(machine).filter(|health| !health.down);
    let down =
        health.map(|it| Change::Health(machine.to_owned(), Some(NodeHealth { down: true, ..it.clone() })));
    let absent = state.presences.contains_key(machine).then(|| Change::Presence(machine.to_owned(), None));
    down.into_iter().chain(absent).collect()
}

/// Removes a node; the leader then replaces its tasks.
pub fn removal(machine: &str) -> Vec<Change> {
    vec![Change::Node(machine.to_owned(), None), Change::Removed(machine.to_owned(), true)]
}
