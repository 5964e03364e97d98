//! Installs Kubernetes on a cluster, changes its version, and extends it to machines that join later.
//!
//! A failed setup is not rolled back, because the machines are usable without Kubernetes and the next attempt resumes
//! the setup.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::{Duration, SystemTime};

use hostos_api::Arch;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::{Machine, READY_LIMIT, locked};
use machine_control::progress::{Printer, Silent};
use machine_core::driver::{Forward, Protocol};
use machine_core::files;
use machine_kubernetes::ranges::Used;
use machine_kubernetes::setup::{self, Survey};
use machine_kubernetes::{
    API_PORT, IMAGE_FEATURE, Manager, Network, Programs, Settings, Version, encryption,
};
use machine_store::Image;
use machine_types::MachineName;
use machine_workstation::ports;

use super::{Request, control_plane, directory, forwarder, installed, kubectl, manager, status, update};
use crate::routing::PeerAddress;
use crate::{cluster, firewall, moved, quorum};

/// How long to wait for any node to make progress. Emulated machines that share few CPUs need minutes.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(600);
/// How long to wait for another command that installs Kubernetes, or adds a machine.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1800);
const STATUS_TIMEOUT: Duration = Duration::from_secs(20);

/// An installation that has passed its checks, before anything is changed.
pub struct Plan {
    pub settings: Settings,
    managers: Vec<Manager>,
    pub survey: Survey,
}

/// Validates a request against the current state of a cluster. The cluster need not exist yet.
pub fn plan(context: &Context, name: &MachineName, request: &Request) -> Result<Plan, Failure> {
    let current = installed(context, name)?.map(|record| record.settings);
    let mut settings = request.settings(name, current.as_ref())?;
    let routed =
        cluster::find(context, name)?.filter(|stored| crate::routing::Network::of(stored).is_reachable());
    if current.is_none() {
        // Providers drop packets from addresses that are not a machine's own.
        settings.always_tunnel = routed.is_some();
    }
    let mut managers = Vec::new();
    for machine in control_plane(context, name)? {
        match manager(&machine) {
            Ok(manager) => {
                let member = routed.as_ref().and_then(|stored| stored.members.get(&machine.record.name));
                if current.is_none()
                    && let Some(member) = member
                {
                    node_address(context, &machine, Some(PeerAddress::Fixed(member.address)))?;
                }
                managers.push(manager);
            }
            // The settings are unchanged, so skip this manager. It catches up with the others when it is back.
            Err(_) if current.as_ref() == Some(&settings) => {}
            Err(failure) => {
                let message = format!("Kubernetes needs all machines of cluster `{name}` for this");
                return Err(failure.within(&message).code(Failure::CHECK_FAILED));
            }
        }
    }
    let survey = setup::survey(&managers, settings.version, context.cancel())?;
    encryption::choose(&mut settings, request.encryption, current.is_none(), &survey.cannot_encrypt)?;
    let mut plan = Plan { settings, managers, survey };
    if current.is_none() {
        choose_ranges(context, name, request, &mut plan)?;
    }
    Ok(plan)
}

/// Chooses the address ranges of a new Kubernetes by the networks of the machines that exist so far.
fn choose_ranges(
    context: &Context,
    name: &MachineName,
    request: &Request,
    plan: &mut Plan,
) -> Result<(), Failure> {
    if plan.survey.is_installed {
        // An interrupted installation continues with its ranges, to which the machines already have routes.
        if let Some(record) = directory(context, name).record()? {
            plan.settings.pod_range = request.ranges.pods.unwrap_or(record.settings.pod_range);
            plan.settings.service_range = request.ranges.services.unwrap_or(record.settings.service_range);
        }
        return Ok(());
    }
    let members = cluster::find(context, name)?.map(|stored| stored.members).unwrap_or_default();
    let mut used: Vec<Used> =
        members.iter().map(|(name, it)| Used::address(name.as_str(), it.address)).collect();
    for manager in &plan.managers {
        used.extend(Used::routes(manager, context.cancel())?);
    }
    Ok(request.ranges.choose(&mut plan.settings, &used, members.len())?)
}

