//! Which overlay networks are encrypted, and which nodes can take part in them.

use engine_node_api::encryption::{OPTION, PLUGIN, is_encrypted, is_public};
use swarm_api::agent::Presence;
use swarm_api::mesh::Network;
use swarm_api::{ApiError, NetworkSpec, NodeRole, Plugin};

use crate::State;
use crate::admit::Result;

/// The end of the message about a node that cannot encrypt. The caller puts a subject, such as the node's name, before
/// it.
pub(crate) const UNABLE: &str =
    "cannot encrypt overlay traffic: it needs the kernel module wireguard and a current release";

/// Why a node does not serve the routing mesh, if encryption is the reason.
pub fn problem(state: &State, machine: &str) -> Option<String> {
    state.presences.get(machine)?;
    (!admits(state, state.ingress()?, machine))
        .then(|| format!("This node serves no published ports, because it {UNABLE}"))
}

/// Returns the plugin that a node must have to run tasks in an encrypted network.
pub(crate) fn plugin() -> Plugin {
    Plugin { kind: "Network".to_owned(), name: PLUGIN.to_owned() }
}

/// Whether a machine may have addresses in a network.
pub(crate) fn admits(state: &State, network: &Network, machine: &str) -> bool {
    !is_encrypted(network.vni) || state.presence(machine).is_some_and(can_encrypt)
}

/// Returns whether a new overlay is encrypted. If the spec has no encryption option, the swarm's default, if it has
/// one, is used and written into the spec's options.
pub(crate) fn decide(state: &State, spec: &mut NetworkSpec) -> Result<bool> {
    match spec.options.get(OPTION) {
        Some(value) if is_false(value) => Ok(false),
        Some(_) => check_managers(state).map(|()| true),
        None => {
            let Some(value) = default(state) else { return Ok(false) };
            spec.options.insert(OPTION.to_owned(), value.to_owned());
            Ok(!is_false(value))
        }
    }
}

/// Returns the encryption option for an overlay that sets none. It is copied from the `ingress` network, so that an
/// upgrade does not turn encryption on in an existing swarm, whose firewalls may not pass WireGuard yet. Without an
/// `ingress` network, the default is to encrypt if a node has a public address and all nodes can encrypt.
fn default(state: &State) -> Option<&str> {
    if let Some(ingress) = state.ingress() {
        return ingress.spec.options.get(OPTION).map(String::as_str);
    }
    let is_exposed = |node: &Presence| {
        let address = if node.data_path_addr.is_empty() { &node.addr } else { &node.data_path_addr };
        address.parse().is_ok_and(is_public)
    };
    let mut nodes = state.nodes.keys().filter_map(|machine| state.presence(machine));
    (nodes.clone().any(is_exposed) && nodes.all(can_encrypt)).then_some("")
}

/// Checks that all managers support encryption. Any manager may become the leader, and older releases do not distribute
/// keys.
fn check_managers(state: &State) -> Result<()> {
    let managers = state.nodes.iter().filter(|(_, node)| node.spec.role == NodeRole::Manager);
    match managers.filter_map(|(machine, _)| state.presence(machine)).find(|node| !can_encrypt(node)) {
        Some(node) => Err(ApiError::precondition(format!("manager {} {UNABLE}", node.description.hostname))),
        None => Ok(()),
    }
}

fn can_encrypt(node: &Presence) -> bool {
    node.description.engine.plugins.iter().any(|plugin| plugin.name == PLUGIN)
}

/// Whether Go's `ParseBool` reads the value as false. An option without a value is on.
fn is_false(value: &str) -> bool {
    ["0", "f", "F", "false", "False", "FALSE"].contains(&value)
}
