//! Lets the first manager promote the other managers through its engine, as `docker node promote` does.

use anyhow::{Context as _, Result};
use discovery_core::{Peer, choose_managers};
use engine_client::{Client, Request};
use net_transport::Remote;
use swarm_api::{Node, NodeRole, NodeState, node_id};

use crate::{REQUEST_TIMEOUT, Settings};

const MAX_RESPONSE: usize = 16 << 20;

/// Chooses new managers among the ready workers of this machine's cluster. Returns `None` while there are too few.
pub(crate) async fn choose(
    settings: &Settings,
    own: &Peer,
    mut peers: Vec<Peer>,
) -> Result<Option<Vec<String>>> {
    let nodes = engine().json(&Request::get("/nodes".to_owned())).await;
    let mut others: Vec<Node> = nodes.context("waiting for the list of nodes")?;
    // This machine may be listed as a worker for a moment.
    others.retain(|node| node.id != node_id(&own.id));
    let present = 1 + others.iter().filter(|node| node.spec.role == NodeRole::Manager).count();
    others.retain(|node| node.spec.role == NodeRole::Worker && node.status.state == NodeState::Ready);
    peers.retain(|peer| others.iter().any(|node| node.id == node_id(&peer.id)));
    Ok(choose_managers(&settings.eligible_managers(), present, &peers))
}

/// Requests the promotion of a machine; fleetd does the rest. It can be repeated.
pub(crate) async fn promote(machine: &str) -> Result<()> {
    let engine = engine();
    let path = format!("/nodes/{}", node_id(machine));
    let mut node: serde_json::Value = engine.json(&Request::get(path.clone())).await?;
    node["Spec"]["Role"] = "manager".into();
    let mut request = Request::post(format!("{path}/update"));
    request.set("version", &node["Version"]["Index"].to_string());
    request.set_json(node["Spec"].to_string());
    engine.call(&request).await?;
    Ok(())
}

fn engine() -> Client {
    let remote = Remote::at("unix:///run/docker.sock".into(), None, None, 1, REQUEST_TIMEOUT);
    Client::new(remote, REQUEST_TIMEOUT, MAX_RESPONSE)
}
