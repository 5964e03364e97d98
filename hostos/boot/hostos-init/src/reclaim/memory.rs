//! Helps the balloon's free page reporting, which normally returns only whole free blocks of 2 MiB.
//!
//! Two things prevent memory from being returned: fragmentation, and the page cache, which grows until memory is full.
//! So once the cache has stopped growing, its inactive part (pages read or written only once) is dropped, and memory is
//! compacted. Files in repeated use stay cached.
//!
//! Until memory is short, the kernel also lists two other kinds of pages as inactive: mapped pages, and pages that were
//! dropped and read again. Neither kind is counted here, or the code of running programs would be dropped over and
//! over.

use std::{fs, io};

use super::read;

const MIB: u64 = 1 << 20;
const PAGE: u64 = 4096;
/// The amount of inactive cache that is not dropped.
const KEPT_CACHE: u64 = 32 * MIB;
/// The minimum amount of memory that is worth releasing.
const THRESHOLD: u64 = 32 * MIB;
/// The growth between two checks above which the cache counts as filling.
const GROWTH: u64 = 4 * MIB;
const QUIET_CHECKS: u32 = 2;
/// The smallest order of the free memory blocks that the balloon reports to the hypervisor. A block of order `n` has
/// `2^n` pages.
const REPORTED_ORDER: usize = 9;
/// The feature bit `VIRTIO_BALLOON_F_REPORTING`.
const REPORTING_FEATURE: usize = 5;

/// The memory counters at one moment, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    /// The inactive page cache, minus all mapped pages.
    inactive_cache: u64,
    /// The cache that was dropped and read again since the boot.
    refaulted: u64,
    /// The free memory in blocks that are too small to be reported.
    fragments: u64,
}

impl Sample {
    /// Reads the counters. Returns `None` if the machine cannot return memory.
    pub(super) fn read() -> Option<Self> {
        let mut devices = fs::read_dir("/sys/bus/virtio/drivers/virtio_balloon").ok()?.flatten();
        let reports = |device: fs::DirEntry| {
            read(device.path().join("features")).as_bytes().get(REPORTING_FEATURE) == Some(&b'1')
        };
        devices.any(reports).then(|| Self::parse(&read("/proc/vmstat"), &read("/proc/buddyinfo")))?
    }

    fn parse(vmstat: &str, buddyinfo: &str) -> Option<Self> {
        let bytes = |name: &str| {
            let pages = vmstat.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
            Some(pages.parse::<u64>().ok()? * PAGE)
        };
        let zones = buddyinfo.lines().map(|zone| zone.split_whitespace().skip(4).take(REPORTED_ORDER));
        let pages =
            zones.flat_map(Iterator::enumerate).map(|(order, count)| count.parse().unwrap_or(0_u64) << order);
        Some(Self {
            inactive_cache: bytes("nr_inactive_file")?.saturating_sub(bytes("nr_mapped")?),
            refaulted: bytes("workingset_refault_file")?,
            fragments: pages.sum::<u64>() * PAGE,
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Watcher {
    /// The baseline against which growth is measured. It counts the memory that the last attempt could not return to
    /// the hypervisor, and the cache that was dropped but then read again. A sample below the baseline lowers it.
    floor: Sample,
    last_cache: u64,
    quiet_checks: u32,
}

impl Watcher {
    /// Returns the bytes of cache to drop, if memory should be released now.
    pub(super) fn observe(&mut self, now: Sample) -> Option<u64> {
        let grew = now.inactive_cache > std::mem::replace(&mut self.last_cache, now.inactive_cache) + GROWTH;
        self.quiet_checks = if grew { 0 } else { self.quiet_checks.saturating_add(1) };
        let needed =
            now.refaulted.saturating_sub(std::mem::replace(&mut self.floor.refaulted, now.refaulted));
        self.floor.inactive_cache = (self.floor.inactive_cache + needed).min(now.inactive_cache);
        self.floor.fragments = self.floor.fragments.min(now.fragments);
        let cache = now.inactive_cache.saturating_sub(self.floor.inactive_cache.max(KEPT_CACHE));
        let gain = cache + (now.fragments - self.floor.fragments);
        (self.quiet_checks >= QUIET_CHECKS && gain >= THRESHOLD).then_some(cache)
    }

    /// Whether the last check saw the cache grow.
    pub(super) fn is_filling(&self) -> bool {
        self.quiet_checks == 0
    }

    pub(super) fn released(&mut self, after: Sample) {
        *self = Self { floor: after, last_cache: after.inactive_cache, quiet_checks: 0 };
    }
}

/// Drops about `cache` bytes of the least recently used page cache, and compacts memory.
pub(super) fn release(cache: u64) -> io::Result<()> {
    // This write fails if the kernel reclaims fewer bytes than requested.
    let dropped = fs::write("/sys/fs/cgroup/memory.reclaim", cache.to_string());
    fs::write("/proc/sys/vm/compact_memory", "1").and(dropped)
}

/// Drops all caches except the code of running programs, and returns every free page to the hypervisor.
pub(super) fn release_all() -> io::Result<()> {
    report_single_pages(true);
    // Writing 4 stops the kernel from logging the drop. Writing 3 drops the page cache, dentries and inodes.
    ["4", "3"].iter().try_for_each(|what| fs::write("/proc/sys/vm/drop_caches", what))?;
    fs::write("/proc/sys/vm/compact_memory", "1")
}

/// Sets whether the balloon also reports small free blocks of memory to the hypervisor. This is normally off, because a
/// busy machine would need those blocks again immediately.
pub(crate) fn report_single_pages(is_wanted: bool) {
    let order = if is_wanted { 0 } else { REPORTED_ORDER };
    if let Err(error) =
        fs::write("/sys/module/page_reporting/parameters/page_reporting_order", order.to_string())
    {
        tracing::debug!(%error, "the size of reported blocks stays");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(cache: u64, fragments: u64) -> Sample {
        Sample { inactive_cache: cache * MIB, refaulted: 0, fragments: fragments * MIB }
    }

    #[test]
    fn the_cache_is_dropped_once_it_stops_growing_and_in_vain_only_once() {
        let mut watcher = Watcher::default();
        for cache in [20, 20, 20, 200, 400, 432, 432] {
            assert_eq!(watcher.observe(sample(cache, 5)), None, "{cache}");
        }
        assert_eq!(watcher.observe(sample(432, 5)), Some(400 * MIB));
        watcher.released(sample(300, 80));
        for _ in 0..5 {
            assert_eq!(watcher.observe(sample(300, 80)), None);
        }
        assert_eq!(watcher.observe(sample(300, 200)), Some(0));
    }

    #[test]
    fn what_is_read_again_is_not_dropped_again() {
        let mut watcher = Watcher::default();
        watcher.released(sample(32, 5));
        let mut settle =
            |cache| [Sample { refaulted: 200 * MIB, ..sample(cache, 5) }; 3].map(|it| watcher.observe(it));
        assert_eq!(settle(232), [None; 3]);
        assert_eq!(settle(332), [None, None, Some(100 * MIB)]);
    }

    #[test]
    fn mapped_pages_are_no_cache_and_only_small_free_blocks_are_fragments() {
        let zones =
            "Node 0, zone      DMA  1 0 0 0 0 0 0 0 0 1 3\nNode 0, zone    DMA32  0 1 0 0 0 0 0 0 1 7 200\n";
        let sample =
            Sample::parse("nr_inactive_file 600\nnr_mapped 88\nworkingset_refault_file 0\n", zones).unwrap();
        assert_eq!((sample.inactive_cache, sample.fragments), (2 * MIB, (1 + 2 + 256) * 4096));
    }
}
