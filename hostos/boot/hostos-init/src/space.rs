//! Warns when the state disk is full, before something else fails less obviously. Also frees enough space for a machine
//! to boot with a full disk.

use std::time::Duration;

use nix::sys::statvfs::{FsFlags, statvfs};

use crate::reclaim::Reclaimer;
use crate::report::Reporter;
use crate::root_image;
use crate::sleep::Sleep;

const MIB: u64 = 1024 * 1024;
const PAUSE: Duration = Duration::from_secs(10);

/// If the state disk is full at boot, warns and deletes the on-disk copy of the root filesystem. Deleting the copy
/// frees space for logs, daemons and an administrator. The root then stays in memory.
pub(crate) fn make_room(reporter: &Reporter) {
    if let Some((free, size)) = room()
        && is_full(free, size)
    {
        reporter.warn(warning(free, size, true));
        root_image::remove_copy();
    }
}

/// Returns whether the state disk can take `bytes` more without counting as full.
pub(crate) fn is_room_for(bytes: u64) -> bool {
    room().is_some_and(|(free, size)| free > bytes && !is_full(free - bytes, size))
}

/// Returns the free and total bytes of /var.
fn room() -> Option<(u64, u64)> {
    let now = statvfs("/var").ok()?;
    // During a shutdown, the state disk is unmounted and /var is a directory of the read-only root filesystem.
    if now.flags().contains(FsFlags::ST_RDONLY) {
        return None;
    }
    Some((now.blocks_available() * now.fragment_size(), now.blocks() * now.fragment_size()))
}

/// Warns each time /var fills up, and releases unused resources to the hypervisor. This function never returns.
pub(crate) async fn watch(reporter: &Reporter, on_disk: bool, sleep: &Sleep) {
    let mut warned = false;
    let mut reclaimer = Reclaimer::default();
    loop {
        if let Some((free, size)) = room() {
            if is_full(free, size) && !warned {
                reporter.warn(warning(free, size, on_disk));
            }
            warned = is_full(free, size);
        }
        tokio::time::sleep(PAUSE).await;
        sleep.awake().await;
        reclaimer.check().await;
    }
}

/// Returns whether a disk counts as full. It does if the free space is below both 256 MiB and a twentieth of the disk's
/// size.
fn is_full(free: u64, size: u64) -> bool {
    free < (size / 20).min(256 * MIB)
}

fn warning(free: u64, size: u64, on_disk: bool) -> String {
    let problem = if on_disk { hostos_api::STATE_DISK_FULL } else { "the memory that holds /var is full" };
    format!(
        "{problem}: {} of {} MiB are left; remove what is not needed below /var, such as images",
        free / MIB,
        size / MIB
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_and_large_disks_have_limits_of_their_own() {
        assert!(is_full(12 * MIB, 256 * MIB));
        assert!(!is_full(13 * MIB, 256 * MIB));
        assert!(!is_full(300 * MIB, 1024 * 1024 * MIB));
        assert!(is_full(255 * MIB, 1024 * 1024 * MIB));
    }

    #[test]
    fn the_warning_says_what_is_full() {
        assert!(warning(MIB, 256 * MIB, true).starts_with("the state disk is full: 1 of 256 MiB are left;"));
        assert!(warning(0, MIB, false).starts_with("the memory that holds /var is full"));
    }
}
