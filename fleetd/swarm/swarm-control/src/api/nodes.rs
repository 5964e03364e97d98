//! The handlers of `/nodes`.

use http::StatusCode;
use serde::Deserialize;
use swarm_api::{ApiError, Node, NodeRole, NodeSpec};
use swarm_core::admit::{check_version, find, nodes};
use swarm_core::{State, render};

use super::{Call, Response, empty, ok};
use crate::membership::with_spec;
use crate::{Control, Result};

pub(super) async fn list(control: &Control, call: &Call) -> Result<Response> {
    let mut filters = call.filters(&["id", "name", "label", "node.label", "role", "membership"])?;
    filters.restrict("role", |word| word.parse::<NodeRole>().is_ok())?;
    filters.restrict("membership", |word| ["accepted", "pending"].contains(&word))?;
    let nodes = control.nodes().await?;
    let mut managers = control.host.managers().await;
    let matches = |node: &Node| {
        filters.identity(&node.id, &node.description.hostname, &node.description.engine.labels)
            && filters.labels("node.label", &node.spec.labels)
            && filters.exact("role", node.spec.role.as_str())
            && filters.exact("membership", "accepted")
    };
    let nodes =
        nodes.into_iter().map(|(machine, node)| Node { manager_status: managers.remove(&machine), ..node });
    ok(&nodes.filter(matches).collect::<Vec<_>>())
}

pub(super) async fn inspect(control: &Control, term: &str) -> Result<Response> {
    let look = |state: &State| {
        find::node(state, term).map(|(machine, node)| (machine.clone(), render::node(state, machine, node)))
    };
    let (machine, node) = control.read(look).await?;
    let node = control.with_problem(&machine, node);
    ok(&Node { manager_status: control.host.managers().await.remove(&machine), ..node })
}

pub(super) async fn update(control: &Control, call: &Call, term: &str) -> Result<Response> {
    let version = call.version("node")?;
    let spec = complete_spec(call)?;
    let check = |state: &State| {
        let (machine, node) = find::node(state, term)?;
        nodes::check_role(state, machine, spec.role)?;
        check_version(&node.version, version).map(|()| (machine.clone(), node.clone()))
    };
    let (machine, node) = control.read(check).await?;
    // The futures are boxed because they nest, and would overflow a thread's stack in a debug build.
    let change = Box::pin(async {
        if node.spec.role != spec.role {
            control.host.before_role_change(&machine, spec.role).await?;
        }
        control
            .write(&mut |state| {
                check(state).map(|(machine, node)| vec![with_spec(&machine, &node, spec.clone())])
            })
            .await
    });
    if (node.spec.role, spec.role) == (NodeRole::Worker, NodeRole::Manager) {
        let promotion = async {
            control.read(check).await?;
            change.await
        };
        Box::pin(control.with_node_locked(&machine, promotion)).await?;
    } else {
        change.await?;
    }
    Ok(empty(StatusCode::OK))
}

pub(super) async fn remove(control: &Control, call: &Call, term: &str) -> Result<Response> {
    let check = |state: &State| {
        let (machine, _) = find::node(state, term)?;
        nodes::check_removal(state, machine, call.query.flag("force")).map(|()| machine.clone())
    };
    let machine = control.read(check).await?;
    let removal = async {
        if control.read(check).await? != machine {
            return Err(ApiError::not_found("node", term));
        }
        let last_copies = control.last_copies().await?.remove(&machine).unwrap_or_default();
        if let Some(volume) = last_copies.first()
            && !call.query.flag("force")
        {
            return Err(ApiError::precondition(format!(
                "node {term} has the last current copy of the volume {}: start the node, and wait until `rmachine \
                 volume ls` shows two current copies, or give up that copy with --force",
                volume.name
            )));
        }
        control.host.before_removal(&machine).await?;
        control.forget_node(&machine).await
    };
    Box::pin(control.with_node_locked(&machine, Box::pin(removal))).await?;
    Ok(empty(StatusCode::OK))
}

/// Reads a node's spec, which must be complete. Otherwise an omitted role would demote a manager, and an omitted
/// availability would end a drain.
fn complete_spec(call: &Call) -> Result<NodeSpec> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Required {
        role: String,
        availability: String,
    }
    let Required { role, availability } = call.body()?;
    match [("Role", role), ("Availability", availability)].into_iter().find(|(_, word)| word.is_empty()) {
        Some((field, _)) => Err(ApiError::bad_request(format!("invalid {field}: \"\""))),
        None => call.body(),
    }
}
