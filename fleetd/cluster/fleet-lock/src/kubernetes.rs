//! Reads the store keys that show whether Kubernetes is ready for a machine's restart. kubed writes these keys, and
//! drains the Kubernetes node of every machine that fleet drains.

use kv_client::Client;

use crate::error::Error;

/// The common prefix of [`NODES`] and [`DRAINED`].
pub const PREFIX: &str = "/_rmachine/kubernetes/";
/// The prefix of the keys that map a node's name to the id of its machine.
pub const NODES: &str = "/_rmachine/kubernetes/node/";
/// The prefix of the keys that mark machines as drained. Each key ends with a machine id. It is created once the pods
/// have left the node, and deleted once the node is ready for new pods.
pub const DRAINED: &str = "/_rmachine/kubernetes/drained/";

/// Whether the node of a machine is drained; `None` for a machine that is not a node.
pub(crate) async fn is_drained(client: &Client, machine: &str) -> Result<Option<bool>, Error> {
    let pairs = client.get_prefix(PREFIX).await?.kvs;
    let drained = format!("{DRAINED}{machine}");
    let is_node =
        pairs.iter().any(|pair| pair.key.starts_with(NODES.as_bytes()) && pair.value == machine.as_bytes());
    Ok(is_node.then(|| pairs.iter().any(|pair| pair.key == drained.as_bytes())))
}
