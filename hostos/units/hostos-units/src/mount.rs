//! Mounts and unmounts with system calls, without a helper program.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::mount::{MntFlags, umount2};
use units_core::config::mounts::MountConfig;

/// The interval between checks for a missing device.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The interval between attempts to reach a file server.
const SERVER_INTERVAL: Duration = Duration::from_secs(2);

/// Waits until a device exists. The supervisor ends this process if the wait takes too long.
pub(crate) fn wait_for_device(name: &str) -> PathBuf {
    loop {
        if let Some(device) = block_devices::find(name) {
            return device;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

pub(crate) fn mount(config: &MountConfig) -> io::Result<()> {
    if !Path::new(&config.mount_point).exists() {
        fs::DirBuilder::new().recursive(true).mode(config.directory_mode).create(&config.mount_point)?;
    }
    if block_devices::is_device_name(&config.what) {
        wait_for_device(&config.what);
    }
    let mount = fs_mount::Mount::new(&config.what, &config.kind, &config.options);
    let mut has_waited = false;
    loop {
        match mount.mount(Path::new(&config.mount_point)) {
            // After a power cut the server may come up later; the unit's timeout ends the wait.
            Err(error @ fs_mount::MountError::Unreachable { .. }) => {
                if !std::mem::replace(&mut has_waited, true) {
                    // Without the lock of `eprintln!`, which a thread of the supervisor may have held at the fork.
                    let _ = nix::unistd::write(io::stderr(), format!("{error}; trying again\n").as_bytes());
                }
                std::thread::sleep(SERVER_INTERVAL);
            }
            outcome => return outcome.map_err(io::Error::other),
        }
    }
}

pub(crate) fn unmount(mount_point: &str) -> Result<(), String> {
    umount2(mount_point, MntFlags::empty())
        .map_err(|error| format!("could not unmount {mount_point}: {}", error.desc()))
}
