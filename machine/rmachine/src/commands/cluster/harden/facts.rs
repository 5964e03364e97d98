//! Gathers a cluster's safety settings, for `status --cluster` and `cluster harden`. It judges nothing.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use machine_cluster::routing::Network;
use machine_cluster::{cluster, hardening};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::joined::provider;
use machine_control::machine::Machine;
use machine_types::MachineName;
use serde_json::Value;

use crate::manager::Manager;

/// The settings of a cluster that `cluster harden` may change.
#[derive(Default)]
pub(in crate::commands) struct Facts {
    /// What workers can do in a cluster of 0.4.0 or earlier, each as the end of "workers can".
    pub(in crate::commands) openings: Vec<String>,
    pub(super) has_workers: bool,
    pub(super) has_machine_defaults: bool,
    pub(super) are_keys_closed: bool,
    pub(super) open_prefixes: BTreeSet<String>,
    /// The running machines whose release is 0.5.0 or older.
    pub(super) older: Vec<MachineName>,
    /// The addresses at which the members reach each other.
    pub(super) addresses: Vec<Ipv4Addr>,
    /// The servers that could have their cluster's firewall, but have none. The flag is true if this workstation
    /// created the server.
    pub(super) without_firewall: Vec<(MachineName, bool)>,
    /// The swarm's objects, as the Docker API lists them. They are empty if the machines are on this workstation.
    pub(super) networks: Vec<Value>,
    pub(super) services: Vec<Value>,
    pub(super) nodes: Vec<Value>,
    /// The request for an ingress network that an interrupted command may not have created.
    pub(super) next_ingress: Option<Value>,
}

/// Queries the cluster through `member`, whose store must serve. Returns `None` unless the caller is an administrator.
pub(in crate::commands) fn gather(
    context: &Context,
    name: &MachineName,
    member: &MachineName,
    older: Vec<MachineName>,
) -> Result<Option<Facts>, Failure> {
    let Some(openings) = hardening::openings(context, name, member)? else { return Ok(None) };
    let record = cluster::load(context, name)?;
    let mut facts = hardening::in_store(context, name, async |store| {
        Ok(Facts {
            openings,
            older,
            has_workers: record.members.values().any(|member| member.worker),
            addresses: record.members.values().map(|member| member.address).collect(),
            has_machine_defaults: store.has_machine_defaults().await?,
            are_keys_closed: store.are_keys_closed().await?,
            open_prefixes: store.open_prefixes().await?,
            next_ingress: store.next_ingress().await?,
            ..Facts::default()
        })
    })?;
    if Network::of(&record).assigns_addresses() {
        return Ok(Some(facts));
    }
    for machine in record.members.keys().filter_map(|name| Machine::load(context, name).ok()) {
        let is_own = !provider::is_shared(&machine);
        let lacking = provider::view(machine).ok().filter(|it| it.driver.can_add_cluster_firewall());
        facts.without_firewall.extend(lacking.map(|machine| (machine.record.name, is_own)));
    }
    let manager = Manager::at(Machine::load(context, member)?)?;
    facts.networks = manager.list("/networks")?;
    if facts.networks.iter().any(|network| network["Ingress"] == true && super::plan::is_plain(network)) {
        facts.services = manager.list("/services")?;
        facts.nodes = manager.list("/nodes")?;
    }
    Ok(Some(facts))
}
