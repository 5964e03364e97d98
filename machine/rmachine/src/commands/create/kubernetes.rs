//! Handles Kubernetes for `create --kubernetes`, and for new machines of a cluster that has Kubernetes. It covers the
//! machines' size, the checks before anything is created, and the installation once the cluster is up.

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::parser::ValueSource;
use hostos_api::Arch;
use machine_cluster::cluster;
use machine_cluster::kubernetes::{Request, capacity, installed, setup};
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::locked;
use machine_core::resources::Change;
use machine_driver::{DriverKind, Scope, Sizing};
use machine_kubernetes::ranges::check_room;
use machine_kubernetes::setup::DEFAULT_MEMORY;
use machine_types::MachineName;
use machine_workstation::socket;

use super::Create;
use super::prepare::Prepared;
use crate::commands::use_machine;

/// Builds the request to set up Kubernetes from the flags of `create`. Returns `None` if the flags do not ask for
/// Kubernetes.
pub(super) fn request(
    context: &Context,
    kind: &dyn DriverKind,
    args: &Create,
    names: &[MachineName],
) -> Result<Option<Request>, Failure> {
    let name = if args.kubernetes { args.cluster_name() } else { None };
    let Some(name) = name else {
        if args.kubernetes_flags.is_empty() {
            return Ok(None);
        }
        return Err(Failure::new(
            "`--kubernetes-…`, `--pod-range` and `--service-range` have no effect without `--kubernetes`",
        )
        .code(Failure::MISUSED));
    };
    if kind.info().scope == Scope::Record {
        let driver = &args.driver;
        return Err(Failure::new(format!(
            "the driver `{driver}` only records an engine, and cannot run Kubernetes"
        ))
        .code(Failure::CHECK_FAILED));
    }
    let members = cluster::find(context, &name)?.map(|stored| stored.members).unwrap_or_default();
    if args.cluster.is_none() && members.keys().any(|member| !names.contains(member)) {
        return Err(Failure::new(format!(
            "the cluster would be named `{name}`, and one of that name exists"
        ))
        .hint("name the cluster to create or to join with `--cluster`")
        .code(Failure::CHECK_FAILED));
    }
    args.kubernetes_flags.request().map(Some)
}

/// Returns whether all `names` are finished machines of the cluster, so that only Kubernetes is left to add.
pub(super) fn are_members(context: &Context, args: &Create, names: &[MachineName]) -> Result<bool, Failure> {
    let Some(name) = args.cluster_name() else { return Ok(false) };
    let machines = cluster::machines(context, &name)?;
    Ok(names.iter().all(|name| machines.iter().any(|it| it.record.name == *name && it.record.is_complete())))
}

pub(super) fn is_wanted(context: &Context, args: &Create) -> Result<bool, Failure> {
    let Some(name) = args.cluster_name() else { return Ok(false) };
    Ok(args.adds_kubernetes() || installed(context, &name)?.is_some())
}

/// Returns a new machine's size. If the machine will run Kubernetes, the memory and CPUs that the user left unset get
/// defaults that suit Kubernetes.
pub(super) fn size(
    context: &Context,
    kind: &dyn DriverKind,
    args: &Create,
    name: &MachineName,
) -> Result<Change, Failure> {
    let mut size = args.resources.size();
    if kind.info().sizing != Sizing::CommonFlags || !is_wanted(context, args)? {
        return Ok(size);
    }
    let flags = &args.driver_flags.matches;
    let is_given =
        |id: &str| flags.value_source(id).is_some_and(|source| source != ValueSource::DefaultValue);
    // Drivers have their own flags for the same settings, such as `--qemu-memory`.
    let is_open = |word: &str| !flags.ids().any(|id| id.as_str().contains(word) && is_given(id.as_str()));
    size.memory = size.memory.or(is_open("memory").then_some(DEFAULT_MEMORY));
    let is_manager = args.names.iter().take(args.manager_count()).any(|it| it == name.as_str());
    let competing = if is_manager { args.manager_count() } else { args.names.len() };
    // A second virtual CPU slows the machine down if it has to wait for a physical CPU.
    let has_spare = std::thread::available_parallelism().is_ok_and(|cpus| cpus.get() >= 2 * competing);
    size.cpus = size.cpus.or((has_spare && is_open("cpu")).then_some(2));
    Ok(size)
}

