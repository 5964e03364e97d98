//! Changing and removing nodes.

use swarm_api::{ApiError, NodeRole, node_id};

use super::Result;
use crate::{Change, NodeHealth, State};

/// A swarm keeps at least one manager.
pub fn check_role(state: &State, machine: &str, role: NodeRole) -> Result<()> {
    let managers = state.nodes.iter().filter(|(_, node)| node.spec.role == NodeRole::Manager);
    if role == NodeRole::Worker && managers.map(|(manager, _)| manager).eq([machine]) {
        return Err(ApiError::precondition("attempting to demote the last manager of the swarm"));
    }
    Ok(())
}

/// Only workers are removed, and without `force` only those that are down.
pub fn check_removal(state: &State, machine: &str, force: bool) -> Result<()> {
    let id = node_id(machine);
    if state.nodes.get(machine).is_some_and(|node| node.spec.role == NodeRole::Manager) {
        return Err(ApiError::precondition(format!(
            "node {id} is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal"
        )));
    }
    let is_awaited = state.health.get(machine).is_some_and(|health| !health.down);
    if !force && (is_awaited || state.presences.contains_key(machine)) {
        return Err(ApiError::precondition(format!("node {id} is not down and can't be removed")));
    }
    Ok(())
}

/// A node has left: there is no point in waiting for its heartbeat.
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
