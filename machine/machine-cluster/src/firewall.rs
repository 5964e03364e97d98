//! Manages a routed cluster's firewalls, so that the ports between members stay closed to other hosts. This applies
//! only to machines whose driver manages a firewall.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use engine_node_api::encryption::is_public;
use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::joined::provider;
use machine_control::machine::{Machine, READY_LIMIT};
use machine_control::progress::Printer;
use machine_control::tasks::each;
use machine_core::cluster::Cluster;
use machine_core::driver::{DriverError, Event, Observer, Session};
use machine_core::ports::ENGINE_PORT;
use machine_store::Lock;
use machine_types::MachineName;

use crate::users::{self, admitted};
use crate::{cluster, moved};

/// How long to wait for the firewall's lock. It is long because the command that holds the lock may retry its requests
/// for minutes.
const LOCK_TIMEOUT: Duration = Duration::from_secs(600);

/// Opens the firewalls for a machine that was just added to the cluster's record. A failed update is an error only if
/// it concerns that machine's own firewall.
pub(crate) fn join(context: &Context, machine: &Machine, printer: &Printer) -> Result<(), Failure> {
    let Some(name) = &machine.record.host_options.cluster else { return Ok(()) };
    let record = cluster::load(context, name)?;
    if let Some(own) = record.members.get(&machine.record.name) {
        let all: Vec<_> = record.members.values().map(|member| member.address).collect();
        if let Some(warning) = overlay_warning(own.address, &all) {
            printer.notice(Event::Warning(warning.to_owned()));
        }
    }
    update_all(context, name, Some(&machine.record.name))
}

/// Returns a warning about overlay networks if a new member would make the cluster mix private and public addresses.
///
/// Overlay traffic may then be unencrypted or dropped. A swarm encrypts its overlays by default only if its first
/// member has a public address, and it filters unencrypted overlay traffic by source address.
fn overlay_warning(own: Ipv4Addr, members: &[Ipv4Addr]) -> Option<&'static str> {
    members.iter().any(|other| is_public((*other).into()) != is_public(own.into())).then_some(
        "the cluster mixes private and public addresses, so its overlay traffic may be unencrypted or dropped: see the warnings of `docker info` on each member",
    )
}

/// Closes the ports of a machine that was just removed from the cluster's record, and closes the other members' ports
/// to it. Failures are printed as warnings.
pub(crate) fn leave(context: &Context, machine: &Machine) {
    let Some(name) = &machine.record.host_options.cluster else { return };
    let close = |server: Machine| {
        if server.driver.manages_firewall() { set_peers(context, &server, &[]) } else { Ok(()) }
    };
    load(context, &machine.record.name)
        .and_then(close)
        .unwrap_or_else(|failure| warn(&machine.record.name, &failure));
    update(context, name);
}

/// Updates the firewalls of the machine's cluster, if it has one.
pub fn update_around(context: &Context, machine: &Machine) {
    machine.record.host_options.cluster.iter().for_each(|cluster| update(context, cluster));
}

/// Updates every member's firewall to match the cluster's record and this workstation's address. Failures are printed
/// as warnings.
pub fn update(context: &Context, cluster: &MachineName) {
    update_all(context, cluster, None).unwrap_or_else(|failure| warn(cluster, &failure));
}

fn update_all(context: &Context, name: &MachineName, required: Option<&MachineName>) -> Result<(), Failure> {
    let members = |record: &Cluster| -> Vec<Machine> {
        record.members.keys().filter_map(|member| load(context, member).ok()).collect()
    };
    if !cluster::find(context, name)?
        .is_some_and(|record| members(&record).iter().any(|it| it.driver.manages_firewall()))
    {
        return Ok(());
    }
    // The record is read again under the lock, so that the last of several commands writes the newest list.
    let _lock = lock(context, name)?;
    let Some(record) = cluster::find(context, name)? else { return Ok(()) };
    let machines = members(&record);
    let mut guarded: Vec<_> = machines.iter().filter(|it| it.driver.manages_firewall()).collect();
    guarded.retain(|machine| machine.driver.cluster_network().is_none());
    guarded.extend(by_shared_firewall(name, &machines).iter().map(|group| representative(group, required)));
    let plans: Vec<_> = guarded.iter().map(|it| (&it.record.name, sources(&record, it, &machines))).collect();
    let user = users::name(&context.store.cluster(name));
    // A provider that does not list its rules fails the update too, which reports that.
    let before = user.as_ref().and_then(|_| admitted::present_rules(context, name).ok());
    let updated = each(&plans, |(name, sources)| {
        match load(context, name).and_then(|machine| set_peers(context, &machine, sources)) {
            Err(failure) if required != Some(*name) => warn(name, &failure),
            result => result?,
        }
        Ok(())
    });
    if let Some((user, before)) = user.zip(before) {
        let noted = admitted::note_workstation(context, name, &user, &machines, &before);
        failure::warn(
            noted.map_err(|it| it.within("this workstation's firewall rules will outlast its user")),
        );
    }
    updated.map(drop)
}

