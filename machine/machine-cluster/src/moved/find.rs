//! Finds the members of a routed cluster at new addresses, and corrects their records. It changes nothing on a machine.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::OnceLock;
use std::time::Duration;

use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::Machine;
use machine_control::tasks::each;
use machine_control::{address, engine};
use machine_core::ports::FLEET_PORT;
use machine_types::MachineName;
use swarm_node::search::{self, Hint};

use super::identity::{self, Holder, id_of};
use crate::cluster;
use crate::roster::{self, Change};
use crate::routing::Network;

/// The maximum number of hosts that are checked when several claim to be the same machine.
const MAX_CANDIDATES: usize = 8;
/// How long to wait for a machine's lock. A busy machine is left to the next command.
const LOCK_TIMEOUT: Duration = Duration::from_millis(500);

/// Searches for these machines, and returns the ones whose recorded address or state was corrected. Failures are
/// printed as warnings.
pub fn find(context: &Context, names: &[MachineName]) -> Vec<MachineName> {
    let place = |name| {
        let machine = Machine::load(context, name).ok()?;
        Some((machine.driver.address(), address::is_displaced(&machine)))
    };
    let members = names.iter().filter(|name| is_followed(context, name));
    let before: Vec<_> = members.map(|name| (name, place(name))).collect();
    let hints = OnceLock::new();
    failure::warn(each(&before, |(name, _)| find_one(context, name, &hints)).map(drop));
    before.into_iter().filter(|(name, old)| place(name) != *old).map(|(name, _)| name.clone()).collect()
}

/// Looks for all members of a cluster at new addresses.
pub fn find_members(context: &Context, name: &MachineName) {
    if let Ok(Some(record)) = cluster::find(context, name) {
        find(context, &Vec::from_iter(record.members.into_keys()));
    }
}

/// Returns whether rmachine must track a machine's address itself. That is not needed for a machine whose provider
/// reports its address, or for a machine on a switch, whose address never changes.
fn is_followed(context: &Context, name: &MachineName) -> bool {
    let has_own_address = |name| matches!(cluster::find(context, &name), Ok(Some(record)) if !Network::of(&record).assigns_addresses());
    let Ok(record) = context.store.load(name) else { return false };
    if !record.is_complete() || !record.host_options.cluster.clone().is_some_and(has_own_address) {
        return false;
    }
    Machine::of(context, record).is_ok_and(|machine| {
        let has_provider = address::can_move(&machine) && address::stored(&machine).is_none();
        !has_provider && !swarm_node::is_standalone(&id_of(&machine))
    })
}

fn find_one(context: &Context, name: &MachineName, hints: &OnceLock<BTreeSet<Hint>>) -> Result<(), Failure> {
    let machine = &Machine::load(context, name)?;
    let id = id_of(machine);
    let holder = present_holder(context, machine);
    if let Some(own) = holder.as_ref().filter(|holder| holder.id == id) {
        address::set_displaced(machine, false)?;
        return follow_certificate(context, machine, own);
    }
    let Some(old) = address::stored(machine) else { return Ok(()) };
    let hints = hints.get_or_init(|| {
        search::members(None).inspect_err(|error| tracing::debug!(%error, "no search")).unwrap_or_default()
    });
    let mut candidates: Vec<_> =
        hints.iter().filter(|hint| hint.machine == id).map(|hint| hint.address).collect();
    // Try the old address first, so that a machine on several networks keeps it.
    candidates.sort_by_key(|address| *address != old);
    match candidates
        .into_iter()
        .take(MAX_CANDIDATES)
        .find(|address| identity::is_at(context, machine, *address))
    {
        Some(new) if new != old => {
            let _lock = context.store.lock_machine(name, LOCK_TIMEOUT, &|| false)?;
            store_address(context, name, new)
        }
        Some(_) => address::set_displaced(machine, false),
        None if holder.is_some() || is_another_at(context, machine, old, hints) => {
            address::set_displaced(machine, true)
        }
        // The machine may be back at its old address with its fleetd down. Verify its identity, because silence alone
        // does not show that the member that displaced it has left.
        None if address::is_displaced(machine) && identity::is_at(context, machine, old) => {
            address::set_displaced(machine, false)
        }
        None => Ok(()),
    }
}

