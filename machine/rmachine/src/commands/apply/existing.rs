//! Looks for the file's cluster before `apply` creates it as a new one, since a storage path that does not know a cluster
//! is no proof that it does not exist. Providers are asked for their tags, and servers that would be erased for their
//! membership.
//!
//! The answers only ever stop `apply`, so they need not be authenticated.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::mpsc;
use std::time::Duration;

use apply_core::file::Group;
use apply_core::{Plan, Step};
use machine_cloud::ClusterNetwork;
use machine_cluster::cluster;
use machine_control::engine::socket_address;
use machine_control::failure::Failure;
use machine_control::{drivers, machine};
use machine_core::driver::{Cancel, ErrorKind, MachineDir};
use machine_core::files::LOGIN_KEY;
use machine_core::ports::{FLEET_PORT, SSH_PORT};
use machine_driver::{DriverKind, Resource, Scope};
use machine_provision::Shell;
use machine_types::MachineName;
use uuid::Uuid;

use super::{Run, steps};
use crate::commands::create::Create;
use crate::commands::gc;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(10);
const LOG_IN: &str = "to work on that cluster, run `rmachine cluster login` first";

/// Fails if the account in which `create` would make servers seems to have this cluster. With `--new`, it only warns.
pub(super) fn check_account(run: &Run<'_>, group: &Group, create: &Create) -> Result<(), Failure> {
    refuse(run, search_account(run, group, create, run.context.cancel())?)
}

/// Checks the accounts of a dry run's new cluster. A dry run needs neither credentials nor a network, so a search that
/// fails is only noted.
pub(super) fn check_in_dry_run(run: &Run<'_>, plan: &Plan) -> Result<(), Failure> {
    if cluster::find(run.context, run.cluster)?.is_some_and(|record| record.is_bootstrapped()) {
        return Ok(());
    }
    let mut searched = BTreeSet::new();
    for step in &plan.steps {
        let Step::Create { names, .. } = step else { continue };
        let group = steps::group(run, &names[0]);
        let is_cloud = built_in(group).is_some_and(|kind| {
            kind.info().scope == Scope::Machine && kind.hypervisor().is_none() && kind.bare_metal().is_none()
        });
        if !is_cloud || !searched.insert(&group.names) {
            continue;
        }
        let search = |cancel: &Cancel| {
            search_account(run, group, &Create::of_group(&run.input.file, group, names)?, cancel)
        };
        match within(DRY_RUN_TIMEOUT, search) {
            Ok(found) => refuse(run, found)?,
            Err(failure) => {
                eprintln!("note: {} was not searched for this cluster: {}", group.driver, failure.message);
                break;
            }
        }
    }
    Ok(())
}

/// Runs `work` with a flag that cancels it after `limit`.
fn within<T>(limit: Duration, work: impl FnOnce(&Cancel) -> T) -> T {
    let cancel = &Cancel::default();
    let (running, ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            // This returns early when the sender is dropped.
            let _ = ended.recv_timeout(limit);
            cancel.cancel();
        });
        let _running = running;
        work(cancel)
    })
}

fn built_in(group: &Group) -> Option<&'static dyn DriverKind> {
    drivers::BUILT_IN.iter().copied().find(|kind| kind.info().name == group.driver)
}

/// Returns a sentence about the resource that suggests that the account has this cluster.
fn search_account(
    run: &Run<'_>,
    group: &Group,
    create: &Create,
    cancel: &Cancel,
) -> Result<Option<String>, Failure> {
    let driver = &group.driver;
    let Some(kind) = built_in(group) else { return Ok(None) };
    let account = match kind.inventory(&create.driver_flags.matches) {
        Err(error) if error.kind == ErrorKind::Unsupported => return Ok(None),
        account => account?,
    };
    let Run { context, cluster, .. } = run;
    let mut resources = account.list(cancel)?;
    let mut members = account.servers_of_cluster(cancel, cluster.as_str())?;
    let mut known = gc::ids_in_use(context)?;
    known.extend(context.store.leftovers()?.iter().map(|(_, record)| record.id));
    resources.retain(|resource| !known.contains(&resource.machine));
    members.retain(|server| !known.contains(&server.machine));

    let proof = members.first().or_else(|| used_network(&resources, ClusterNetwork::id_of(driver, cluster)));
    if let Some(Resource { kind, name, .. }) = proof {
        return Ok(Some(format!("{driver} has a cluster `{cluster}` already, with the {kind} `{name}`")));
    }
    // Not every server is tagged with its cluster.
    let is_namesake =
        |it: &&Resource| it.is_server() && group.names.iter().any(|name| name.as_str() == it.name);
    Ok(resources.iter().find(is_namesake).map(|Resource { kind, name, id, .. }| {
        format!("another storage path has the {kind} `{name}` ({id}) at {driver}, which may be in cluster `{cluster}`")
    }))
}

fn refuse(run: &Run<'_>, found: Option<String>) -> Result<(), Failure> {
    let Some(found) = found else { return Ok(()) };
    if run.args.new {
        eprintln!("warning: {found}; `--new` creates a second cluster");
        return Ok(());
    }
    Err(Failure::new(found).hint(format!("{LOG_IN}; `--new` creates a second cluster")))
}

