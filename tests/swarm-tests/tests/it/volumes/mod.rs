//! Volumes as objects of the cluster: they stay with their services, and move with their data.

mod moving;
mod restoring;
mod staying;

use swarm_tests::{Lab, Node};

use crate::data::TAG;

/// Starts a manager and workers that all have the image `localhost:1/busybox`.
fn swarm<const N: usize>(lab: &Lab) -> [Node; N] {
    let nodes: [Node; N] = lab.swarm();
    for node in &nodes {
        node.must(TAG);
    }
    nodes
}

/// Returns the command that runs a shell line in the container of a service's task on the same node.
fn in_task(service: &str, line: &str) -> String {
    format!("docker exec $(docker ps -q -f 'name=^{service}\\.' | head -1) sh -c '{line}'")
}

/// Returns the command that prints a file of each directory that the node has set aside.
fn set_aside(file: &str) -> String {
    format!("cat root/volumes/.cluster/set-aside/*/_data/{file}")
}