/// Returns whether another member of the cluster is confirmed to be at an address. This works even if that member's
/// fleetd port is closed, as it may be while the member is moving or locked.
fn is_another_at(context: &Context, machine: &Machine, address: Ipv4Addr, hints: &BTreeSet<Hint>) -> bool {
    let Some(name) = &machine.record.host_options.cluster else { return false };
    let mut others = cluster::all_machines(context, name).unwrap_or_default();
    others.retain(|other| other.record.id != machine.record.id);
    others.retain(|other| hints.iter().any(|hint| hint.address == address && hint.machine == id_of(other)));
    others.iter().any(|other| identity::is_at(context, other, address))
}

fn present_holder(context: &Context, machine: &Machine) -> Option<Holder> {
    let endpoint = cluster::endpoint(machine, FLEET_PORT)?;
    let (host, port) = engine::host_and_port(&endpoint)?;
    identity::holder(context, machine, engine::socket_address(host, port).ok()?)
}

/// Records a machine's confirmed address. If the machine's old address was also its cluster address, the cluster
/// address changes too. The caller holds the machine's lock.
pub(super) fn store_address(context: &Context, name: &MachineName, new: Ipv4Addr) -> Result<(), Failure> {
    let machine = Machine::load(context, name)?;
    let old = address::stored(&machine);
    // Update the cluster's record first. Once the machine's own record has the new address, an interrupted update is
    // not repeated.
    change_member(context, &machine, |recorded| if Some(recorded) == old { new } else { recorded })?;
    address::store(context, &machine, new)?;
    roster::request(context, &machine, Change::Entry)?;
    if old != Some(new) {
        eprintln!("note: `{name}` has moved to {new}");
    }
    Ok(())
}

/// Updates a machine's cluster address from its certificate. If the members and the workstation reach a machine at
/// different addresses, only the certificate shows that the cluster address has changed.
fn follow_certificate(context: &Context, machine: &Machine, own: &Holder) -> Result<(), Failure> {
    let mut unrelated = machine.record.host_options.auth_options.server_cert_sans.clone();
    unrelated.extend(machine.driver.address());
    change_member(context, machine, |recorded| certified_address(recorded, &own.names, &unrelated))
}

fn certified_address(recorded: Ipv4Addr, certified: &[String], unrelated: &[String]) -> Ipv4Addr {
    if certified.iter().chain(unrelated).any(|name| name.parse() == Ok(recorded)) {
        return recorded;
    }
    let addresses = certified.iter().filter_map(|name| name.parse::<Ipv4Addr>().ok());
    let mut addresses: Vec<_> = addresses.filter(|address| !address.is_loopback()).collect();
    if addresses.len() > 1 {
        addresses.retain(|address| !unrelated.contains(&address.to_string()));
    }
    match addresses[..] {
        [only] => only,
        _ => recorded,
    }
}

/// Changes a machine's address in its cluster's record. Takes the cluster's lock only if the address actually changes.
pub(super) fn change_member(
    context: &Context,
    machine: &Machine,
    change: impl Fn(Ipv4Addr) -> Ipv4Addr,
) -> Result<(), Failure> {
    let Some(name) = &machine.record.host_options.cluster else { return Ok(()) };
    let changed = || {
        let before = cluster::load(context, name)?;
        let mut record = before.clone();
        if let Some(member) = record.members.get_mut(&machine.record.name) {
            member.address = change(member.address);
        }
        Ok::<_, Failure>((record != before).then_some(record))
    };
    if changed()?.is_none() {
        return Ok(());
    }
    let _lock = cluster::lock(context, name)?;
    Change::Entry.request(context, name, machine.record.id)?;
    changed()?.map_or(Ok(()), |record| cluster::save(context, &record))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_address_follows_the_certificate() {
        let follow = |recorded: &str, certified: &str| {
            let certified: Vec<String> = certified.split(' ').map(String::from).collect();
            certified_address(recorded.parse().unwrap(), &certified, &["192.0.2.1".into()]).to_string()
        };
        assert_eq!(follow("10.0.0.1", "a 127.0.0.1 192.0.2.1 10.0.0.2"), "10.0.0.2");
        assert_eq!(follow("10.0.0.1", "10.0.0.2 10.0.0.1"), "10.0.0.1");
        assert_eq!(follow("10.0.0.1", "10.0.0.2 10.0.0.3"), "10.0.0.1");
        assert_eq!(follow("10.0.0.1", "127.0.0.1 192.0.2.1"), "192.0.2.1");
        // A worker that was found at a new address, and has no certificate for it yet.
        assert_eq!(follow("192.0.2.1", "a 192.0.2.9"), "192.0.2.1");
    }
}
