//! Finds out which machines are workers. The cluster's record is not reliable for this, because `docker node` changes
//! roles without updating the record.

use std::time::Duration;

use fleet_join::MemberRole;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_core::cluster::{Cluster, Member};
use machine_types::{MachineName, State};

use crate::connection::{self, Connection};
use crate::daemons::run_as_root;
use crate::kv::{Kv, KvMember};

/// The file in a machine's directory that records the machine's role when it last joined or left a cluster.
const LAST_ROLE: &str = "last-role";
const STATE_TIMEOUT: Duration = Duration::from_secs(3);
/// The command that tests whether a machine is a worker: it has no kv data, `kv.service` is disabled and
/// `fleet.service` is enabled. A manager that has only lost its data still has `kv.service` enabled, and a machine that
/// left has `fleet.service` disabled.
const IS_WORKER: &str =
    "test ! -e /var/lib/kv && ! systemctl is-enabled kv.service && systemctl is-enabled fleet.service";

/// Returns whether a machine is a manager, according to kv's member list. If no member responded, uses the cluster's
/// record instead. A listed member matches the machine by either name or peer URL, because the URL can be changed.
pub fn is_manager(name: &MachineName, member: &Member, listed: &[KvMember]) -> bool {
    let is_its = |it: &KvMember| it.name == name.as_str() || it.peer_urls.contains(&member.peer_url());
    !member.worker && (listed.is_empty() || listed.iter().any(is_its))
}

/// Returns whether a machine is a manager. Unlike [`is_manager`], this does not count a machine that has merely taken
/// over a manager's address.
pub fn is_manager_in(record: &Cluster, name: &MachineName, listed: &[KvMember]) -> bool {
    let Some(member) = record.members.get(name) else { return false };
    let is_anothers = |it: &KvMember| {
        let mut others = record.members.iter().filter(|(other, _)| *other != name);
        it.name != name.as_str()
            && others.any(|(other, entry)| {
                other.as_str() == it.name || !entry.worker && it.is_at(&entry.peer_url())
            })
    };
    let possible: Vec<KvMember> = listed.iter().filter(|it| !is_anothers(it)).cloned().collect();
    (listed.is_empty() || !possible.is_empty()) && is_manager(name, member, &possible)
}

/// Returns the managers that respond and appear in the store's own member list. Keys are exchanged only with these
/// machines, since a worker could lie about its role.
pub(crate) fn confirmed_managers(context: &Context, cluster: &MachineName) -> Result<Vec<Machine>, Failure> {
    let store = Connection::open(context, cluster, connection::TIMEOUT)?;
    let listed = store.call(async |client| swarm_node::cluster::Cluster(client.clone()).managers().await)?;
    let answering = Kv::of(context, cluster)?.statuses();
    let mut machines = crate::cluster::machines(context, cluster)?;
    machines.retain(|it| {
        listed.contains_key(&it.record.id.simple().to_string()) && answering.contains_key(&it.record.name)
    });
    Ok(machines)
}

/// Asks the machine itself whether it was demoted. Use this when kv cannot provide the machine's role. Returns false if
/// the machine does not answer.
pub fn reports_demotion(machine: &Machine) -> bool {
    machine.state(STATE_TIMEOUT).is_ok_and(|state| state == State::Running)
        && run_as_root(machine, IS_WORKER).is_ok()
}

/// Notes the role of a machine that is about to leave its cluster, for when it joins again.
pub(crate) fn remember(context: &Context, cluster: &MachineName, machine: &Machine) -> Result<(), Failure> {
    let name = &machine.record.name;
    let record = crate::cluster::load(context, cluster)?;
    if !record.members.contains_key(name) {
        return Ok(());
    }
    let listed = crate::quorum::observe(context, &record).map(|seen| seen.members).unwrap_or_default();
    if !is_manager_in(&record, name, &listed) || reports_demotion(machine) {
        save(machine, MemberRole::Worker)?;
    } else if !listed.is_empty() {
        save(machine, MemberRole::Manager)?;
    }
    Ok(())
}

pub(crate) fn save(machine: &Machine, role: MemberRole) -> Result<(), Failure> {
    Ok(machine_store::write_atomic(&machine.place.dir.join(LAST_ROLE), role.as_str().as_bytes(), 0o600)?)
}

/// Returns the role in which a machine last joined or left a cluster.
pub(crate) fn former(machine: &Machine) -> Option<MemberRole> {
    std::fs::read_to_string(machine.place.dir.join(LAST_ROLE)).ok()?.parse().ok()
}

/// Returns the record's managers that [report a demotion](reports_demotion).
pub(crate) fn demoted(context: &Context, record: &Cluster) -> Vec<MachineName> {
    let managers = record.members.iter().filter(|(_, member)| !member.worker).map(|(name, _)| name);
    managers
        .filter(|name| Machine::load(context, name).is_ok_and(|machine| reports_demotion(&machine)))
        .cloned()
        .collect()
}
