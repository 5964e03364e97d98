//! Decides what becomes of each volume of a machine that leaves its cluster, and words the result. It does no I/O.

use swarm_api::Timestamp;
use swarm_api::volumes::{Condition, VolumeStatus};

use crate::volumes::select::is_named;
use crate::volumes::users;

/// How a machine leaves.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    /// Whether the machine's disk is deleted or erased.
    pub(crate) destroys_disk: bool,
    /// Whether the cluster keeps other machines.
    pub(crate) has_others: bool,
    /// Whether the command must not wait for any transfer, as with `rm -f`.
    pub(crate) is_forced: bool,
    /// Whether the command asks before it acts, so that it can offer a restore.
    pub(crate) may_restore: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// The data moves to another machine first.
    Move,
    /// The data cannot be reached, so the last backup takes its place.
    Restore,
    /// The data is gone afterwards. The record stays, so that the services wait for the user's decision.
    Destroy,
    /// The data stays on a disk outside the cluster. The record stays, so that the machine can return.
    Strand,
    /// The user has named the volume, so its record is removed and its services start empty.
    GiveUp,
}

/// Decides on one volume. `given_up` has the values of `--destroy-volume`.
pub(crate) fn decide(status: &VolumeStatus, terms: Terms, given_up: &[String]) -> Fate {
    let volume = &status.volume;
    let can_transfer =
        terms.has_others && !terms.is_forced && !volume.per_machine && volume.options.is_empty();
    if given_up.iter().any(|word| is_named(volume, word)) {
        Fate::GiveUp
    } else if can_transfer && status.condition == Condition::Available {
        Fate::Move
    } else if can_transfer && terms.may_restore && volume.last_backup.is_some() {
        Fate::Restore
    } else if terms.destroys_disk {
        Fate::Destroy
    } else {
        Fate::Strand
    }
}

/// Returns whether the command must not go ahead until the user has named the volume.
pub(crate) fn needs_name(status: &VolumeStatus, terms: Terms, fate: Fate) -> bool {
    fate == Fate::Destroy && !terms.is_forced && !status.volume.users.is_empty()
}

/// Returns the line of a plan about one volume.
pub(crate) fn describe(status: &VolumeStatus, terms: Terms, fate: Fate, now: Timestamp) -> String {
    let volume = &status.volume;
    let machine = &volume.hostname;
    let age = volume.last_backup.as_ref().map(|backup| volume_health::age(backup.time, now));
    let backup =
        age.as_ref().map_or("it has no backup".to_owned(), |age| format!("its last backup is {age} old"));
    let end = if terms.destroys_disk {
        format!("is destroyed with {machine}")
    } else {
        format!("stays on the disk of {machine}, outside the cluster")
    };
    let has_waiting_users = terms.has_others && !volume.per_machine && !volume.users.is_empty();
    let outcome = match fate {
        Fate::Move => {
            format!("moves from {machine} to another machine first; if none can take it, {machine} stays")
        }
        Fate::Restore => format!(
            "cannot be read on {machine}, so it is restored from its backup of {} ago; later changes are lost",
            age.unwrap_or_default()
        ),
        _ if has_waiting_users && volume.persistent_volume().is_some() => {
            format!("{end}, and its pods wait until you delete the claim; {backup}")
        }
        Fate::GiveUp if has_waiting_users => format!("{end}, and starts empty on another machine; {backup}"),
        _ if has_waiting_users => format!("{end}, and its services wait; {backup}"),
        _ => format!("{end}; {backup}"),
    };
    let users =
        if volume.users.is_empty() { "unused".to_owned() } else { format!("used by {}", users(volume)) };
    format!("{} ({users}) {outcome}", volume.title())
}

/// Returns the line of a plan about a machine's volumes that have no record, such as those of plain containers.
pub(crate) fn describe_others(machine: &str, mut names: Vec<String>, destroys_disk: bool) -> Option<String> {
    let count = names.len();
    names.retain(|name| !is_anonymous(name));
    names.sort();
    if names.len() < count {
        names.push(format!("{} without a name", count - names.len()));
    }
    let fate = if destroys_disk { "is destroyed" } else { "stays on its disk, outside the cluster" };
    (count > 0).then(|| format!("the data in these volumes of {machine} {fate}: {}", names.join(", ")))
}

pub(super) fn is_anonymous(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use swarm_api::volumes::Backup;

    use super::*;
    use crate::volumes::example;

    const RM: Terms = Terms { destroys_disk: true, has_others: true, is_forced: false, may_restore: true };

    fn lost(has_backup: bool) -> VolumeStatus {
        let mut status = example("data", "a");
        status.condition = Condition::Unreachable;
        status.volume.last_backup = has_backup.then(Backup::default);
        status
    }

    #[test]
    fn data_that_a_service_uses_is_never_destroyed_without_its_name_or_force() {
        let healthy = example("data", "a");
        let mut global = healthy.clone();
        global.volume.per_machine = true;
        let mut bound = healthy.clone();
        bound.volume.options.insert("device".into(), "/mnt".into());
        let mut unused = lost(false);
        unused.volume.users.clear();
        let leave = Terms { destroys_disk: false, may_restore: false, ..RM };
        for (status, terms, expected, is_refused) in [
            (&healthy, RM, Fate::Move, false),
            (&healthy, leave, Fate::Move, false),
            (&healthy, Terms { has_others: false, ..RM }, Fate::Destroy, true),
            (&healthy, Terms { is_forced: true, ..RM }, Fate::Destroy, false),
            (&global, RM, Fate::Destroy, true),
            (&global, leave, Fate::Strand, false),
            (&bound, RM, Fate::Destroy, true),
            (&lost(true), RM, Fate::Restore, false),
            (&lost(true), leave, Fate::Strand, false),
            (&lost(true), Terms { is_forced: true, ..RM }, Fate::Destroy, false),
            (&lost(false), RM, Fate::Destroy, true),
            (&lost(false), Terms { destroys_disk: false, ..RM }, Fate::Strand, false),
            (&unused, RM, Fate::Destroy, false),
        ] {
            let fate = decide(status, terms, &["other".into(), "data@b".into()]);
            assert_eq!(
                (fate, needs_name(status, terms, fate)),
                (expected, is_refused),
                "{status:?} {terms:?}"
            );
            assert_eq!(decide(status, terms, &["data".into()]), Fate::GiveUp);
        }
    }

    #[test]
    fn the_plan_says_how_old_a_backup_is() {
        assert_eq!(
            describe(&lost(true), RM, Fate::Restore, Timestamp(3_900_000_000_000)),
            "data (used by db) cannot be read on a, so it is restored from its backup of 1 h 5 min ago; later changes are lost"
        );
    }

    #[test]
    fn anonymous_volumes_are_only_counted() {
        let names = vec!["0".repeat(64), "rows".into(), "f".repeat(64)];
        let line = describe_others("w", names, true).unwrap();
        assert_eq!(line, "the data in these volumes of w is destroyed: rows, 2 without a name");
        assert_eq!(describe_others("w", Vec::new(), true), None);
    }
}
