//! Looks objects up as Docker does: by full id, then by name, then by a prefix of the id.

use std::collections::BTreeMap;

use swarm_api::mesh::Network;
use swarm_api::{ApiError, Secret, node_id};

use super::Result;
use crate::{FileKind, NodeRecord, ServiceRecord, State, TaskRecord};

/// Finds a service.
pub fn service<'a>(state: &'a State, term: &str) -> Result<&'a ServiceRecord> {
    lookup("service", &state.services, term, |service| service.spec.name.eq_ignore_ascii_case(term))
        .map(Box::as_ref)
}

/// Finds a task. A task's name is `SERVICE.SLOT.ID`.
pub fn task<'a>(state: &'a State, term: &str) -> Result<&'a TaskRecord> {
    lookup("task", &state.tasks, term, |task| term.ends_with(&task.id) && task.name() == term)
        .map(Box::as_ref)
}

/// Finds a secret or config.
pub fn file<'a>(state: &'a State, kind: FileKind, term: &str) -> Result<&'a Secret> {
    lookup(kind.name(), state.files(kind), term, |file| file.spec.name.eq_ignore_ascii_case(term))
}

/// Finds a swarm network, which may be a predefined one.
pub fn network<'a>(state: &'a State, term: &str) -> Result<&'a Network> {
    lookup("network", &state.networks, term, |network| network.spec.name == term)
}

/// Finds a node, and returns it with its machine id. A node's name is its host name.
pub fn node<'a>(state: &'a State, term: &str) -> Result<(&'a String, &'a NodeRecord)> {
    let by_id = state.nodes.iter().map(|entry| (node_id(entry.0), entry)).collect();
    let is_named = |(machine, _): &(&String, _)| {
        state
            .presence(machine)
            .is_some_and(|presence| presence.description.hostname.eq_ignore_ascii_case(term))
    };
    lookup("node", &by_id, term, is_named).copied()
}

fn lookup<'a, T>(
    kind: &str,
    objects: &'a BTreeMap<String, T>,
    term: &str,
    is_named: impl Fn(&T) -> bool,
) -> Result<&'a T> {
    if let Some(object) = objects.get(term) {
        return Ok(object);
    }
    let mut matches: Vec<_> = objects.values().filter(|object| is_named(object)).collect();
    if matches.is_empty() && !term.is_empty() {
        matches.extend(objects.iter().filter(|(id, _)| id.starts_with(term)).map(|(_, object)| object));
    }
    match matches[..] {
        [] => Err(ApiError::not_found(kind, term)),
        [object] => Ok(object),
        _ => Err(ApiError::bad_request(format!(
            "{kind} {term} is ambiguous ({} matches found)",
            matches.len()
        ))),
    }
}
