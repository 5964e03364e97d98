//! Creates the network that test nodes share, and locates the programs that they run.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use test_kit::installed;

use crate::Node;
use crate::namespaces::Namespaces;

/// A bridge with nodes: `node1` at 192.168.77.1, `node2` at 192.168.77.2, and so on.
pub struct Lab {
    switch: Arc<Namespaces>,
    nodes: AtomicU8,
}

impl Lab {
    /// Creates an empty lab, or fails the test if a prerequisite is missing.
    #[must_use]
    pub fn new() -> Option<Self> {
        if let Some(reason) = missing() {
            must_run::skip(reason);
            return None;
        }
        let switch = Arc::new(Namespaces::new("switch"));
        switch.configure("ip link add name switch up type bridge");
        Some(Self { switch, nodes: AtomicU8::new(0) })
    }

    /// Returns the path of the file for the bridge's network namespace. The bridge is named `switch`.
    #[must_use]
    pub fn network(&self) -> String {
        self.switch.file("net")
    }

    /// Starts a swarm whose first node is its manager and whose other nodes are workers. Returns when all are ready.
    #[must_use]
    pub fn swarm<const N: usize>(&self) -> [Node; N] {
        self.swarm_with_managers(1)
    }

    /// Starts a swarm whose first `managers` nodes are managers and whose other nodes are workers.
    #[must_use]
    pub fn swarm_with_managers<const N: usize>(&self, managers: usize) -> [Node; N] {
        let nodes: [Node; N] = std::array::from_fn(|_| self.node());
        nodes[0].init();
        for (index, node) in nodes.iter().enumerate().skip(1) {
            node.join(&nodes[0], if index < managers { "manager" } else { "worker" });
        }
        nodes[0].wait_for("docker node ls --format '{{.Status}}'", &["Ready"; N].join("\n"));
        nodes
    }

    /// Starts a node that runs our engine, is not in a swarm, and has the `busybox` image.
    #[must_use]
    pub fn node(&self) -> Node {
        self.node_of(&built("engined"))
    }

    /// Adds a node that runs Debian's dockerd.
    ///
    /// # Panics
    /// dockerd is not [`installed`].
    #[must_use]
    pub fn reference_node(&self) -> Node {
        self.node_of(&installed("dockerd").expect("dockerd is in PATH"))
    }

    /// Adds a node whose engine is any program that takes dockerd's flags.
    #[must_use]
    pub fn node_of(&self, engine: &Path) -> Node {
        let number = self.nodes.fetch_add(1, Ordering::Relaxed) + 1;
        let address = Ipv4Addr::new(192, 168, 77, number);
        Node::start(format!("node{number}"), address, engine, Arc::clone(&self.switch))
    }
}

fn missing() -> Option<String> {
    if !nix::unistd::geteuid().is_root() {
        return Some("not root".into());
    }
    let tool =
        ["docker", "busybox", "unshare", "nsenter", "ip"].into_iter().find(|it| installed(it).is_none());
    let daemon = ["engined", "fleetd", "kvd"].into_iter().find(|it| !built(it).exists());
    tool.map(|name| format!("no {name} in PATH")).or(daemon.map(|name| format!("{name} is not built")))
}

/// Returns the path of a program of this workspace. The program is in the directory `SWARM_TESTS_PROGRAMS` if that
/// variable is set, and otherwise in the target directory.
///
/// # Panics
/// The test's own path is unknown.
#[must_use]
pub fn built(program: &str) -> PathBuf {
    if let Some(directory) = std::env::var_os("SWARM_TESTS_PROGRAMS") {
        return Path::new(&directory).join(program);
    }
    test_kit::built(program)
}
