//! Raises the I/O timeout of a cloud's network disks so that requests wait indefinitely, as the providers recommend.
//!
//! Such a disk can stall for minutes and then recover, but a request that times out makes `/var` read-only. Local disks
//! keep their timeout, so that a dead one is noticed.

use std::fs;
use std::path::Path;

const DISKS: &str = "/sys/block";
/// The NVMe models of Amazon's EBS and of Google's persistent disks.
const MODELS: [&str; 2] = ["Amazon Elastic Block Store", "nvme_card-pd"];
/// The kernel's default I/O timeout, in milliseconds. Any other value is an administrator's choice.
const DEFAULT: &str = "30000";

/// Raises the timeouts of the disks that are attached now.
pub(crate) fn raise() {
    raise_below(Path::new(DISKS));
}

fn raise_below(disks: &Path) {
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    for disk in fs::read_dir(disks).into_iter().flatten().flatten() {
        let timeout = disk.path().join("queue/io_timeout");
        let is_remote = MODELS.contains(&read(&disk.path().join("device/model")).trim());
        if !is_remote || read(&timeout).trim() != DEFAULT {
            continue;
        }
        if let Err(error) = fs::write(&timeout, u32::MAX.to_string()) {
            tracing::warn!(%error, file = %timeout.display(), "could not raise a disk's timeout");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_of_a_network_disk_is_raised() {
        for (model, before, after) in [
            ("Amazon Elastic Block Store              \n", "30000\n", "4294967295"),
            ("Amazon Elastic Block Store              \n", "60000\n", "60000\n"),
            ("Amazon EC2 NVMe Instance Storage        \n", "30000\n", "30000\n"),
        ] {
            let disks = tempfile::tempdir().unwrap();
            let timeout = disks.path().join("nvme0n1/queue/io_timeout");
            crate::keep::replace(&disks.path().join("nvme0n1/device/model"), model).unwrap();
            crate::keep::replace(&timeout, before).unwrap();
            raise_below(disks.path());
            assert_eq!(fs::read_to_string(timeout).unwrap(), after);
        }
    }
}
