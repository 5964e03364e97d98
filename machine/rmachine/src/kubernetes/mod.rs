//! Kubernetes on a cluster: which machines run it, and how they are reached. The work is `machine-kubernetes`'s.

pub(crate) mod backup;
pub(crate) mod capacity;
pub(crate) mod departure;
pub(crate) mod forwarder;
pub(crate) mod kubectl;
pub(crate) mod setup;
pub(crate) mod status;

use std::path::PathBuf;

use clap::Args;
use machine_core::files;
use machine_kubernetes::{Directory, Manager, Network, Record, Version};
use machine_types::MachineName;

use crate::cluster;
use crate::commands::ssh;
use crate::context::Context;
use crate::failure::Failure;
use crate::machine::Machine;
use crate::progress::Printer;
use crate::socket::{self, variable};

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
    /// Directory with Kubernetes' programs, instead of a download
    /// [env: RMACHINE_KUBERNETES_DIR]
    #[arg(long, value_name = "DIR")]
    kubernetes_dir: Option<PathBuf>,
    /// What connects pods; with cni, install a CNI plugin yourself
    /// [default: builtin]
    #[arg(long, value_name = "builtin|cni", value_parser = ["builtin", "cni"], hide_possible_values = true)]
    kubernetes_network: Option<String>,
    /// Encrypt pods' traffic between nodes with WireGuard
    /// [default: on for a new cluster of remote machines]
    #[arg(long, value_name = "on|off", value_parser = ["on", "off"], hide_possible_values = true)]
    kubernetes_encryption: Option<String>,
    /// Further flag of one of Kubernetes' programs, such as kubelet=--v=2
    #[arg(long, value_name = "PROGRAM=FLAG")]
    kubernetes_flag: Vec<String>,
}

/// What the flags and variables ask for.
#[derive(Default)]
pub(crate) struct Request {
    /// What can be settled without the machines.
    pub(crate) software: machine_kubernetes::Request,
    encryption: Option<bool>,
}

impl Flags {
    pub(crate) fn is_empty(&self) -> bool {
        self.kubernetes_version.is_none()
            && self.kubernetes_dir.is_none()
            && self.kubernetes_network.is_none()
            && self.kubernetes_encryption.is_none()
            && self.kubernetes_flag.is_empty()
    }

    /// With the variables, which count only where Kubernetes is asked for.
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
        Ok(Request { software, encryption: self.kubernetes_encryption.as_ref().map(|it| it == "on") })
    }
}

fn directory(context: &Context, cluster: &MachineName) -> Directory {
    Directory::of(&context.store.cluster(cluster))
}

/// The record of a cluster that has Kubernetes.
pub(crate) fn installed(context: &Context, cluster: &MachineName) -> Result<Option<Record>, Failure> {
    Ok(directory(context, cluster).record()?.filter(|record| record.installed))
}

/// As [`installed`], or a failure that says how to get it.
fn require(context: &Context, cluster: &MachineName) -> Result<Record, Failure> {
    cluster::load(context, cluster)?;
    installed(context, cluster)?.ok_or_else(|| {
        Failure::new(format!("cluster `{cluster}` has no Kubernetes"))
            .hint(format!("add it with `rmachine cluster kubernetes {cluster}`"))
    })
}

fn update(context: &Context, cluster: &MachineName, change: &dyn Fn(&mut Record)) -> Result<(), Failure> {
    let _lock = cluster::lock(context, cluster)?;
    Ok(directory(context, cluster).update(change)?)
}

/// The cluster whose Kubernetes a machine runs.
pub(crate) fn cluster_of(machine: &Machine) -> Option<&MachineName> {
    machine
        .record
        .host_options
        .cluster
        .as_ref()
        .filter(|_| machine.place.dir.join(files::KUBERNETES).exists())
}

/// The finished machines that have a member of the cluster's kv, and thus Kubernetes' control plane.
fn control_plane(context: &Context, cluster: &MachineName) -> Result<Vec<Machine>, Failure> {
    let members = cluster::find(context, cluster)?.into_iter().flat_map(|kept| kept.members);
    let names = members.filter(|(_, member)| member.complete && !member.worker);
    Ok(names.filter_map(|(name, _)| Machine::load(context, &name).ok()).collect())
}

/// Fails for a machine that does not run.
fn manager(machine: &Machine) -> Result<Manager, Failure> {
    let name = &machine.record.name;
    Ok(Manager {
        name: name.to_string(),
        target: ssh::target(machine)?,
        is_local: machine.kind.hypervisor().is_some(),
        observer: Box::new(Printer::new(name)),
    })
}

/// Removes the secrets and kubectl's context of a cluster whose machines are gone. Only warns.
pub(crate) fn forget(context: &Context, cluster: &MachineName) {
    directory(context, cluster).remove().into_iter().for_each(|error| socket::warn(Err(error.into())));
}
