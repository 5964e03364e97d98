//! Decides what a restore does with the prefixes of applications.
//!
//! An application that has a key with a lease coordinates its running instances through the store. If the store goes
//! back in time and the instances do not, a database can promote a primary that lacks rows.

use std::io;

use kv_api::mvccpb::KeyValue;
use kv_snapshot::Snapshot;
use machine_control::failure::Failure;
use swarm_node::restore::corrections::Admissions;

/// What happens to the keys below the prefixes of `cluster cert issue`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ApplicationKeys {
    /// They keep their present values.
    Keep,
    /// They get the backup's values.
    Restore,
}

/// Fails if a restore would roll back an election below one of `prefixes`.
pub(crate) fn check(prefixes: &[String], present: &Snapshot, backup: &Snapshot) -> Result<(), Failure> {
    let damaged = |error: io::Error| Failure::because("could not read the snapshot", &error);
    let mut endangered = Vec::new();
    for prefix in prefixes {
        if rolls_back_election(
            &present.get_prefix(prefix).map_err(damaged)?,
            &backup.get_prefix(prefix).map_err(damaged)?,
        ) {
            endangered.push(prefix.as_str());
        }
    }
    if endangered.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "an application holds a lock or an election below {}, and the backup's older state could make a database \
         promote an outdated primary",
        endangered.join(", ")
    ))
    .hint("add `--application-keys keep`, or `--application-keys restore` to roll those keys back too"))
}

/// Fails if the backup has an election whose present state is lost, while its instances may have survived on one of the
/// cluster's `machines`, which are given by id.
pub(crate) fn check_without_store(machines: &[String], backup: &Snapshot) -> Result<(), Failure> {
    let damaged = |error: io::Error| Failure::because("could not read the snapshot", &error);
    let admissions = Admissions::of(backup).map_err(damaged)?;
    if !machines.iter().any(|id| admissions.is_member(id)) {
        return Ok(());
    }
    for prefix in admissions.application_prefixes() {
        if backup.get_prefix(&prefix).map_err(damaged)?.iter().any(|pair| pair.lease != 0) {
            return Err(Failure::new(format!(
                "no manager's store can be read, and the backup's lock or election below {prefix} could make a database \
                 promote an outdated primary"
            ))
            .hint("stop the instances that may lack data, and add `--application-keys restore`"));
        }
    }
    Ok(())
}

fn rolls_back_election(present: &[KeyValue], backup: &[KeyValue]) -> bool {
    let content = |pair: &KeyValue| (pair.key.clone(), pair.value.clone());
    let has_changed = !present.iter().map(content).eq(backup.iter().map(content));
    !present.is_empty() && has_changed && present.iter().chain(backup).any(|pair| pair.lease != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_changed_prefix_with_a_lease_is_an_election() {
        let leader =
            |name: &'static str, lease| [KeyValue { value: name.into(), lease, ..KeyValue::default() }];
        assert!(rolls_back_election(&leader("b", 2), &leader("a", 1)));
        assert!(rolls_back_election(&leader("b", 0), &leader("a", 1)), "the present lease may have expired");
        assert!(!rolls_back_election(&leader("a", 2), &leader("a", 1)));
        assert!(!rolls_back_election(&leader("b", 0), &leader("a", 0)));
        assert!(!rolls_back_election(&[], &leader("a", 1)));
    }
}
