//! Decides which volumes are backed up together, when and how long their containers are paused, and which backups
//! expire.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::names::Backup;
use crate::retention;

/// The label with which a container sets how long a backup may pause it.
pub const MAX_PAUSE_LABEL: &str = "rmachine.backup.max-pause";
const DEFAULT_MAX_PAUSE: Duration = Duration::from_secs(30);
const LONGEST_PAUSE: Duration = Duration::from_hours(1);
/// The most passes before a pause. Each uploads what has changed during the one before.
const MAX_PASSES: usize = 4;
/// A pass that has read less than this, in fewer entries, leaves little for the pause.
const FEW_BYTES: u64 = 16 << 20;
const FEW_CHANGES: u64 = 1000;

/// What one pass over volumes in use has cost.
#[derive(Clone, Copy, Debug)]
pub struct PassCost {
    changes: u64,
    read_bytes: u64,
    duration: Duration,
}

impl PassCost {
    /// Describes a pass that has found so many changed entries, and has read so many bytes.
    #[must_use]
    pub fn new(changes: u64, read_bytes: u64, duration: Duration) -> Self {
        Self { changes, read_bytes, duration }
    }
}

/// Decides from the passes so far whether another would shorten the pause, in which the changes since the last are read.
#[must_use]
pub fn needs_another_pass(passes: &[PassCost]) -> bool {
    match passes {
        [.., last] if last.changes < FEW_CHANGES && last.read_bytes < FEW_BYTES => false,
        [] | [_] => true,
        [.., previous, last] => passes.len() < MAX_PASSES && last.duration < previous.duration * 3 / 4,
    }
}

/// Returns the names of the volumes that must be copied at the same instant as `name`, including itself. `mounts` has
/// the volumes of each container. A database that has its tables in one volume and its log in another needs both.
#[must_use]
pub fn together_with<'a>(name: &'a str, mounts: &[BTreeSet<&'a str>]) -> BTreeSet<&'a str> {
    let mut group = BTreeSet::from([name]);
    while let Some(more) = mounts.iter().find(|it| !it.is_disjoint(&group) && !it.is_subset(&group)) {
        group.extend(more);
    }
    group
}

/// Returns the longest pause that all containers allow, given the value of [`MAX_PAUSE_LABEL`] for each of them.
pub fn max_pause<'a>(labels: impl IntoIterator<Item = Option<&'a str>>) -> Result<Duration, String> {
    let mut limit = LONGEST_PAUSE;
    for label in labels {
        limit = limit.min(label.map_or(Ok(DEFAULT_MAX_PAUSE), parse_pause)?);
    }
    Ok(limit)
}

fn parse_pause(text: &str) -> Result<Duration, String> {
    go_duration::parse(text).ok().filter(|it| !it.is_zero() && *it <= LONGEST_PAUSE).ok_or_else(|| {
        format!("`{text:.40}` is not a valid value for the label {MAX_PAUSE_LABEL}: write a time up to 1h, such as `2m`")
    })
}

/// Returns the snapshots to forget once the snapshot `new` is complete. `snapshots` is sorted from oldest to newest.
#[must_use]
pub fn expired(snapshots: Vec<String>, new: &str, keep: usize) -> Vec<String> {
    let backups: Vec<_> = snapshots.into_iter().map(|name| Backup { time: 0, name, size: 0 }).collect();
    retention::expired(&backups, new, keep, u64::MAX).into_iter().map(|it| it.name.clone()).collect()
}

/// Returns the positions of the snapshots of images that can be forgotten. `snapshots` has each one's image, and the
/// time at which a service last used that image, from oldest to newest. An image stays as long as a backup of the store
/// may need it. The newest snapshot always stays.
#[must_use]
pub fn expired_images<T: Ord>(snapshots: &[(T, i64)], oldest_store_backup: i64) -> Vec<usize> {
    let mut seen = BTreeSet::new();
    let newest_first = snapshots.iter().enumerate().rev();
    let expired = newest_first.filter(|(position, (image, time))| {
        !seen.insert(image) || *time < oldest_store_backup && position + 1 < snapshots.len()
    });
    expired.map(|(position, _)| position).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_volume_joins_the_volumes_of_two_containers() {
        let mounts = [["c", "d"], ["x", "y"], ["b", "c"], ["a", "b"]].map(BTreeSet::from);
        assert_eq!(together_with("a", &mounts), BTreeSet::from(["a", "b", "c", "d"]));
        assert_eq!(together_with("unused", &mounts), BTreeSet::from(["unused"]));
    }

    #[test]
    fn passes_are_repeated_while_much_changes_and_they_get_shorter() {
        let needs_another = |passes: &[(u64, u64)]| {
            let cost = |&(megabytes, seconds): &(u64, u64)| {
                PassCost::new(1, megabytes << 20, Duration::from_secs(seconds))
            };
            needs_another_pass(&Vec::from_iter(passes.iter().map(cost)))
        };
        assert!(!needs_another(&[(1, 9)]));
        assert!(needs_another(&[(900, 60)]) && needs_another(&[(900, 60), (200, 9)]));
        assert!(!needs_another(&[(900, 60), (900, 55)]));
        assert!(!needs_another(&[(900, 60), (400, 30), (200, 15), (100, 7)]));
    }

    #[test]
    fn the_strictest_container_limits_the_pause() {
        assert_eq!(max_pause([Some("5m"), Some("2m")]), Ok(Duration::from_mins(2)));
        assert_eq!(max_pause([Some("5m"), None]), Ok(DEFAULT_MAX_PAUSE));
        for text in ["", "0", "2", "-1s", "2h"] {
            assert!(max_pause([Some(text)]).is_err(), "{text}");
        }
    }

    #[test]
    fn an_image_stays_while_a_backup_of_the_store_may_need_it() {
        let snapshots = [("gone", 1), ("web", 2), ("replaced", 2), ("web", 3)];
        assert_eq!(expired_images(&snapshots, 2), [1, 0]);
        assert_eq!(expired_images(&snapshots, 9), [2, 1, 0]);
    }

    #[test]
    fn the_new_snapshot_stays_even_if_the_clock_was_set_back() {
        assert_eq!(expired(["new", "b", "c"].map(String::from).into(), "new", 2), ["b"]);
    }
}