/// Returns one of a cluster's shared resources if the storage path that created it still has a server. Without a server,
/// the resource is only a remnant.
fn used_network(resources: &[Resource], network: Uuid) -> Option<&Resource> {
    let is_used = |shared: &Resource| resources.iter().any(|it| it.is_server() && it.store == shared.store);
    resources.iter().find(|resource| resource.machine == network && is_used(resource))
}

/// Fails if a server that `create` would erase or take over is running a cluster that may be the file's.
pub(super) fn check_servers(
    run: &Run<'_>,
    group: &Group,
    kind: &dyn DriverKind,
    create: &Create,
    names: &[MachineName],
) -> Result<(), Failure> {
    let running = if kind.bare_metal().is_some() {
        running_computer(group, names)
    } else if kind.takes_from_owner(&create.driver_flags.matches) {
        names.iter().find(|name| is_member_as(run, kind, create, name))
    } else {
        None
    };
    let Some(name) = running else { return Ok(()) };
    Err(Failure::new(format!(
        "the server for `{name}` is a running member of a cluster, so `--new` does not erase it"
    ))
    .hint(format!("{LOG_IN}; to give that cluster up, switch its servers off or use `rmachine create`")))
}

/// Returns whether an existing host is in a cluster under this machine's name, as an earlier run of the file would have
/// left it. A host that cannot be asked is left to `create`, which reports the reason.
fn is_member_as(run: &Run<'_>, kind: &dyn DriverKind, create: &Create, name: &MachineName) -> bool {
    let flags = &create.driver_flags.matches;
    let text = |id| flags.try_get_one::<String>(id).ok().flatten();
    let host_name = || {
        let port = flags.try_get_one::<u16>("generic_ssh_port").ok().flatten().map_or(SSH_PORT, |port| *port);
        let address = socket_address(text("generic_ip_address")?, port).ok()?;
        // The machine has no directory yet, and its host key must not be pinned by a check.
        let dir = tempfile::tempdir().ok()?;
        let place = MachineDir {
            dir: dir.path().into(),
            ..machine::directory(&run.context.store, name, Uuid::nil())
        };
        machine_store::write_unsynced(&place.dir.join(LOGIN_KEY), &kind.login_key(flags).ok()??, 0o600)
            .ok()?;
        let shell = Shell::connect(&place, address, text("generic_ssh_user")?).ok()?;
        shell.root("test -d /var/lib/fleet/tls && systemctl is-enabled fleet.service && cat /proc/sys/kernel/hostname").ok()
    };
    host_name().is_some_and(|output| output.lines().last() == Some(&name.host_name()))
}

/// Returns the first of these machines whose computer answers as a cluster's member. A computer is known by its address, or
/// by its MAC address among the members that answer a search.
fn running_computer<'a>(group: &Group, names: &'a [MachineName]) -> Option<&'a MachineName> {
    let value = |flag, name: &MachineName| {
        let mut values = group.setting(flag)?.values.iter().flat_map(|list| list.split(','));
        values.nth(group.names.iter().position(|other| other == name)?)
    };
    let cards = cards_of_members();
    names.iter().find(|name| {
        value("metal-mac", name).is_some_and(|mac| mac.parse().is_ok_and(|mac| cards.contains(&mac)))
            || value("metal-address", name).and_then(|address| address.parse().ok()).is_some_and(runs_fleetd)
    })
}

/// Returns the MAC addresses of the cluster members on this workstation's networks.
fn cards_of_members() -> BTreeSet<machine_pxe::Mac> {
    let hints = swarm_node::search::members(None).inspect_err(|error| tracing::debug!(%error, "no search"));
    let mut addresses: BTreeSet<Ipv4Addr> =
        hints.unwrap_or_default().iter().map(|hint| hint.address).collect();
    // The connection also makes the kernel learn the member's MAC address.
    addresses.retain(|address| runs_fleetd(*address));
    cards_in(&std::fs::read_to_string("/proc/net/arp").unwrap_or_default(), &addresses)
}

fn cards_in(arp_table: &str, addresses: &BTreeSet<Ipv4Addr>) -> BTreeSet<machine_pxe::Mac> {
    let card = |line: &str| {
        let mut columns = line.split_whitespace();
        let is_wanted = addresses.contains(&columns.next()?.parse().ok()?);
        if is_wanted { columns.nth(2)?.parse().ok() } else { None }
    };
    arp_table.lines().filter_map(card).collect()
}

fn runs_fleetd(address: Ipv4Addr) -> bool {
    TcpStream::connect_timeout(&SocketAddr::from((address, FLEET_PORT)), CONNECT_TIMEOUT).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_members_card_is_read_from_the_kernels_table() {
        let table = "IP address       HW type     Flags       HW address            Mask     Device
192.0.2.1        0x1         0x2         52:54:00:00:00:01     *        eth0
192.0.2.7        0x1         0x2         52:54:00:00:00:07     *        eth0";
        let cards = cards_in(table, &[Ipv4Addr::new(192, 0, 2, 7)].into());
        assert_eq!(cards, ["52:54:00:00:00:07".parse().unwrap()].into());
    }
}
