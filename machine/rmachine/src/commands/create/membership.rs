//! Decides from the flags of `create` whether and when a machine can join a cluster.

use machine_cluster::plan::{Plan, decide_with_workers, majority};
use machine_cluster::routing::Network;
use machine_cluster::{cluster, discovery, routing};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_types::MachineName;

use super::flags::Create;

/// Fails if the cluster cannot accept machines now. The check is quick, and runs before the search for an image.
pub(super) fn check(context: &Context, args: &Create, names: &[MachineName]) -> Result<(), Failure> {
    if let Some(name) = args.cluster_name() {
        // These machines must not bootstrap a second cluster beside the one that a shared config forms.
        discovery::adopt(context, &name, &[], None)?;
    }
    let known = args.cluster_name().map(|name| cluster::find(context, &name)).transpose()?.flatten();
    match known {
        Some(cluster) => majority(context, &cluster, names).map(drop),
        None => Ok(()),
    }
}

/// Returns whether the cluster is new, meaning that its store has never served.
pub(super) fn is_new(context: &Context, args: &Create) -> Result<bool, Failure> {
    let known = args.cluster_name().map(|name| cluster::find(context, &name)).transpose()?.flatten();
    Ok(known.is_none_or(|cluster| !cluster.is_bootstrapped()))
}

/// Returns the machine's cluster if the machine has to join it after booting. That applies to a machine that is not on
/// a switch, because its address is not known earlier.
pub(super) fn to_join_after_boot(args: &Create, machine: &Machine) -> Option<MachineName> {
    if Network::of_machine(machine).assigns_addresses() { None } else { to_join(args, machine) }
}

/// Returns the address with which a machine joins its cluster after booting. Fails if the token or address list in
/// `--discovery` does not admit the machine.
pub(super) fn address(
    context: &Context,
    args: &Create,
    cluster: &MachineName,
    machine: &Machine,
) -> Result<Option<routing::PeerAddress>, Failure> {
    match args.discovery() {
        Some(url) => discovery::routed::admit(context, cluster, url, machine, args.cluster_address),
        None => Ok(args.cluster_address),
    }
}

/// Registers the members at the `--discovery` URL. The cluster works without that, so a failure is only a warning.
pub(super) fn announce(context: &Context, args: &Create, cluster: &MachineName) {
    if let Some(url) = args.discovery()
        && let Err(failure) = discovery::routed::announce(context, cluster, url)
    {
        eprintln!("warning: the members of cluster `{cluster}` are not listed at {url}: {}", failure.message);
    }
}

/// Returns the cluster that a machine is to join. If the machine does not run our engine, docker-machine's swarm flags
/// are only recorded, and do not make it join a cluster.
fn to_join(args: &Create, machine: &Machine) -> Option<MachineName> {
    let name = args.cluster_name()?;
    if args.cluster.is_none() && machine.driver.has_own_engine() {
        return None;
    }
    Some(name)
}

/// Rejects a machine that the other members of its cluster could not reach.
pub(super) fn check_network(context: &Context, args: &Create, machine: &Machine) -> Result<(), Failure> {
    let Some(name) = &to_join(args, machine) else { return Ok(()) };
    if let Some(url) = args.swarm_discovery().filter(|url| discovery::is_served(context, url)) {
        discovery::check(context, url)?;
    }
    let network = Network::of_machine(machine);
    if !network.assigns_addresses()
        && let Some(url) = args.discovery()
    {
        discovery::routed::check(context, name, url)?;
    }
    let cluster = cluster::find(context, name)?.unwrap_or_else(|| cluster::new(name));
    routing::check_on(&cluster, machine, network)
        .and_then(|()| routing::address_in(context, &cluster, machine, args.cluster_address).map(drop))
        .map_err(|failure| failure.code(Failure::CHECK_FAILED))
}

/// Plans the membership for machines on a cluster's switch, which are members from their first boot.
pub(super) fn plan(context: &Context, args: &Create, names: &[MachineName]) -> Result<Option<Plan>, Failure> {
    let Some(name) = args.cluster_name() else { return Ok(None) };
    let control_planes = if args.adds_kubernetes() { args.manager_count() } else { 0 };
    let (managers, workers): (Vec<_>, Vec<_>) = names
        .iter()
        .cloned()
        .partition(|name| super::workers::role(args, name) == fleet_join::MemberRole::Manager);
    decide_with_workers(context, name, &managers, &workers, args.discovery(), control_planes).map(Some)
}
