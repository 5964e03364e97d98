//! Trims the state disk soon after files were removed.
//!
//! The mount option `discard` is not used. It would add disk requests to every start and removal of a container, and it
//! would miss the clusters of a disk image that become free only a few blocks at a time.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use nix::sys::statvfs::statvfs;

const STATE: &str = "/var";
/// The minimum number of freed bytes that is worth a trim.
const THRESHOLD: u64 = 16 << 20;

/// The path of the disk's write counter, paired with the watcher that decides when to trim. It is `None` on a machine
/// that does not trim.
static WATCHER: Mutex<Option<(PathBuf, Watcher)>> = Mutex::new(None);

/// Starts watching the filesystem on `device`, if the machine runs under QEMU.
pub(crate) fn watch(device: &Path) {
    if !Path::new(crate::config::FIRMWARE).exists() {
        return;
    }
    let Some(name) = device.file_name() else { return };
    let counter = Path::new("/sys/fs/ext4").join(name).join("session_write_kbytes");
    *watcher() = Sample::read(&counter).map(|base| (counter, Watcher { base, pending: false }));
}

pub(super) fn is_due() -> bool {
    observe(Watcher::observe)
}

pub(super) fn trim() -> io::Result<()> {
    hostos_stage1::trim::trim(Path::new(STATE)).map(drop)
}

/// Syncs the state disk, and trims it if a trim is due. Other filesystems are not synced, since their file server may
/// be gone.
pub(super) fn settle() -> io::Result<()> {
    rustix::fs::syncfs(std::fs::File::open(STATE)?)?;
    let is_due = observe(|watcher, now| watcher.observe(now) | std::mem::take(&mut watcher.pending));
    if is_due { trim() } else { Ok(()) }
}

/// Trims at shutdown, after a sync. Recently removed data would otherwise stay in the stopped machine's image.
pub(crate) fn finish() {
    if observe(|watcher, now| watcher.pending || watcher.has_freed(now))
        && let Err(error) = trim()
    {
        tracing::debug!(%error, "could not trim the state disk");
    }
}

fn observe(decide: impl FnOnce(&mut Watcher, Sample) -> bool) -> bool {
    watcher().as_mut().is_some_and(|(counter, it)| Sample::read(counter).is_some_and(|now| decide(it, now)))
}

fn watcher() -> MutexGuard<'static, Option<(PathBuf, Watcher)>> {
    WATCHER.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The filesystem's counters at one moment, in bytes.
#[derive(Clone, Copy, Debug)]
struct Sample {
    written: u64,
    used: u64,
}

impl Sample {
    fn read(counter: &Path) -> Option<Self> {
        let space = statvfs(STATE).ok()?;
        let used = (space.blocks() - space.blocks_free()) * space.fragment_size();
        Some(Self { written: super::read(counter).trim().parse::<u64>().ok()? << 10, used })
    }
}

#[derive(Debug)]
struct Watcher {
    /// The counters when a trim was last scheduled.
    base: Sample,
    pending: bool,
}

impl Watcher {
    /// Records a sample, and returns whether to trim now. When a check finds freed blocks, the trim is delayed until
    /// the next check. By then, the filesystem's journal has committed the change.
    fn observe(&mut self, now: Sample) -> bool {
        let freed = self.has_freed(now);
        if freed {
            self.base = now;
        }
        std::mem::replace(&mut self.pending, freed)
    }

    /// Returns whether enough blocks were freed to be worth a trim. Freed space is inferred from the counters: data
    /// that was written without raising the disk usage must have been removed or overwritten.
    fn has_freed(&self, now: Sample) -> bool {
        now.written + self.base.used >= self.base.written + now.used + THRESHOLD
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds the samples to a watcher, and returns the indices of the samples after which it requests a trim. Each
    /// sample is a pair of the MiB written and the MiB in use.
    fn trims(samples: &[(u64, u64)]) -> Vec<usize> {
        let mut watcher = Watcher { base: Sample { written: 0, used: 500 << 20 }, pending: false };
        let mut observe = |(written, used): (u64, u64)| {
            watcher.observe(Sample { written: written << 20, used: used << 20 })
        };
        (0..samples.len()).filter(|at| observe(samples[*at])).collect()
    }

    #[test]
    fn only_freed_blocks_cause_a_trim() {
        assert!(trims(&[(0, 500), (1, 500), (201, 700), (202, 700)]).is_empty());
        assert_eq!(trims(&[(0, 300), (0, 300), (0, 300)]), [1]);
        // Written and removed between two checks.
        assert_eq!(trims(&[(200, 500), (200, 500), (200, 500)]), [1]);
        // Small amounts of freed space add up to a trim.
        assert_eq!(trims(&[(0, 490), (0, 480), (0, 480), (0, 480)]), [2]);
    }
}
