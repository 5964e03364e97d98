//! The flags of Kubernetes and their environment variables, which `create` and `cluster kubernetes` share.

use std::path::PathBuf;

use clap::Args;
use machine_cluster::kubernetes::Request;
use machine_control::context::variable;
use machine_control::failure::Failure;
use machine_kubernetes::ranges::Ranges;
use machine_kubernetes::{Network, Range, Version};

const VERSION: &str = "RMACHINE_KUBERNETES_VERSION";
const DIRECTORY: &str = "RMACHINE_KUBERNETES_DIR";
const MIRROR: &str = "RMACHINE_KUBERNETES_MIRROR";

/// Flags of `create --kubernetes` and `cluster kubernetes`.
#[derive(Debug, Args)]
#[command(next_help_heading = "Kubernetes")]
#[group(id = "kubernetes_flags")]
pub(crate) struct Flags {
    /// Version to download, from dl.k8s.io or RMACHINE_KUBERNETES_MIRROR
    /// [env: RMACHINE_KUBERNETES_VERSION]
    #[arg(long, value_name = "VERSION")]
    kubernetes_version: Option<Version>,
    /// Use the Kubernetes binaries in this directory instead of downloading them
    /// [env: RMACHINE_KUBERNETES_DIR]
    #[arg(long, value_name = "DIR")]
    kubernetes_dir: Option<PathBuf>,
    /// Pod network; with cni, you install a CNI plugin yourself [default: builtin]
    #[arg(long, value_name = "builtin|cni", value_parser = ["builtin", "cni"], hide_possible_values = true)]
    kubernetes_network: Option<String>,
    /// Encrypt pods' traffic between nodes with WireGuard
    /// [default: on for a new cluster of remote machines]
    #[arg(long, value_name = "on|off", value_parser = ["on", "off"], hide_possible_values = true)]
    kubernetes_encryption: Option<String>,
    /// Flag for a Kubernetes component, such as kubelet=--v=2; replaces its earlier ones
    #[arg(long, value_name = "PROGRAM=FLAG")]
    kubernetes_flag: Vec<String>,
    /// Addresses of pods; each node gets a /24 [default: 10.244.0.0/16, if free]
    #[arg(long, value_name = "CIDR")]
    pod_range: Option<Range>,
    /// Addresses of Services [default: 10.96.0.0/16, if free]
    #[arg(long, value_name = "CIDR")]
    service_range: Option<Range>,
}

impl Flags {
    pub(crate) fn is_empty(&self) -> bool {
        self.kubernetes_version.is_none()
            && self.kubernetes_dir.is_none()
            && self.kubernetes_network.is_none()
            && self.kubernetes_encryption.is_none()
            && self.kubernetes_flag.is_empty()
            && self.pod_range.is_none()
            && self.service_range.is_none()
    }

    /// Builds the request from the flags and their environment variables. The variables apply only when Kubernetes is
    /// requested.
    pub(crate) fn request(&self) -> Result<Request, Failure> {
        let version = match (self.kubernetes_version, variable(VERSION)) {
            (None, Some(text)) => {
                Some(text.parse().map_err(|why: String| Failure::new(why).within(VERSION))?)
            }
            (given, _) => given,
        };
        let software = machine_kubernetes::Request {
            version,
            directory: self.kubernetes_dir.clone().or_else(|| variable(DIRECTORY).map(PathBuf::from)),
            mirror: variable(MIRROR),
            network: self
                .kubernetes_network
                .as_ref()
                .map(|it| if it == "cni" { Network::Cni } else { Network::Builtin }),
            flags: self.kubernetes_flag.clone(),
        };
        let mut ranges = Ranges::default();
        ranges.pods = self.pod_range;
        ranges.services = self.service_range;
        Ok(Request::new(software, self.kubernetes_encryption.as_ref().map(|it| it == "on"))
            .with_ranges(ranges))
    }
}
