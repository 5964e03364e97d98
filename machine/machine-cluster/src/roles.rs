//! Finds the machines that `docker node demote` made workers. The cluster's record has the role that each was created in.

use std::time::Duration;

use machine_control::context::Context;
use machine_control::machine::Machine;
use machine_core::cluster::{Cluster, Member};
use machine_types::{MachineName, State};

use crate::daemons::run_as_root;
use crate::kv::KvMember;

const STATE_TIMEOUT: Duration = Duration::from_secs(3);
/// A manager that has only lost its data still has the service enabled. A machine that left has no fleet.
const IS_WORKER: &str =
    "test ! -e /var/lib/kv && ! systemctl is-enabled kv.service && systemctl is-enabled fleet.service";

/// By kv's list of members, or by the record if no member answered. A peer URL can be changed, so the name counts too.
pub fn is_manager(name: &MachineName, member: &Member, listed: &[KvMember]) -> bool {
    let is_its = |it: &KvMember| it.name == name.as_str() || it.peer_urls.contains(&member.peer_url());
    !member.worker && (listed.is_empty() || listed.iter().any(is_its))
}

/// Asks the machine itself, for when kv cannot tell. False for one that does not answer.
pub fn reports_demotion(machine: &Machine) -> bool {
    machine.state(STATE_TIMEOUT).is_ok_and(|state| state == State::Running)
        && run_as_root(machine, IS_WORKER).is_ok()
}

/// The record's managers that [report a demotion](reports_demotion).
pub(crate) fn demoted(context: &Context, record: &Cluster) -> Vec<MachineName> {
    let managers = record.members.iter().filter(|(_, member)| !member.worker).map(|(name, _)| name);
    managers
        .filter(|name| Machine::load(context, name).is_ok_and(|machine| reports_demotion(&machine)))
        .cloned()
        .collect()
}
