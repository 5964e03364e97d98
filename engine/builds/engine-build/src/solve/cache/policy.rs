//! The cache records that users see, and the policy for evicting them. Pure.

use std::cmp::Reverse;
use std::time::{Duration, SystemTime};

/// The cache's default limit is the size of the disk divided by this number.
const DISK_SHARE: u64 = 5;
/// The largest reserve of free disk space, in bytes. Builds try to leave a tenth of the disk free, or this amount if it
/// is smaller.
const MAX_RESERVE: u64 = 2 << 30;
const MAX_RECORDS: usize = 20_000;
const LONGEST_UNUSED: Duration = Duration::from_secs(60 * 24 * 3600);

/// A record of the build cache, which describes a layer, a cache mount or a cached build context.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CacheRecord {
    pub id: String,
    /// The record's type: `regular`, `exec.cachemount` or `source.local`.
    pub kind: &'static str,
    pub description: String,
    pub mutable: bool,
    pub in_use: bool,
    /// Whether an image uses the same layer, so that removing the record frees nothing.
    pub shared: bool,
    pub size: u64,
    pub created: SystemTime,
    pub last_used: SystemTime,
    pub usage_count: u64,
}

impl CacheRecord {
    /// Creates a record of size zero that was used once, at its creation.
    pub fn new(id: String, kind: &'static str, description: String, created: SystemTime) -> Self {
        let mutable = false;
        let in_use = false;
        let shared = false;
        Self {
            id,
            kind,
            description,
            mutable,
            in_use,
            shared,
            size: 0,
            created,
            last_used: created,
            usage_count: 1,
        }
    }

    /// Returns the number of bytes that removing the record frees.
    pub fn own_size(&self) -> u64 {
        if self.shared { 0 } else { self.size }
    }

    pub fn unused_for(&self, now: SystemTime) -> Duration {
        now.duration_since(self.last_used).unwrap_or_default()
    }

    /// Returns the unused records, least recently used first. Within one build, later steps come first, because they
    /// are useless without the earlier steps.
    pub fn in_order_of_removal(mut records: Vec<Self>) -> impl Iterator<Item = Self> {
        records.sort_by_key(|record| (record.last_used, Reverse(record.created)));
        records.into_iter().filter(|record| !record.in_use)
    }
}

/// How large the cache may be. The default sets no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Space {
    reserved: u64,
    max_used: u64,
    min_free: u64,
}

impl Space {
    /// Creates limits in bytes, where 0 means unset. The cache shrinks until it uses at most `max_used` and the disk
    /// has at least `min_free` free, but it never shrinks below `reserved`. If only `reserved` is set, it acts as the
    /// cache's maximum size.
    pub fn new(reserved: u64, max_used: u64, min_free: u64) -> Self {
        Self { reserved, max_used, min_free }
    }

    /// Returns the number of bytes to free, or `None` if there is no limit.
    pub fn excess(self, used: u64, free: u64) -> Option<u64> {
        let by_use = (self.max_used > 0).then(|| used.saturating_sub(self.max_used));
        let by_free = (self.min_free > 0).then(|| self.min_free.saturating_sub(free));
        let excess = by_use.max(by_free).or((self.reserved > 0).then_some(used))?;
        Some(excess.min(used.saturating_sub(self.reserved)))
    }
}

/// The space of a disk, in bytes.
pub(super) struct Disk {
    pub size: u64,
    pub free: u64,
}

impl Disk {
    pub(super) fn shortage(&self) -> u64 {
        (self.size / 10).min(MAX_RESERVE).saturating_sub(self.free)
    }
}

/// Chooses the records that garbage collection removes. Without a configured limit, the cache may use a share of the
/// disk.
pub(super) fn collected(
    records: Vec<CacheRecord>,
    limit: Space,
    disk: &Disk,
    now: SystemTime,
) -> Vec<CacheRecord> {
    let size: u64 = records.iter().map(CacheRecord::own_size).sum();
    let over_limit = limit.excess(size, disk.free).unwrap_or(size.saturating_sub(disk.size / DISK_SHARE));
    let mut excess = over_limit.max(disk.shortage());
    let mut surplus = records.len().saturating_sub(MAX_RECORDS);
    let mut goes = |record: &CacheRecord| {
        let goes =
            (excess > 0 && record.own_size() > 0) || surplus > 0 || record.unused_for(now) > LONGEST_UNUSED;
        if goes {
            excess = excess.saturating_sub(record.own_size());
            surplus = surplus.saturating_sub(1);
        }
        goes
    };
    CacheRecord::in_order_of_removal(records).filter(|record| goes(record)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    fn day(number: u32) -> SystemTime {
        SystemTime::UNIX_EPOCH + DAY * number
    }

    /// Returns records of 100 bytes each.
    fn records() -> Vec<CacheRecord> {
        let record = |(id, created, used): (&str, u32, u32)| CacheRecord {
            in_use: id == "busy",
            shared: id == "shared",
            size: 100,
            last_used: day(used),
            ..CacheRecord::new(id.into(), "regular", String::new(), day(created))
        };
        [("new", 9, 9), ("parent", 1, 5), ("child", 2, 5), ("busy", 0, 0), ("shared", 0, 0)]
            .map(record)
            .into()
    }

    fn ids(records: Vec<CacheRecord>) -> String {
        records.into_iter().map(|record| record.id).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_configured_limit_replaces_the_share_of_the_disk() {
        let collected = |limit, free| ids(collected(records(), limit, &Disk { size: 1000, free }, day(10)));
        assert_eq!(collected(Space::new(400, 0, 0), 500), "");
        assert_eq!(collected(Space::new(300, 0, 0), 500), "child");
        assert_eq!(collected(Space::new(100, 300, 0), 500), "child");
        assert_eq!(collected(Space::new(0, 300, 700), 500), "child parent");
        assert_eq!(collected(Space::new(300, 0, 700), 500), "child");
        assert_eq!(collected(Space::new(400, 0, 0), 50), "child", "the disk does not fill up");
    }

    #[test]
    fn the_cache_stays_within_its_limit_and_leaves_room() {
        let collected =
            |size, free, today| ids(collected(records(), Space::default(), &Disk { size, free }, day(today)));
        assert_eq!(collected(2000, 1000, 10), "");
        assert_eq!(collected(1500, 1000, 10), "child");
        assert_eq!(collected(1000, 1000, 10), "child parent");
        assert_eq!(collected(2000, 50, 10), "child parent");
        assert_eq!(collected(2000, 1000, 61), "shared");
    }
}