/// Warns if a version of Kubernetes is no longer supported, or has not been tested.
fn warn_of_version(name: &MachineName, version: Version) {
    if let Some(warning) = version.warning(name.as_str(), SystemTime::now()) {
        eprintln!("warning: {warning}");
    }
}

/// Returns the cluster address of a running machine that will become a Kubernetes node. kubelet needs an address that
/// is assigned to an interface, which rules out a public address behind NAT, as on EC2.
pub(crate) fn node_address(
    context: &Context,
    machine: &Machine,
    chosen: Option<PeerAddress>,
) -> Result<Ipv4Addr, Failure> {
    let own = setup::addresses(&manager(machine)?, context.cancel())?;
    let first = chosen.unwrap_or_default().of(machine)?;
    let private = if chosen.is_none() { PeerAddress::Private.of(machine).ok() } else { None };
    [first].into_iter().chain(private).find(|address| own.contains(address)).ok_or_else(|| {
        let name = &machine.record.name;
        Failure::new(format!("Kubernetes cannot use {first} for `{name}`: no interface of the machine has that address"))
            .hint("let it join with `--cluster-address private`, or with an address of its own; a member must first `rmachine cluster leave`")
            .code(Failure::CHECK_FAILED)
    })
}

/// Rejects a local machine that is too small or whose image is too old. Remote machines are checked once they run.
pub fn check_machine(context: &Context, machine: &Machine, hint: &str) -> Result<(), Failure> {
    let name = &machine.record.name;
    if let Ok((_, next)) = machine.driver.resources() {
        setup::check_resources(name.as_str(), next, hint)?;
    }
    // A machine with a boot disk may have updated itself, so its recorded image may be out of date.
    if machine.record.driver["Boot"].is_string() {
        return Ok(());
    }
    let Some(id) = machine.driver.image() else { return Ok(()) };
    if Image::find(&context.store, &id)?.manifest.features.iter().any(|it| it == IMAGE_FEATURE) {
        return Ok(());
    }
    Err(Failure::new(format!("the image {id} of `{name}` is too old for Kubernetes"))
        .hint("use a newer one: see `rmachine image ls`, and for a machine that exists, `rmachine upgrade`")
        .code(Failure::CHECK_FAILED))
}

/// Installs Kubernetes or changes its settings, waits until it is ready, and points kubectl to it.
pub fn install(
    context: &Context,
    name: &MachineName,
    request: &Request,
    limit: Duration,
) -> Result<(), Failure> {
    let stored = cluster::load(context, name)?;
    moved::follow_cluster(context, name);
    let cancel = context.cancel();
    let printer = Printer::new(name);
    let _turn = context.store.lock_joins(name, LOCK_TIMEOUT, &|| cancel.is_cancelled())?;
    let mut plan = plan(context, name, request)?;
    if plan.managers.is_empty() {
        return Err(Failure::new(format!("no machine of cluster `{name}` runs")).hint(format!(
            "start it with `rmachine cluster start --cluster {name}`, or add some with `rmachine create --cluster {name} --kubernetes NAME …`"
        )));
    }
    let quorum = quorum::require_majority(context, &stored)?.quorum;
    // `docker node demote` may have made some of these managers workers. Workers take their settings from the remaining
    // managers.
    let voting = || quorum.voters.iter().filter_map(|voter| voter.machine.as_ref());
    let votes = |manager: &Manager| voting().any(|name| name.as_str() == manager.name);
    plan.managers.sort_by_key(|manager| !votes(manager));
    let voters = &plan.managers[..plan.managers.partition_point(votes).max(1)];
    for (program, flags) in installed(context, name)?.map(|record| record.settings.flags).unwrap_or_default()
    {
        let kept = plan.settings.flags.get(&program);
        for flag in flags.iter().filter(|flag| !kept.is_some_and(|kept| kept.contains(flag))) {
            eprintln!(
                "warning: {program} loses `{flag}`, because the flags that you name replace its earlier ones"
            );
        }
    }
    let version = plan.settings.version;
    let programs = fetch(context, request, version, plan.survey.lacking.clone())?;
    apply(context, name, &plan, voters, &programs, limit).map_err(|failure| {
        let again = format!(
            "the machines are kept; `rmachine cluster kubernetes --cluster {name}` with the same flags continues, and \
             `--kubernetes-flag PROGRAM=` removes flags that a program refuses"
        );
        let hint = if failure.hint.is_empty() { again } else { format!("{}\nhint: {again}", failure.hint) };
        failure.hint(hint)
    })?;
    if plan.settings.network == Network::Cni {
        printer
            .step(&format!("Kubernetes {version} runs; its nodes are Ready once a CNI plugin is installed"));
    } else {
        printer.step(&format!("Kubernetes {version} is ready"));
    }
    warn_of_version(name, version);
    status::unencrypted(&stored, &plan.settings).iter().for_each(|warning| eprintln!("warning: {warning}"));
    failure::warn(kubectl::select(context, name));
    kubectl::report_missing(programs.iter().find(|it| it.kubectl().is_some()));
    Ok(())
}

