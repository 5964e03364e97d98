//! What `kubed status` prints: the state of one node, and what keeps it from being ready.

use serde::{Deserialize, Serialize};

use crate::Version;

/// The state of Kubernetes on one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Status {
    /// Whether Kubernetes is installed on the machine, directly or by joining the cluster's installation.
    pub installed: bool,
    /// Whether all programs run at `version` and respond, and the node is Ready. If so, `problems` is empty.
    pub ready: bool,
    /// The name of the machine's Node.
    pub node: String,
    /// Whether the machine runs the control plane.
    pub manager: bool,
    /// Whether the machine's release and kernel can encrypt the pod network.
    pub can_encrypt: bool,
    /// The default version of Kubernetes in the machine's release. Releases up to 0.5.0 do not report it, and refuse
    /// Kubernetes 1.36 and later.
    pub default_version: Option<Version>,
    /// The Kubernetes version in the machine's settings.
    pub version: Option<Version>,
    /// The version that the API server was started with.
    pub api_server: Option<Version>,
    /// Whether the machine's API server is ready.
    pub api_server_ready: bool,
    /// The version that kubelet was started with.
    pub kubelet: Option<Version>,
    /// The size of `version`'s programs on disk, which grows while the machine copies them.
    pub program_bytes: u64,
    /// The parts that are not ready, in start order. The machine is waiting for the first.
    pub problems: Vec<Problem>,
}

/// A part that is not ready.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// `kubed`, a program's name, `node`, or the name of one of kubed's tasks.
    pub part: String,
    /// Why the part is not ready, in one line.
    pub reason: String,
    /// Whether the part has failed, as opposed to still starting. A failed part is still retried.
    #[serde(default)]
    pub failed: bool,
}