/// Checks that the new machines can become Kubernetes nodes, and then fetches the Kubernetes programs.
pub(super) fn check(
    context: &Context,
    args: &Create,
    request: Option<&Request>,
    prepared: &[Prepared],
) -> Result<(), Failure> {
    let Some(name) = args.cluster_name() else { return Ok(()) };
    if !is_wanted(context, args)? {
        return Ok(());
    }
    let hint = "leave out `--memory` and `--disk`, or give more";
    prepared.iter().try_for_each(|it| setup::check_machine(context, &it.machine, hint))?;
    if prepared.iter().any(|it| it.machine.kind.hypervisor().is_some()) {
        capacity::check_cpus(
            args.manager_count(),
            "`--managers 1` runs one control plane, and makes the other machines workers",
        );
        let sizes = prepared.iter().filter_map(|it| it.machine.driver.resources().ok());
        capacity::check_memory(sizes.map(|(_, next)| u64::from(next.memory)).sum());
    }
    // The architecture of an existing host is known only after logging in to it.
    let known = prepared.iter().filter(|it| it.machine.kind.info().scope == Scope::Machine);
    let mut arches: BTreeSet<Arch> = known.map(|it| it.machine.driver.arch()).collect();
    let members = cluster::find(context, &name)?.map(|stored| stored.members).unwrap_or_default();
    let nodes =
        members.len() + prepared.iter().filter(|it| !members.contains_key(&it.machine.record.name)).count();
    let Some(request) = request else {
        let Some(record) = installed(context, &name)? else { return Ok(()) };
        check_room(record.settings.pod_range, nodes)?;
        let arches = setup::new_architectures(context, &name, &[], arches)?;
        return setup::fetch(context, &Request::default(), record.settings.version, arches)
            .map(drop)
            .map_err(|failure| failure.hint("without internet, add `--kubernetes --kubernetes-dir DIR`"));
    };
    let plan = setup::plan(context, &name, request)?;
    if installed(context, &name)?.is_some_and(|record| record.settings != plan.settings) {
        return Err(Failure::new(format!(
            "cluster `{name}` has Kubernetes already, in another version or with other flags"
        ))
        .hint(format!(
            "leave out `--kubernetes` to add nodes; `rmachine cluster kubernetes --cluster {name}` changes it"
        ))
        .code(Failure::CHECK_FAILED));
    }
    check_room(plan.settings.pod_range, nodes)?;
    arches.extend(&plan.survey.lacking);
    if arches.is_empty() && !plan.survey.is_installed {
        request.software.programs(plan.settings.version, None, &context.store, context.cancel())?;
    }
    setup::fetch(context, request, plan.settings.version, arches).map(drop)
}

/// Sets up Kubernetes once the new machines are in the cluster's fleet.
pub(super) fn finish(
    context: &Context,
    args: &Create,
    request: Option<&Request>,
    names: &[MachineName],
) -> Result<ExitCode, Failure> {
    let Some(name) = args.cluster_name() else { return Ok(ExitCode::SUCCESS) };
    let Some(request) = request else {
        return setup::add_nodes(context, &name, names).map(|()| ExitCode::SUCCESS);
    };
    setup::install(context, &name, request, args.ready_limit().max(setup::STEP_TIMEOUT))?;
    // Pods can run an image from `docker build` only if the docker client uses one of the cluster's machines.
    let first = &names[0];
    match locked(context, first).and_then(|(machine, _lock)| socket::select(context, &machine)) {
        Ok(()) => {
            use_machine::report(&socket::context_name(first));
            eprintln!(
                "hint: `rmachine use --unset` points docker and kubectl back; `rmachine use {first}` here again"
            );
        }
        Err(failure) => {
            failure::warn(Err(failure));
            eprintln!("hint: to build images for its pods, run `eval $(rmachine env {first})`");
        }
    }
    Ok(ExitCode::SUCCESS)
}
