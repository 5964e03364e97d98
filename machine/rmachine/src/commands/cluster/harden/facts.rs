//! Gathers a cluster's safety settings, for `status --cluster` and `cluster harden`. It judges nothing.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use http::Method;
use machine_cluster::kv::Kv;
use machine_cluster::routing::Network;
use machine_cluster::users::{self, Listed};
use machine_cluster::{cluster, hardening, keys};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::joined::provider;
use machine_control::machine::Machine;
use machine_types::MachineName;
use serde_json::Value;

use crate::manager::Manager;

const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings of a cluster that `cluster harden` may change.
#[derive(Default)]
pub(in crate::commands) struct Facts {
    pub(super) cluster: String,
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
    /// The swarm's objects, as the Docker API lists them. Each list is read only if a setting depends on it.
    pub(super) networks: Vec<Value>,
    pub(super) services: Vec<Value>,
    pub(super) nodes: Vec<Value>,
    /// The secrets and configs.
    pub(super) files: Vec<Value>,
    /// A manager's messages about the data of services and replicas, by name.
    pub(super) volume_notes: Value,
    /// Whether the cluster uploads its store to a bucket, but not its volumes.
    pub(super) omits_volumes: bool,
    /// Whether the cluster has exactly two managers, which refuse automatic updates.
    pub(super) has_stuck_managers: bool,
    pub(super) users: Vec<Listed>,
    /// Whether this workstation has the cluster's own keys instead of a user's login.
    pub(super) is_creator: bool,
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
    let is_local = Network::of(&record).assigns_addresses();
    let mut facts = hardening::in_store(context, name, async |store| {
        // The record does not know the machines' roles.
        let managers = store.client().members().await?.len();
        Ok(Facts {
            cluster: name.to_string(),
            has_stuck_managers: !is_local && managers == 2 && !store.do_two_managers_update().await?,
            is_creator: !keys::is_login(&context.store.cluster(name)),
            openings,
            older,
            has_workers: record.members.len() > managers,
            addresses: record.members.values().map(|member| member.address).collect(),
            has_machine_defaults: store.has_machine_defaults().await?,
            are_keys_closed: store.are_keys_closed().await?,
            open_prefixes: store.open_prefixes().await?,
            next_ingress: store.next_ingress().await?,
            ..Facts::default()
        })
    })?;
    let mut kv = Kv::of(context, name)?;
    kv.retain(|machine| machine == member);
    let volumes = kv.call_volumes(Method::GET, "/volumes", &Value::Null, READ_TIMEOUT)?.unwrap_or_default();
    facts.volume_notes = volumes["notes"].clone();
    facts.omits_volumes = volumes["uploads"]["state"] == "off";
    let has_notes = facts.volume_notes.as_object().is_some_and(|notes| !notes.is_empty());
    let has_volumes = has_notes || !volumes["volumes"][0].is_null();
    let connect = || Manager::at(Machine::load(context, member)?);
    if is_local {
        if has_volumes {
            facts.services = connect()?.list("/services")?;
        }
        return Ok(Some(facts));
    }
    // Managers up to 0.4.0 have no users, and fail this request.
    facts.users = users::list_through(&kv).unwrap_or_default();
    for machine in record.members.keys().filter_map(|name| Machine::load(context, name).ok()) {
        let is_own = !provider::is_shared(&machine);
        let lacking = provider::view(machine).ok().filter(|it| it.driver.can_add_cluster_firewall());
        facts.without_firewall.extend(lacking.map(|machine| (machine.record.name, is_own)));
    }
    let manager = connect()?;
    facts.networks = manager.list("/networks")?;
    if facts.networks.iter().any(|network| network["Ingress"] == true && super::plan::is_plain(network)) {
        facts.services = manager.list("/services")?;
        facts.nodes = manager.list("/nodes")?;
    } else if has_volumes {
        facts.services = manager.list("/services")?;
    }
    Ok(Some(facts))
}

impl Facts {
    /// Adds the objects that stacks may use.
    pub(super) fn add_stacks(&mut self, manager: &Manager) -> Result<(), Failure> {
        self.services = manager.list("/services")?;
        self.files = [manager.list("/secrets")?, manager.list("/configs")?].concat();
        Ok(())
    }
}
