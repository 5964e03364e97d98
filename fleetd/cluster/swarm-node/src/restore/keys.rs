//! Declares the keys that a restore does not simply roll back. A feature that stores who may do what adds its key to
//! `TABLE`. Every other key gets the backup's value.

use crate::cluster::{MANAGERS, MEMBERS as CLAIMS, RECORD, REPORTS, ROLES, ROOTS};
use crate::rules::{CLOSED_PREFIXES, CONFINED_WORKERS, OPEN_PREFIXES};

/// The key of the store's [`Origin`](super::Origin).
pub const ORIGIN: &str = "/_rmachine/cluster/origin";
/// The prefix under which a workstation notes a command that it has begun and must finish itself. The prefix suits the
/// access rules of every release: readers can read it, and workers cannot write it.
pub const UNFINISHED: &str = "/_coreos.com/fleet/admin/unfinished/";
/// The key of the workstations' list of machines.
pub const MACHINE_LIST: &str = "/_coreos.com/fleet/admin/machines";
/// The prefix of the options with which each machine was created. Only administrators and managers can read it.
pub const MACHINE_OPTIONS: &str = "/_rmachine/cluster/options/";
/// The prefix of the rules that a cloud's firewall has for each user. A restore does not change the firewall.
pub const USERS_FIREWALL_RULES: &str = "/_rmachine/cluster/admitted/";
/// The prefix that maps each machine id to the account in which fleetd authorises the administrators' ssh keys.
pub const SSH_ACCOUNTS: &str = "/_rmachine/cluster/public/ssh-account/";
/// The `store_id` of a list of machines that a restore has carried over from the replaced store.
pub const CARRIED_OVER: u64 = 0;

/// The prefix of each machine's settings in the fleet, among them the [mark of its removal](removed_id).
pub(crate) const SETTINGS: &str = "/_coreos.com/fleet/setting/";
/// The key with which `fleet_lock` lets either of two managers restart.
pub(crate) const TWO_MANAGERS_UPDATE: &str = "/_coreos.com/fleet/update/two-managers";
pub(crate) const INVITATIONS: &str = "/_coreos.com/fleet/join/invitation/";
pub(super) const TOKENS: &str = "/_coreos.com/fleet/join/token/";
pub(super) const MEMBERS: &str = "/_coreos.com/fleet/join/member/";
pub(crate) const REVOKED: &str = "/_coreos.com/fleet/join/revoked/";
pub(crate) const APPLICATIONS: &str = "/_coreos.com/fleet/join/application/";
pub(super) const ONLY_WORKERS: &str = "/_coreos.com/fleet/join/only-worker/";
pub(super) const NODES: &str = "/_rmachine/swarm/state/node/";
pub(super) const HOMES: &str = "/_rmachine/swarm/state/home/";
pub(super) const VOLUMES: &str = "/_rmachine/swarm/state/mesh/volume/";
pub(super) const REPLICATED: &str = "/_rmachine/swarm/state/mesh/replicated/";
pub(super) const FORGOTTEN_VOLUMES: &str = "/_rmachine/swarm/state/forgotten/";
pub(super) const MACHINE_REPORTS: &str = "/_rmachine/swarm/state/machine/";
const REGISTRATIONS: &str = "/_coreos.com/fleet/machine/";
const UNIT_STATES: &str = "/_coreos.com/fleet/state/";

/// What a restore does with the keys below a prefix.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    /// The present keys stay, and the backup's keys are dropped.
    Present,
    /// The keys of both stay. The present value wins.
    Both,
    /// The backup's keys stay, except as [`corrections`](super::corrections) decides for each.
    Backup,
}

/// The prefixes that the corrections read and write. The first match counts.
pub(super) const TABLE: &[(&str, Rule)] = &[
    // Written by managers. A dropped token is created again when it is needed.
    (TOKENS, Rule::Present),
    (INVITATIONS, Rule::Present),
    // A machine may have been promoted since the backup.
    (ONLY_WORKERS, Rule::Present),
    // Members, applications and revoked certificates.
    ("/_coreos.com/fleet/join/", Rule::Both),
    ("/_rmachine/cluster/public/revoked/", Rule::Both),
    (access_core::audit::PREFIX, Rule::Both),
    (access_core::users::KEY, Rule::Backup),
    (RECORD, Rule::Backup),
    (crate::data_keys::LINKS, Rule::Both),
    (crate::exposed::PREFIX, Rule::Present),
    (ROOTS, Rule::Backup),
    (ROLES, Rule::Backup),
    (NODES, Rule::Backup),
    (HOMES, Rule::Backup),
    (VOLUMES, Rule::Backup),
    (FORGOTTEN_VOLUMES, Rule::Backup),
    // An older record could call a stale copy current.
    (REPLICATED, Rule::Both),
    (MACHINE_REPORTS, Rule::Backup),
    (SETTINGS, Rule::Backup),
    (backup_core::SETTINGS_KEY, Rule::Backup),
    (backup_core::UPLOADER_KEY, Rule::Backup),
    (backup_core::VOLUME_PASSWORDS, Rule::Both),
    // Written by each machine. A worker sends its report only once, and neither its role nor the CA can be changed
    // while that report is missing.
    (REPORTS, Rule::Both),
    (MANAGERS, Rule::Backup),
    (CLAIMS, Rule::Backup),
    (REGISTRATIONS, Rule::Backup),
    (UNIT_STATES, Rule::Backup),
    // Written by workstations.
    (CONFINED_WORKERS, Rule::Both),
    (CLOSED_PREFIXES, Rule::Both),
    (OPEN_PREFIXES, Rule::Both),
    (TWO_MANAGERS_UPDATE, Rule::Both),
    (crate::hosted::defaults::KEY, Rule::Both),
    (crate::hosted::updates::KEY, Rule::Both),
    (SSH_ACCOUNTS, Rule::Both),
    (MACHINE_LIST, Rule::Present),
    (MACHINE_OPTIONS, Rule::Present),
    (USERS_FIREWALL_RULES, Rule::Present),
    (UNFINISHED, Rule::Present),
    // An upgrade or a removal that ran during the backup must not begin again.
    ("/_coreos.com/fleet/update/upgrade", Rule::Present),
    ("/_coreos.com/fleet/update/removal", Rule::Present),
    (ORIGIN, Rule::Present),
];

pub(super) fn rule(key: &str) -> Rule {
    TABLE.iter().find(|(prefix, _)| key.starts_with(prefix)).map_or(Rule::Backup, |(_, rule)| *rule)
}

/// Returns the key that bars a removed machine from registering.
pub(super) fn removal_mark(id: &str) -> String {
    format!("{SETTINGS}{id}/removed")
}

/// Returns the machine that `key` marks as removed, if it is such a mark.
pub(crate) fn removed_id(key: &str) -> Option<&str> {
    key.strip_prefix(SETTINGS)?.strip_suffix("/removed").filter(|id| !id.contains('/'))
}

/// Returns whether `key` is deleted when the machine `id` is removed.
pub(super) fn belongs_to(key: &str, id: &str) -> bool {
    let single = [MEMBERS, ONLY_WORKERS, REGISTRATIONS, MANAGERS, CLAIMS, ROLES, REPORTS];
    let is_below = |prefix| {
        key.strip_prefix(prefix).and_then(|rest| rest.split_once('/')).is_some_and(|(owner, _)| owner == id)
    };
    single.iter().any(|prefix| key.strip_prefix(prefix) == Some(id))
        || [SETTINGS, UNIT_STATES].into_iter().any(is_below)
}
