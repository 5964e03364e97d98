//! Which records leave the cache. Pure.

use std::cmp::Reverse;
use std::time::{Duration, SystemTime};

use crate::solve::{CacheRecord, Prune};

/// The cache may take the disk's size divided by this.
const DISK_SHARE: u64 = 5;
/// Builds try to leave a tenth of the disk free, but no more than this.
const MOST_RESERVE: u64 = 2 << 30;
const MOST_RECORDS: usize = 20_000;
const LONGEST_UNUSED: Duration = Duration::from_secs(60 * 24 * 3600);

/// In bytes.
pub(super) struct Disk {
    pub size: u64,
    pub free: u64,
}

impl Disk {
    pub(super) fn shortage(&self) -> u64 {
        (self.size / 10).min(MOST_RESERVE).saturating_sub(self.free)
    }
}

/// What a user's prune removes.
pub(super) fn pruned(mut records: Vec<CacheRecord>, prune: &Prune, now: SystemTime) -> Vec<CacheRecord> {
    records.retain(|record| prune.all || !record.shared);
    let mut size: u64 = records.iter().map(|record| record.size).sum();
    let mut goes = |record: &CacheRecord| {
        let goes = (prune.keep_bytes == 0 || size > prune.keep_bytes)
            && unused_for(record, now) >= prune.keep_duration
            && prune.only.as_ref().is_none_or(|ids| ids.contains(&record.id));
        size -= if goes { record.size } else { 0 };
        goes
    };
    candidates(records).filter(|record| goes(record)).collect()
}

/// What goes by itself. A layer that an image has too takes no room of the cache's.
pub(super) fn collected(records: Vec<CacheRecord>, disk: &Disk, now: SystemTime) -> Vec<CacheRecord> {
    let own_size = |record: &CacheRecord| if record.shared { 0 } else { record.size };
    let size: u64 = records.iter().map(own_size).sum();
    let mut excess = size.saturating_sub(disk.size / DISK_SHARE).max(disk.shortage());
    let mut surplus = records.len().saturating_sub(MOST_RECORDS);
    let mut goes = |record: &CacheRecord| {
        let goes =
            (excess > 0 && own_size(record) > 0) || surplus > 0 || unused_for(record, now) > LONGEST_UNUSED;
        if goes {
            (excess, surplus) = (excess.saturating_sub(own_size(record)), surplus.saturating_sub(1));
        }
        goes
    };
    candidates(records).filter(|record| goes(record)).collect()
}

/// The least recently used first. Of one build's steps the later go first, since they are useless without the earlier.
fn candidates(mut records: Vec<CacheRecord>) -> impl Iterator<Item = CacheRecord> {
    records.sort_by_key(|record| (record.last_used, Reverse(record.created)));
    records.into_iter().filter(|record| !record.in_use)
}

fn unused_for(record: &CacheRecord, now: SystemTime) -> Duration {
    now.duration_since(record.last_used).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    fn day(number: u32) -> SystemTime {
        SystemTime::UNIX_EPOCH + DAY * number
    }

    /// 100 bytes each.
    fn records() -> Vec<CacheRecord> {
        let record = |(id, created, used): (&str, u32, u32)| CacheRecord {
            id: id.into(),
            kind: "regular",
            description: String::new(),
            mutable: false,
            in_use: id == "busy",
            shared: id == "shared",
            size: 100,
            created: day(created),
            last_used: day(used),
            usage_count: 1,
        };
        [("new", 9, 9), ("parent", 1, 5), ("child", 2, 5), ("busy", 0, 0), ("shared", 0, 0)]
            .map(record)
            .into()
    }

    fn ids(records: Vec<CacheRecord>) -> String {
        records.into_iter().map(|record| record.id).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_prune_keeps_what_it_is_told_to() {
        let pruned = |prune: Prune| ids(pruned(records(), &prune, day(10)));
        assert_eq!(pruned(Prune::default()), "child parent new");
        assert_eq!(pruned(Prune { all: true, ..Prune::default() }), "shared child parent new");
        assert_eq!(pruned(Prune { keep_bytes: 300, ..Prune::default() }), "child");
        assert_eq!(pruned(Prune { keep_duration: DAY * 2, ..Prune::default() }), "child parent");
        assert_eq!(
            pruned(Prune { only: Some(["new".into(), "busy".into()].into()), ..Prune::default() }),
            "new"
        );
    }

    #[test]
    fn the_cache_stays_within_its_limit_and_leaves_room() {
        let collected = |size, free, today| ids(collected(records(), &Disk { size, free }, day(today)));
        assert_eq!(collected(2000, 1000, 10), "");
        assert_eq!(collected(1500, 1000, 10), "child");
        assert_eq!(collected(1000, 1000, 10), "child parent");
        assert_eq!(collected(2000, 50, 10), "child parent");
        assert_eq!(collected(2000, 1000, 61), "shared");
    }
}
