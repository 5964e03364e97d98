//! Resolves the device names used in configs. See the crate `block-devices`.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::DiskError;

const APPEARS_WITHIN: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Finds a device that must already exist.
pub(super) fn find(name: &str) -> Result<PathBuf, DiskError> {
    block_devices::find(name).ok_or_else(|| DiskError::NoDevice(name.into()))
}

/// Waits for a device, which may appear late after a new partition table.
pub(super) fn wait_for(name: &str) -> Result<PathBuf, DiskError> {
    let until = Instant::now() + APPEARS_WITHIN;
    loop {
        match find(name) {
            Err(_) if Instant::now() < until => std::thread::sleep(POLL_INTERVAL),
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_that_is_not_there_is_named() {
        let error = find("/dev/disk/by-partlabel/nothing-has-this").expect_err("nothing has");
        assert_eq!(error.to_string(), "there is no device /dev/disk/by-partlabel/nothing-has-this");
    }
}