/// Loads a machine with the driver that manages its firewall, whichever workstation created it.
pub(crate) fn load(context: &Context, name: &MachineName) -> Result<Machine, Failure> {
    provider::view(Machine::load(context, name)?)
}

pub(crate) fn lock(context: &Context, cluster: &MachineName) -> Result<Lock, Failure> {
    Ok(context.store.lock_firewalls(cluster, LOCK_TIMEOUT, &|| context.cancel().is_cancelled())?)
}

/// Groups the machines by the cluster firewall that protects them. A cluster has one firewall at each provider. No
/// group is empty.
pub(crate) fn by_shared_firewall<'a>(
    cluster: &MachineName,
    machines: &'a [Machine],
) -> Vec<Vec<&'a Machine>> {
    let mut groups: BTreeMap<&str, Vec<&Machine>> = BTreeMap::new();
    for machine in machines.iter().filter(|machine| machine.driver.cluster_network() == Some(cluster)) {
        groups.entry(&machine.record.driver_name).or_default().push(machine);
    }
    groups.into_values().collect()
}

/// Returns the machine through which a shared firewall is updated. A reachable machine is preferred, because the
/// workstation learns its own address from that machine.
fn representative<'a>(group: &[&'a Machine], joining: Option<&MachineName>) -> &'a Machine {
    let answers = |machine: &Machine| moved::connect(machine, ENGINE_PORT).is_ok();
    let joining = group.iter().find(|machine| Some(&machine.record.name) == joining);
    joining.or_else(|| group.iter().find(|machine| answers(machine))).unwrap_or(&group[0])
}

/// Returns the source addresses that `machine` sees on the members' packets. Behind NAT, a packet to a private address
/// comes from the sender's private address, and a packet to a public address comes from the sender's public address.
fn sources(cluster: &Cluster, machine: &Machine, members: &[Machine]) -> Vec<IpAddr> {
    let own = cluster.members.get(&machine.record.name).map(|member| member.address.to_string());
    let is_private = own == machine.driver.private_address();
    let neighbours = members.iter().filter(|it| it.record.driver_name == machine.record.driver_name);
    let seen = neighbours
        .filter_map(|it| if is_private { it.driver.private_address() } else { it.driver.address() });
    // A public address that a member has lost may be another customer's by now.
    let has_lost = |it: &Machine, address: String| {
        let known = [it.driver.address(), it.driver.private_address()];
        it.driver.manages_firewall() && known[0] != known[1] && !known.contains(&Some(address))
    };
    let current = cluster.members.iter().filter(|(name, member)| {
        !members.iter().any(|it| it.record.name == **name && has_lost(it, member.address.to_string()))
    });
    let listed = current.map(|(_, member)| IpAddr::from(member.address));
    let all: BTreeSet<IpAddr> = listed.chain(seen.filter_map(|address| address.parse().ok())).collect();
    all.into_iter().collect()
}

fn set_peers(context: &Context, machine: &Machine, peers: &[IpAddr]) -> Result<(), Failure> {
    in_session(context, machine, |session| machine.driver.set_cluster_peers(session, peers))
}

/// Provides a session for a driver call that changes nothing in the machine's record.
pub(crate) fn in_session<T>(
    context: &Context,
    machine: &Machine,
    call: impl FnOnce(&Session<'_>) -> Result<T, DriverError>,
) -> Result<T, Failure> {
    let observer = &Printer::new(&machine.record.name);
    Ok(call(&Session {
        place: &machine.place,
        observer,
        cancel: context.cancel(),
        ready_limit: READY_LIMIT,
    })?)
}

fn warn(name: &MachineName, failure: &Failure) {
    eprintln!("warning: the firewall of `{name}` is not updated: {}", failure.message);
    eprintln!("hint: `rmachine provision MEMBER` updates the firewalls of a member's cluster");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mixed_addresses_get_a_warning() {
        let private = Ipv4Addr::new(10, 0, 0, 2);
        let public = Ipv4Addr::new(192, 0, 2, 1);
        assert!(
            overlay_warning(private, &[private]).is_none() && overlay_warning(public, &[public]).is_none()
        );
        assert!(overlay_warning(private, &[public, private]).is_some());
        let on_vpn = Ipv4Addr::new(100, 64, 0, 1);
        assert!(overlay_warning(on_vpn, &[public]).is_some());
        assert!(overlay_warning(on_vpn, &[private]).is_none());
    }
}
