//! Kubernetes on a cluster: which machines run it, and how they are reached. `machine-kubernetes` does the actual work.

pub mod backup;
pub mod borrowed;
pub mod capacity;
pub mod departure;
pub mod forwarder;
pub mod kubectl;
pub mod setup;
pub mod status;
pub mod user;

use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::Machine;
use machine_control::progress::Printer;
use machine_control::ssh;
use machine_core::files;
use machine_kubernetes::ranges::Ranges;
use machine_kubernetes::{Directory, Manager, Record, Settings};
use machine_types::MachineName;

use crate::cluster;

/// The Kubernetes setup that the flags and environment variables request.
#[derive(Default)]
pub struct Request {
    /// The part of the request that can be resolved without the machines.
    pub software: machine_kubernetes::Request,
    encryption: Option<bool>,
    ranges: Ranges,
}

impl Request {
    /// Creates a request. If `encryption` is `None`, it is chosen by the machines' locations.
    pub fn new(software: machine_kubernetes::Request, encryption: Option<bool>) -> Self {
        Self { software, encryption, ranges: Ranges::default() }
    }

    /// Adds the address ranges that the user has named.
    #[must_use]
    pub fn with_ranges(self, ranges: Ranges) -> Self {
        Self { ranges, ..self }
    }

    /// Applies this request to a cluster's `current` settings, as far as that is possible without the machines.
    pub fn settings(&self, cluster: &MachineName, current: Option<&Settings>) -> Result<Settings, Failure> {
        let mut settings = self.software.settings(cluster.as_str(), current)?;
        self.ranges.apply(&mut settings, current)?;
        Ok(settings)
    }
}

fn directory(context: &Context, cluster: &MachineName) -> Directory {
    Directory::of(&context.store.cluster(cluster))
}

/// Returns the record of a cluster that has Kubernetes.
pub fn installed(context: &Context, cluster: &MachineName) -> Result<Option<Record>, Failure> {
    Ok(directory(context, cluster).record()?.filter(|record| record.installed))
}

/// Returns the cluster's Kubernetes record like [`installed`], but returns `None` while no machine has Kubernetes, for
/// example after a restore onto new machines.
pub fn started(context: &Context, cluster: &MachineName) -> Result<Option<Record>, Failure> {
    if control_plane(context, cluster)?.iter().all(|machine| cluster_of(machine).is_none()) {
        return Ok(None);
    }
    installed(context, cluster)
}

/// Returns a cluster's Kubernetes record, or a failure that explains how to install Kubernetes.
fn require(context: &Context, cluster: &MachineName) -> Result<Record, Failure> {
    cluster::load(context, cluster)?;
    installed(context, cluster)?.ok_or_else(|| {
        Failure::new(format!("cluster `{cluster}` has no Kubernetes"))
            .hint(format!("add it with `rmachine cluster kubernetes --cluster {cluster}`"))
    })
}

fn update(context: &Context, cluster: &MachineName, change: &dyn Fn(&mut Record)) -> Result<(), Failure> {
    let _lock = cluster::lock(context, cluster)?;
    Ok(directory(context, cluster).update(change)?)
}

/// Returns the cluster whose Kubernetes a machine runs.
pub fn cluster_of(machine: &Machine) -> Option<&MachineName> {
    let cluster = machine.record.host_options.cluster.as_ref()?;
    if machine.place.dir.join(files::KUBERNETES).exists() { Some(cluster) } else { None }
}

/// Returns whether a manager runs Kubernetes, whichever workstation installed it.
fn has_nodes(context: &Context, cluster: &MachineName) -> bool {
    control_plane(context, cluster).unwrap_or_default().iter().any(|machine| cluster_of(machine).is_some())
}

/// Returns the machines that have finished joining and run a member of the cluster's kv. These machines also run
/// Kubernetes' control plane.
fn control_plane(context: &Context, cluster: &MachineName) -> Result<Vec<Machine>, Failure> {
    let members = cluster::find(context, cluster)?.into_iter().flat_map(|stored| stored.members);
    let names = members.filter(|(_, member)| member.complete && !member.worker);
    Ok(names.filter_map(|(name, _)| Machine::load(context, &name).ok()).collect())
}

/// Returns a machine as a Kubernetes manager. Fails if the machine is not running, or if another machine has taken over
/// its host.
fn manager(machine: &Machine) -> Result<Manager, Failure> {
    if machine.driver.has_own_ssh() {
        ssh::shell(machine)?;
    }
    let name = &machine.record.name;
    Ok(Manager {
        name: name.to_string(),
        target: ssh::target(machine)?,
        is_local: machine.kind.hypervisor().is_some(),
        observer: Box::new(Printer::new(name)),
    })
}

/// Removes the secrets and the kubectl context of a cluster whose machines are gone. Failures are printed as warnings.
pub fn forget(context: &Context, cluster: &MachineName) {
    if user::is_logged_in(context, cluster) {
        user::forget(context, cluster);
    }
    directory(context, cluster).remove().into_iter().for_each(|error| failure::warn(Err(error.into())));
}
