//! The methods through which the daemon reports on the cluster and its members. They never call back into the
//! [`Host`](crate::Host).

use std::collections::BTreeMap;

use swarm_api::{Availability, Node, NodeRole, NodeSpec, NodeState, Swarm};
use swarm_core::{Change, NodeRecord, admit, encryption, render};
use tokio::sync::watch;

use crate::{Control, Result, new_id, now};

impl Control {
    /// Stores the swarm's settings. The first call creates the ingress network.
    pub async fn configure(&self, swarm: Swarm) -> Result<()> {
        self.configure_with(swarm, false).await
    }

    /// Stores the swarm's settings. `encrypted` decides whether a new swarm encrypts its overlay networks by default.
    pub async fn configure_with(&self, mut swarm: Swarm, encrypted: bool) -> Result<()> {
        swarm.join_tokens = None;
        swarm.spec.ca_config.signing_ca_key.clear();
        self.write(&mut |state| {
            let mut changes = match &state.cluster {
                Some(stored) if *stored == swarm => return Ok(Vec::new()),
                Some(_) => Vec::new(),
                None => admit::networks::initial_with(&swarm, encrypted, &mut new_id, now())?,
            };
            changes.push(Change::Cluster(Some(Box::new(swarm.clone()))));
            Ok(changes)
        })
        .await
    }

    /// Registers a machine as a node, even if it was removed earlier. A node that is already registered is left
    /// unchanged.
    pub async fn register_node(
        &self,
        machine: &str,
        role: NodeRole,
        availability: Availability,
    ) -> Result<()> {
        self.write(&mut |state| {
            if state.nodes.get(machine).is_some_and(|node| !node.provisional) {
                return Ok(Vec::new());
            }
            let spec = NodeSpec { role, availability, ..NodeSpec::default() };
            let node = NodeRecord { created_at: now(), updated_at: now(), spec, ..NodeRecord::default() };
            Ok(vec![Change::Node(machine.to_owned(), Some(node)), Change::Removed(machine.to_owned(), false)])
        })
        .await
    }

    /// Sets the role of a machine's node without validating the change. Does nothing if the machine is not a node.
    pub async fn set_role(&self, machine: &str, role: NodeRole) -> Result<()> {
        self.write(&mut |state| {
            let node = state.nodes.get(machine).filter(|node| node.spec.role != role);
            Ok(node
                .map(|node| with_spec(machine, node, NodeSpec { role, ..node.spec.clone() }))
                .into_iter()
                .collect())
        })
        .await
    }

    /// Removes a node without checks.
    pub async fn forget_node(&self, machine: &str) -> Result<()> {
        self.write(&mut |state| {
            Ok(if state.removed.contains(machine) { Vec::new() } else { admit::nodes::removal(machine) })
        })
        .await
    }

    /// The nodes by machine id, without their `ManagerStatus`.
    pub async fn nodes(&self) -> Result<BTreeMap<String, Node>> {
        let nodes = self.read(|state| {
            let nodes = state.nodes.iter();
            Ok(Vec::from_iter(
                nodes.map(|(machine, node)| (machine.clone(), render::node(state, machine, node))),
            ))
        });
        Ok(nodes
            .await?
            .into_iter()
            .map(|(machine, node)| (machine.clone(), self.with_problem(&machine, node)))
            .collect())
    }

    /// Returns the problem that a connected machine last reported about itself, with its cause and remedy.
    pub fn problem(&self, machine: &str) -> Option<String> {
        let mirror = self.mirror.borrow();
        mirror.problems.get(machine).cloned().or_else(|| encryption::problem(&mirror.state, machine))
    }

    pub(crate) fn with_problem(&self, machine: &str, mut node: Node) -> Node {
        if let Some(problem) = self.problem(machine)
            && node.status.state == NodeState::Ready
        {
            node.status.message = problem;
        }
        node
    }

    /// Marks a node that has left as down, without waiting for its heartbeat.
    pub async fn mark_down(&self, machine: &str) -> Result<()> {
        self.write(&mut |state| Ok(admit::nodes::departure(state, machine))).await
    }

    /// Signals that [`Control::nodes`] may have changed.
    pub fn nodes_changed(&self) -> watch::Receiver<()> {
        self.nodes_changed.subscribe()
    }
}

pub(crate) fn with_spec(machine: &str, node: &NodeRecord, spec: NodeSpec) -> Change {
    Change::Node(
        machine.to_owned(),
        Some(NodeRecord { spec, updated_at: now(), provisional: false, ..node.clone() }),
    )
}
