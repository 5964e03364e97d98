//! Handles machines that have moved and cannot be found automatically. The user supplies their new addresses, and this
//! module passes the addresses to all members over ssh.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use machine_control::context::Context;
use machine_control::failure::{self, Failure};
use machine_control::machine::{Machine, locked, refuse_unfinished};
use machine_control::progress::Printer;
use machine_control::tasks::try_each;
use machine_control::{address, ssh};
use machine_core::cluster::Cluster;
use machine_types::MachineName;

use super::find::{change_member, store_address};
use super::{STATE_TIMEOUT, follow, identity};
use crate::kv::{Kv, eventually};
use crate::routing::Network;
use crate::{cluster, firewall, quorum};

const RETURN_TIMEOUT: Duration = Duration::from_secs(180);

/// Records the machines' new addresses. Changes nothing unless every machine is confirmed at its address. It needs no
/// quorum, and can be repeated.
pub fn relocate(context: &Context, moves: &BTreeMap<MachineName, Ipv4Addr>) -> Result<(), Failure> {
    let names = Vec::from_iter(moves.keys().cloned());
    try_each(&names, |name| confirm(context, name, moves[name]))?;
    let mut clusters = BTreeSet::new();
    for (name, new) in moves {
        let (machine, _lock) = locked(context, name)?;
        if address::stored(&machine).is_some() {
            store_address(context, name, *new)?;
        } else {
            change_member(context, &machine, |_| *new)?;
        }
        clusters.extend(machine.record.host_options.cluster);
    }
    try_each(&names, |name| follow(context, &Machine::load(context, name)?))?;
    clusters.iter().try_for_each(|cluster| reunite(context, cluster, &names))
}

fn confirm(context: &Context, name: &MachineName, new: Ipv4Addr) -> Result<(), Failure> {
    let machine = Machine::load(context, name)?;
    refuse_unfinished(&machine)?;
    if address::stored(&machine).is_none() {
        let record = machine.record.host_options.cluster.as_ref().map(|name| cluster::load(context, name));
        if record.transpose()?.is_none_or(|record| Network::of(&record).assigns_addresses()) {
            return Err(Failure::new(format!(
                "the address of `{name}` cannot be set: its driver provides it"
            ))
            .hint(format!("see it with `rmachine ip {name}`")));
        }
        // Querying the state fetches the addresses from the provider. The workstation may be unable to reach a private
        // address to verify it directly.
        machine.state(STATE_TIMEOUT)?;
        if [machine.driver.address(), machine.driver.private_address()].contains(&Some(new.to_string())) {
            return Ok(());
        }
    }
    if identity::is_at(context, &machine, new) {
        return Ok(());
    }
    Err(Failure::new(format!("no host at {new} has the certificate or the ssh host key of `{name}`"))
        .hint("the machine must run; its screen and the router's list of leases show its address"))
}

fn reunite(context: &Context, name: &MachineName, moved: &[MachineName]) -> Result<(), Failure> {
    let mut others = Vec::from_iter(cluster::load(context, name)?.members.into_keys());
    others.retain(|member| !moved.contains(member));
    super::find(context, &others);
    firewall::update(context, name);
    let record = &cluster::load(context, name)?;
    let printer = Printer::new(name);
    printer.step("passing the addresses to its machines");
    try_each(&Vec::from_iter(record.members.keys()), |member| {
        let outcome = notify(context, record, member);
        let outcome =
            outcome.map_err(|failure| failure.within(&format!("`{member}` did not get the addresses")));
        if moved.contains(member) {
            return outcome;
        }
        failure::warn(outcome);
        Ok(())
    })?;
    printer.step("waiting for its kv");
    eventually(context, RETURN_TIMEOUT, || check_return(context, record, moved)).map_err(|failure| {
        failure.hint(format!("name every machine that has moved; see `rmachine status --cluster {name}`"))
    })
}

fn notify(context: &Context, record: &Cluster, name: &MachineName) -> Result<(), Failure> {
    let own = record.members[name].address;
    let managers = record.members.values().filter(|member| !member.worker && member.address != own);
    let others: String = managers.map(|member| format!(",{}", member.address)).collect();
    let shell = ssh::shell(&Machine::load(context, name)?)?;
    shell.root(&format!("PATH=/opt/rmachine/bin:$PATH fleetd --relocate {own}{others}")).map(drop).map_err(
        |error| Failure::from(error).hint(format!("if it runs 0.4.0 or older: `rmachine upgrade -f {name}`")),
    )
}

fn check_return(context: &Context, record: &Cluster, moved: &[MachineName]) -> Result<(), Failure> {
    let seen = quorum::require_majority(context, record)?;
    let fleet = Kv::of(context, &record.name)?.fleet("/machines")?;
    for (name, member) in record.members.iter().filter(|(name, _)| moved.contains(name)) {
        let id = crate::joined::fleet_id(context, name, member).unwrap_or_default();
        let registered = fleet["machines"].as_array().into_iter().flatten().find(|it| it["id"] == *id);
        let vote = seen.statuses.get(name).and_then(|own| seen.members.iter().find(|it| it.id == own.id));
        if registered.is_none_or(|it| it["primaryIP"] != member.address.to_string())
            || vote.is_some_and(|it| !it.is_at(&member.peer_url()))
        {
            return Err(Failure::new(format!("the cluster does not list `{name}` at {}", member.address)));
        }
    }
    Ok(())
}
