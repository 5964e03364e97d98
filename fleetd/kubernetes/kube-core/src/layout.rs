//! The directories, ports, programs and units that Kubernetes uses on a machine.
//!
//! ```text
//! /var/lib/kubernetes/
//!   programs/v1.34.3/   the four programs, with `lib/ld.so` and `lib/*.so*` for those that are dynamically linked
//!   settings.json       the cluster's settings
//!   private/            mode 0700: certificates, configuration files and, on managers, secrets and `admin.kubeconfig`
//! ```

use crate::Version;

/// kubed's directory.
pub const DIRECTORY: &str = "/var/lib/kubernetes";
/// The path of the dynamic loader, relative to a version's directory. The shared libraries are in the same directory as
/// the loader.
pub const LOADER: &str = "lib/ld.so";
/// The unit that runs `kubed run`.
pub const UNIT: &str = "kubernetes.service";

/// The feature that a host image lists in its manifest if it includes kubed.
pub const IMAGE_FEATURE: &str = "kubernetes";

/// The port of a manager's API server, on all addresses.
pub const API_PORT: u16 = 6443;
/// The port on every node's loopback that forwards to a ready API server.
pub const FORWARDER_PORT: u16 = 6444;
/// Where a manager's kubed serves the other members.
pub const PEER_PORT: u16 = 6445;

/// kubelet's port, on all addresses of its node.
pub const KUBELET_PORT: u16 = 10250;

/// The group in kubed's own certificate on every node. On managers, kubed is also an administrator.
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
    /// The API server, which runs on managers.
    ApiServer,
    /// The controller manager, which runs on managers.
    ControllerManager,
    /// The scheduler, which runs on managers.
    Scheduler,
    /// kubelet, which runs on every node.
    Kubelet,
}

impl Program {
    /// All programs, in the order in which they start.
    pub const ALL: [Self; 4] = [Self::ApiServer, Self::ControllerManager, Self::Scheduler, Self::Kubelet];

    /// Returns the file name of the program.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::ApiServer => "kube-apiserver",
            Self::ControllerManager => "kube-controller-manager",
            Self::Scheduler => "kube-scheduler",
            Self::Kubelet => "kubelet",
        }
    }

    /// Returns the name of the program's unit.
    #[must_use]
    pub fn unit(self) -> String {
        format!("{}.service", self.name())
    }
}
