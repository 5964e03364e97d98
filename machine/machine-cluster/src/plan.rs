//! Plans a `create` command: decides which of the new machines bootstrap the cluster and which join it. The `member`
//! module applies the plan.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::{Mutex, PoisonError};

use fleet_join::MemberRole;
use kv_discovery::Source;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_core::cluster::{Cluster, Entry};
use machine_store::Lock;
use machine_types::MachineName;

use crate::kubernetes::capacity;
use crate::membership::deregister;
use crate::quorum::{Observation, require_majority};
use crate::{cluster, discovery, keyring, keys};

/// What was decided for the machines of one `create`.
pub struct Plan {
    pub name: MachineName,
    pub(crate) entries: BTreeMap<MachineName, Entry>,
    /// The new machines that join as workers. They run no store member, and do not get the CA's key.
    workers: Vec<MachineName>,
    /// The addresses that a discovery list gives to the initial members.
    pub(crate) listed: Vec<Ipv4Addr>,
    /// The URL of the discovery service at which the initial members register, as seen from their network.
    pub(crate) service: Option<String>,
    /// Whether the machines run more Kubernetes control planes than this workstation has CPUs.
    pub(crate) is_crowded: bool,
    /// Whether other work leaves the machines only a small share of a CPU.
    pub(crate) is_overloaded: bool,
    /// The locks that keep other commands from treating these machines as abandoned while they have no record yet.
    _announced: Vec<Lock>,
    /// Whether no member of the store had served when the plan was made.
    pub(crate) is_bootstrap: bool,
    /// Whether this command creates the cluster.
    is_new: bool,
    /// The number of initial members that must run before any of them can serve, which is a majority of them. It is 0
    /// if this command does not know all the initial members: another command creates some of them, or they come
    /// through a discovery service. It is also 0 for an existing cluster.
    needed: usize,
    /// Machines of this command that failed so far.
    failed: Mutex<BTreeSet<MachineName>>,
}

impl Plan {
    pub(crate) fn role(&self, name: &MachineName) -> MemberRole {
        if self.workers.contains(name) { MemberRole::Worker } else { MemberRole::Manager }
    }

    /// Records that this machine has failed, so that the command's other machines can stop waiting if a majority has
    /// become impossible.
    pub fn note_failure(&self, name: &MachineName) {
        self.failed.lock().unwrap_or_else(PoisonError::into_inner).insert(name.clone());
    }

    /// Takes a joining manager out of the store before it is deleted after a failure. The machine may have made itself a
    /// voter by now, and the store may need that vote to remove it.
    pub fn withdraw_voter(&self, context: &Context, name: &MachineName) {
        if self.entries[name] != Entry::Found
            && self.role(name) == MemberRole::Manager
            && let Err(failure) = deregister(context, &self.name, name)
        {
            tracing::debug!(why = failure.message, machine = %name, "it is withdrawn after its removal");
        }
    }

    /// Returns a failure if so many initial members have failed that the remaining ones can never form a majority.
    pub(crate) fn lost_majority(&self) -> Option<Failure> {
        let failed = self.failed.lock().unwrap_or_else(PoisonError::into_inner);
        let managers = self.entries.keys().filter(|name| !self.workers.contains(name));
        let left = managers.filter(|name| !failed.contains(*name)).count();
        (left < self.needed).then(|| {
            let names: Vec<&str> = failed.iter().map(MachineName::as_str).collect();
            Failure::new(format!(
                "{} failed, and too few machines are left to found the cluster",
                names.join(", ")
            ))
        })
    }

    /// Creates the plan for a single machine.
    pub(crate) fn of_one(
        cluster: &MachineName,
        machine: &MachineName,
        entry: Entry,
        role: MemberRole,
    ) -> Self {
        let entries = BTreeMap::from([(machine.clone(), entry)]);
        Self {
            name: cluster.clone(),
            entries,
            workers: if role == MemberRole::Worker { vec![machine.clone()] } else { Vec::new() },
            listed: Vec::new(),
            service: None,
            is_crowded: false,
            is_overloaded: false,
            _announced: Vec::new(),
            is_bootstrap: false,
            is_new: false,
            needed: 0,
            failed: Mutex::default(),
        }
    }
}

/// Returns the store's state, or `None` if the cluster has no members other than `names`. Fails if the other members
/// have no quorum, because they then cannot admit new members.
pub fn majority(
    context: &Context,
    cluster: &Cluster,
    names: &[MachineName],
) -> Result<Option<Observation>, Failure> {
    let has_others = cluster.members.iter().any(|(other, member)| member.complete && !names.contains(other));
    has_others
        .then(|| require_majority(context, cluster).map_err(|failure| failure.code(Failure::CHECK_FAILED)))
        .transpose()
}

