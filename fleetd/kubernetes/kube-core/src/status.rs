//! What `kubed status` prints: the state of one node, and what keeps it from being ready.

use serde::{Deserialize, Serialize};

use crate::Version;

/// The state of Kubernetes on one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Status {
    /// Whether the machine has installed or joined.
    pub installed: bool,
    /// Whether all its programs run at `version` and answer, and its node is Ready. Then `problems` is empty.
    pub ready: bool,
    /// The name of its node.
    pub node: String,
    /// Whether it runs the control plane.
    pub manager: bool,
    /// Whether its release and its kernel can encrypt the pod network.
    pub can_encrypt: bool,
    /// The version in its settings.
    pub version: Option<Version>,
    /// The version that its API server was started with.
    pub api_server: Option<Version>,
    /// Whether its API server is ready.
    pub api_server_ready: bool,
    /// The version that its kubelet was started with.
    pub kubelet: Option<Version>,
    /// The bytes of `version`'s programs on its disk, which grow while it copies them.
    pub program_bytes: u64,
    /// What is not ready, in the order of starting: the first is what the machine waits for.
    pub problems: Vec<Problem>,
}

/// A part that is not ready.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// `kubed`, a program's name, `node`, or the name of one of kubed's tasks.
    pub part: String,
    /// Why, in one line.
    pub reason: String,
    /// Whether it has failed, rather than being on its way. It is still retried.
    #[serde(default)]
    pub failed: bool,
}
