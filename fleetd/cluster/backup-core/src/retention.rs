//! Decides which backups to delete. All lists are sorted from oldest to newest.
//!
//! Backups use at most a tenth of a disk, unless a single backup is larger than that, and they never use up the free
//! space. The newest backup is deleted only after its successor is complete.

use crate::names::Backup;

/// The seconds without an upload after which a cluster counts as lost, if a restored copy of it still uploads.
pub const LOST_AFTER: i64 = 30 * 86_400;
const MAX_RESERVE: u64 = 2 << 30;

/// The size and the free space of a file system, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Disk {
    total: u64,
    free: u64,
}

impl Disk {
    /// Describes a file system. `free` is the space available to an ordinary user.
    #[must_use]
    pub fn new(total: u64, free: u64) -> Self {
        Self { total, free }
    }

    /// Returns the number of bytes that all backups together may use.
    #[must_use]
    pub fn budget(self) -> u64 {
        self.total / 10
    }

    /// Returns the backups to delete before `size` bytes are written. Fails if deleting them would not free enough
    /// space.
    pub fn make_room(self, backups: &[Backup], size: u64) -> Result<&[Backup], String> {
        let reserve = self.budget().min(MAX_RESERVE);
        let mut free = self.free;
        let mut count = 0;
        while free < size.saturating_add(reserve) {
            if count + 1 >= backups.len() {
                let [size, free, reserve] = [size, self.free, reserve].map(|bytes| bytes.div_ceil(1 << 20));
                return Err(format!(
                    "the disk has no room for {size} MiB: {free} MiB are free, and {reserve} MiB must stay free"
                ));
            }
            free += backups[count].size;
            count += 1;
        }
        Ok(&backups[..count])
    }
}

/// Returns the backups to delete once the backup `new` is complete. `new` is always kept, even if a wrong clock gave
/// others a later date.
#[must_use]
pub fn expired<'a>(backups: &'a [Backup], new: &str, keep: usize, budget: u64) -> Vec<&'a Backup> {
    let mut used = backups.iter().find(|backup| backup.name == new).map_or(0, |backup| backup.size);
    let mut expired = Vec::new();
    for (index, backup) in backups.iter().rev().filter(|backup| backup.name != new).enumerate() {
        used = used.saturating_add(backup.size);
        if index + 1 >= keep || used > budget {
            expired.push(backup);
        }
    }
    expired.reverse();
    expired
}

/// Returns the positions of the backups that lost predecessors of the cluster `own` have left. `backups` has the
/// uploader and the time of each backup of the same data. An uploader counts as lost once `own` has `keep` later
/// backups, of which one is [`LOST_AFTER`] later. Its newest backup stays, since it may only have stopped uploading.
#[must_use]
pub fn abandoned(backups: &[(&str, i64)], own: &str, keep: usize) -> Vec<usize> {
    let times = |uploader| backups.iter().filter(move |(other, _)| *other == uploader).map(|(_, time)| *time);
    let is_abandoned = |position: &usize| {
        let (uploader, time) = backups[*position];
        let last = times(uploader).max().unwrap_or(time);
        let is_superseded = times(own).filter(|time| *time > last).count() >= keep;
        time < last && is_superseded && times(own).any(|time| time.saturating_sub(last) >= LOST_AFTER)
    };
    (0..backups.len()).filter(is_abandoned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::file;

    fn backup(time: i64, size: u64) -> Backup {
        Backup::of_file(&file(time), size).unwrap()
    }

    #[test]
    fn the_oldest_go_and_the_new_one_stays() {
        let all = [1, 2, 3, 4].map(|time| backup(time, 10));
        let times = |new, keep, budget| {
            Vec::from_iter(expired(&all, &file(new), keep, budget).iter().map(|it| it.time))
        };
        assert!(times(4, 4, 40).is_empty());
        assert_eq!(times(4, 3, 40), [1]);
        assert_eq!(times(4, 4, 29), [1, 2]);
        assert_eq!(times(4, 4, 1), [1, 2, 3]);
        assert_eq!(times(1, 1, 40), [2, 3, 4], "the clock was set back");
        assert_eq!(times(5, 4, 40), [1], "the list is older than the new one");
    }

    #[test]
    fn backups_never_fill_a_disk_and_the_last_one_survives() {
        let used = |backups: &[Backup]| backups.iter().map(|it| it.size).sum::<u64>();
        for other_data in [0, 500, 820, 880] {
            let mut backups = Vec::new();
            let mut refusals = 0;
            for size in 1..600 {
                let disk = Disk::new(1000, 1000 - other_data - used(&backups));
                let Ok(count) = disk.make_room(&backups, size).map(<[_]>::len) else {
                    assert!(other_data + backups.last().unwrap().size + size > 900);
                    refusals += 1;
                    continue;
                };
                backups.drain(..count);
                assert!(size == 1 || !backups.is_empty());
                backups.push(backup(size.cast_signed(), size));
                assert!(other_data + used(&backups) <= 900);
                let count = expired(&backups, &file(size.cast_signed()), 14, disk.budget()).len();
                backups.drain(..count);
                assert!(backups.len() <= 14 && used(&backups) <= size.max(100));
            }
            assert!(refusals > 0);
        }
    }

    #[test]
    fn a_predecessor_keeps_its_backups_until_it_has_long_been_silent() {
        let with = |later: &[(&'static str, i64)], keep| {
            abandoned(&[&[("lost", 1), ("lost", 2), ("lost", 3), ("own", 4)], later].concat(), "own", keep)
        };
        assert_eq!(with(&[("own", 3 + LOST_AFTER)], 2), [0, 1]);
        assert!(with(&[("own", 2 + LOST_AFTER)], 2).is_empty());
        assert!(with(&[("own", 3 + LOST_AFTER)], 3).is_empty(), "its own backups are too few");
        assert!(with(&[("lost", LOST_AFTER), ("own", 3 + LOST_AFTER)], 1).is_empty(), "the original runs");
    }
}