/// Returns whether the managers have yet to run the settings, as after an [`install`] that was interrupted or failed.
pub fn is_unfinished(context: &Context, name: &MachineName) -> Result<bool, Failure> {
    let managers = Vec::from_iter(control_plane(context, name)?.iter().filter_map(|it| manager(it).ok()));
    Ok(setup::has_stopped_program(&managers, STATUS_TIMEOUT))
}

/// Warns if a cluster has more local managers than this workstation has CPUs. Other problems are left to [`install`].
pub fn warn_if_crowded(context: &Context, name: &MachineName) {
    let Ok(seen) = cluster::load(context, name).and_then(|stored| quorum::observe(context, &stored)) else {
        return;
    };
    let managers = seen.statuses.keys().filter_map(|machine| Machine::load(context, machine).ok());
    let local = managers.filter(|machine| machine.kind.hypervisor().is_some()).count();
    super::capacity::check_cpus(
        local,
        "keep one manager, and make the others workers with `docker node demote`",
    );
}

/// Fetches the programs of each of these architectures.
pub fn fetch(
    context: &Context,
    request: &Request,
    version: Version,
    arches: BTreeSet<Arch>,
) -> Result<Vec<Programs>, Failure> {
    let one = |arch| Ok(request.software.programs(version, Some(arch), &context.store, context.cancel())?);
    arches.into_iter().map(one).collect()
}

/// Returns the architectures in `arches` for which the cluster has no manager yet. The new managers in `added` do not
/// count.
pub fn new_architectures(
    context: &Context,
    name: &MachineName,
    added: &[MachineName],
    mut arches: BTreeSet<Arch>,
) -> Result<BTreeSet<Arch>, Failure> {
    for machine in control_plane(context, name)?.iter().filter(|it| !added.contains(&it.record.name)) {
        arches.remove(&machine.driver.arch());
    }
    Ok(arches)
}

fn apply(
    context: &Context,
    name: &MachineName,
    Plan { settings, managers, .. }: &Plan,
    voters: &[Manager],
    programs: &[Programs],
    limit: Duration,
) -> Result<(), Failure> {
    let directory = directory(context, name);
    let cancel = context.cancel();
    if !directory.exists() {
        let _lock = cluster::lock(context, name)?;
        directory.create(settings, None)?;
    }
    open_ports(context, name)?;
    setup::upload(managers, programs, settings.version, cancel)?;
    setup::install(voters, &directory.installation(settings)?, cancel)?;
    update(context, name, &|record| {
        record.settings = settings.clone();
        record.installed = true;
    })?;
    setup::wait_for_nodes(managers, settings, limit, cancel)?;
    let client = directory.client(forwarder::ensure_anywhere(context, name)?)?;
    Ok(setup::wait_for_service_account(&client, limit, cancel)?)
}