/// Decides which machines on a switch bootstrap the cluster and which join it. The decision is saved once all checks
/// have passed. `control_planes` is the number of machines that will run Kubernetes' control plane.
pub fn decide(
    context: &Context,
    name: MachineName,
    names: &[MachineName],
    discovery_url: Option<&str>,
    control_planes: usize,
) -> Result<Plan, Failure> {
    decide_with_workers(context, name, names, &[], discovery_url, control_planes)
}

/// Plans as [`decide`] does, for new workers as well as new managers.
pub fn decide_with_workers(
    context: &Context,
    name: MachineName,
    managers: &[MachineName],
    workers: &[MachineName],
    discovery_url: Option<&str>,
    control_planes: usize,
) -> Result<Plan, Failure> {
    let names = &[managers, workers].concat();
    let is_overloaded = crate::load::is_overloaded()?;
    let _lock = cluster::lock(context, &name)?;
    let known = cluster::find(context, &name)?;
    let is_new = known.is_none();
    let mut cluster = known.unwrap_or_else(|| cluster::new(&name));
    forget_failed_members(context, &mut cluster, names);
    if let Some(seen) = majority(context, &cluster, names)? {
        let voters = seen.members.iter().filter(|member| !member.is_learner);
        cluster.note_voters(&voters.flat_map(|member| member.peer_urls.clone()).collect::<Vec<_>>());
    }
    let bootstrapped = cluster.is_bootstrapped();
    let mut listed = Vec::new();
    let mut token = None;
    if !bootstrapped && let Some(url) = discovery_url {
        match discovery::source(context, url)? {
            Source::Token { service, id } => token = Some((service, id)),
            Source::Nodes(entries) => listed = discovery::addresses(&entries)?,
            file @ Source::File(_) => listed = discovery::addresses(&discovery::entries(&file)?)?,
            Source::Etcd { .. } => {
                return Err(Failure::new("a cluster cannot be bootstrapped through etcd:// yet")
                    .hint("use token://, file:/// or nodes://")
                    .code(Failure::CHECK_FAILED));
            }
        }
        url.clone_into(&mut cluster.discovery);
        if let Some(first) = listed.first() {
            let [a, b, c, _] = first.octets();
            cluster.network = Ipv4Addr::new(a, b, c, 0);
        }
    }
    let mut entries = BTreeMap::new();
    let mut announced = Vec::new();
    for machine in names {
        announced.extend(context.store.announce(machine)?);
        let entry = if workers.contains(machine) {
            cluster.admit_as_worker(machine, None, &listed)
        } else {
            cluster.admit(machine, &listed)
        };
        let entry = entry.map_err(|error| {
            Failure::because("no machine was created", &error).code(Failure::CHECK_FAILED)
        })?;
        entries.insert(machine.clone(), entry);
    }
    let service = token.map(|(service, id)| discovery::prepare(&service, &id, managers.len())).transpose()?;
    let all_initial = !managers.is_empty() && managers.iter().all(|name| entries[name] == Entry::Found);
    let initial = cluster.initial_members(&listed).len();
    keys::cluster_keys(context, &name)?;
    cluster::save(context, &cluster)?;
    if is_overloaded {
        eprintln!(
            "({name}) this workstation is overloaded: the new machines get a longer `agent_ttl` in /etc/fleet/fleet.conf"
        );
    }
    Ok(Plan {
        // Initial members that come through a service, or by another command, are not known here.
        needed: if all_initial && service.is_none() && initial == managers.len() {
            cluster_core::quorum::majority(initial)
        } else {
            0
        },
        name,
        entries,
        workers: workers.to_vec(),
        listed,
        service,
        is_crowded: capacity::scarce_cpus(control_planes).is_some(),
        is_overloaded,
        _announced: announced,
        is_bootstrap: !bootstrapped,
        is_new,
        failed: Mutex::default(),
    })
}

/// Cleans up after a failed `create`: each machine that was not created is removed from the cluster. Also removes the
/// cluster if this command created it and no member is left.
pub fn withdraw(context: &Context, plan: &Plan) {
    let missing = plan.entries.keys().filter(|name| !context.store.exists(name));
    for name in missing {
        if let Err(failure) = deregister(context, &plan.name, name) {
            eprintln!("warning: `{name}` is still a member of cluster `{}`: {}", plan.name, failure.message);
            eprintln!("hint: `rmachine rm {name}` takes it off");
        }
    }
    let Ok(Some(cluster)) = cluster::find(context, &plan.name) else { return };
    if plan.is_new && cluster.members.is_empty() {
        let removed = keyring::remove_all_but_former(&context.store.cluster(&plan.name));
        if let Err(failure) = removed {
            tracing::debug!(error = %failure.message, cluster = %plan.name, "empty cluster not removed");
        }
    }
}

/// Removes the initial members whose creation failed, so that the cluster does not wait for them. A member stays if it
/// is being created again.
fn forget_failed_members(context: &Context, cluster: &mut Cluster, names: &[MachineName]) {
    if !cluster.is_bootstrapped() {
        cluster.members.retain(|name, _| {
            names.contains(name) || context.store.exists(name) || context.store.is_announced(name)
        });
    }
}
