//! End-to-end tests of metrics, Prometheus and autoscaling, on the nodes of `swarm-tests`.
//!
//! Build the programs first: `cargo build -p engined -p fleetd -p fleetctl -p kvd -p hostos-units -p rmachine`.

mod cluster;
mod monitoring;
mod services;
mod templates;

use swarm_tests::{Node, built};

/// Where the fleetd of a node listens.
const SOCKET: &str = "/run/docker/swarm/fleet.sock";

/// Returns a shell command that runs `fleetctl`.
fn fleetctl(arguments: &str) -> String {
    format!("'{}' --endpoint unix://{SOCKET} --request-timeout 30 {arguments}", built("fleetctl").display())
}

fn write(node: &Node, file: &str, text: &str) {
    let path = node.dir().join(file);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, text).unwrap();
}