/// Waits for newly joined machines to become Kubernetes nodes. A new machine normally copies the Kubernetes programs
/// from the other machines. If it is the first manager of its architecture, this function uploads the programs.
pub fn add_nodes(context: &Context, name: &MachineName, added: &[MachineName]) -> Result<(), Failure> {
    let Some(record) = installed(context, name)? else { return Ok(()) };
    let (new, old): (Vec<_>, Vec<_>) =
        control_plane(context, name)?.into_iter().partition(|machine| added.contains(&machine.record.name));
    if !old.iter().any(|machine| super::cluster_of(machine).is_some()) {
        eprintln!("warning: no machine of cluster `{name}` has its Kubernetes any more");
        eprintln!("hint: `rmachine cluster kubernetes --cluster {name}` installs it again");
        return Ok(());
    }
    let managers = new.iter().map(manager).collect::<Result<Vec<_>, _>>()?;
    let version = record.settings.version;
    warn_of_version(name, version);
    let lacking = setup::survey(&managers, version, context.cancel())?.lacking;
    let programs =
        fetch(context, &Request::default(), version, new_architectures(context, name, added, lacking)?)?;
    setup::upload(&managers, &programs, version, context.cancel())?;
    open_ports(context, name)?;
    Ok(setup::wait_for_nodes(&managers, &record.settings, STEP_TIMEOUT, context.cancel())?)
}

/// Waits until Kubernetes has restarted with kv's restored data. Until then, the API servers serve the old data.
/// Failures are printed as warnings.
pub(crate) fn await_restored(context: &Context, name: &MachineName) {
    let wait = || {
        let Some(record) = installed(context, name)? else { return Ok(()) };
        let machines = control_plane(context, name)?;
        let nodes = machines.iter().filter(|machine| super::cluster_of(machine).is_some());
        let managers: Vec<Manager> = nodes.filter_map(|machine| manager(machine).ok()).collect();
        if managers.is_empty() {
            return Ok(());
        }
        setup::wait_for_nodes(&managers, &record.settings, STEP_TIMEOUT, context.cancel())?;
        let client = directory(context, name).client(forwarder::ensure(context, name)?)?;
        Ok(setup::wait_for_service_account(&client, STEP_TIMEOUT, context.cancel())?)
    };
    failure::warn(wait());
}

/// Makes the API servers of the control plane reachable. Each of its machines gets a marker file that opens Kubernetes'
/// ports in its firewall, and a local machine also gets a port forward.
fn open_ports(context: &Context, name: &MachineName) -> Result<(), Failure> {
    for machine in control_plane(context, name)? {
        machine_store::write_atomic(&machine.place.dir.join(files::KUBERNETES), b"", 0o600)?;
        crate::roster::request(context, &machine, crate::roster::Change::Entry)?;
        let lacks_forward = |machine: &Machine| {
            machine.kind.hypervisor().is_some()
                && machine.driver.forwards().iter().all(|it| it.guest_port != API_PORT)
        };
        if lacks_forward(&machine) {
            let (mut machine, _lock) = locked(context, &machine.record.name)?;
            let host_address = Ipv4Addr::LOCALHOST.into();
            let forward =
                Forward { protocol: Protocol::Tcp, host_address, host_port: 0, guest_port: API_PORT };
            machine.drive(context, &Silent, READY_LIMIT, |driver, session| {
                driver.add_forward(session, forward).map(drop)
            })?;
        }
        failure::warn(ports::call_companion(context, &machine, ports::Request::Look).map(drop));
    }
    firewall::update(context, name);
    Ok(())
}
