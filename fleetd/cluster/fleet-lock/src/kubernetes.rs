//! The keys by which a restart waits for Kubernetes. kubed drains the node of every machine that fleet drains, and
//! writes them.

use kv_client::Client;

use crate::error::Error;

/// What both kinds of keys begin with.
pub const PREFIX: &str = "/_rmachine/kubernetes/";
/// Followed by a node's name. The value is the id of its machine.
pub const NODES: &str = "/_rmachine/kubernetes/node/";
/// Followed by a machine's id. It exists from the moment that its pods have left until its node is ready for new ones.
pub const DRAINED: &str = "/_rmachine/kubernetes/drained/";

/// Whether the node of a machine is drained; `None` for a machine that is not a node.
pub(crate) async fn is_drained(client: &Client, machine: &str) -> Result<Option<bool>, Error> {
    let (pairs, drained) = (client.get_prefix(PREFIX).await?.kvs, format!("{DRAINED}{machine}"));
    let is_node =
        pairs.iter().any(|pair| pair.key.starts_with(NODES.as_bytes()) && pair.value == machine.as_bytes());
    Ok(is_node.then(|| pairs.iter().any(|pair| pair.key == drained.as_bytes())))
}
