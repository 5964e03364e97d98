//! Where Kubernetes is on a machine: directories, ports, programs and units.
//!
//! ```text
//! /var/lib/kubernetes/
//!   programs/v1.34.3/   the four programs; `lib/ld.so` and `lib/*.so*` for those that need a loader
//!   settings.json       the cluster's settings
//!   private/            mode 0700: secrets (managers), certificates, configuration files, `admin.kubeconfig` (managers)
//! ```

use crate::Version;

/// kubed's directory.
pub const DIRECTORY: &str = "/var/lib/kubernetes";
/// The loader, relative to a version's directory. Its libraries are beside it.
pub const LOADER: &str = "lib/ld.so";
/// The unit that runs `kubed run`.
pub const UNIT: &str = "kubernetes.service";

/// Among the features in the manifest of a host image that has kubed.
pub const IMAGE_FEATURE: &str = "kubernetes";

/// The API server of a manager, on all its addresses.
pub const API_PORT: u16 = 6443;
/// On every node's loopback: leads to an API server that is ready.
pub const FORWARDER_PORT: u16 = 6444;
/// Where a manager's kubed serves the other members.
pub const PEER_PORT: u16 = 6445;

/// A kubelet, on all addresses of its node.
pub const KUBELET_PORT: u16 = 10250;

/// The group of kubed's own certificate on every node. On managers it is an administrator too.
pub const KUBED_GROUP: &str = "rmachine:kubed";

/// The directory of a version's programs on a machine.
#[must_use]
pub fn programs(version: Version) -> String {
    format!("{DIRECTORY}/programs/{version}")
}

/// The path of a file that only root may read.
#[must_use]
pub fn private(name: &str) -> String {
    format!("{DIRECTORY}/private/{name}")
}

/// One of Kubernetes' programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Program {
    /// On managers.
    ApiServer,
    /// On managers.
    ControllerManager,
    /// On managers.
    Scheduler,
    /// On every node.
    Kubelet,
}

impl Program {
    /// In the order in which they start.
    pub const ALL: [Self; 4] = [Self::ApiServer, Self::ControllerManager, Self::Scheduler, Self::Kubelet];

    /// The name of its file.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::ApiServer => "kube-apiserver",
            Self::ControllerManager => "kube-controller-manager",
            Self::Scheduler => "kube-scheduler",
            Self::Kubelet => "kubelet",
        }
    }

    /// The name of its unit.
    #[must_use]
    pub fn unit(self) -> String {
        format!("{}.service", self.name())
    }
}
