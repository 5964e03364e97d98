//! The checks that run before a machine is created.

use std::path::PathBuf;

use hostos_api::Arch;
use machine_core::driver::{DriverError, MachineDir};
use machine_core::emulator;

use crate::config::{Network, QemuConfig};

/// The free disk space, in bytes, that a start needs for logs. The machine's disk is not counted, because it grows only
/// as it is used.
const ROOM: u64 = 64 << 20;

/// The largest disk in MB. The state disk's ext4 has 32-bit block numbers, and cannot be much larger.
const LARGEST_DISK: u64 = 17_000_000;

/// Finds the emulator as a shell would.
pub(crate) fn find_program(program: &str, arch: Arch) -> Result<PathBuf, DriverError> {
    let missing = || {
        DriverError::check(format!("`{program}` is not installed"))
            .hint(format!("{}; or name another with `--qemu-program`", emulator::install_hint(arch)))
    };
    if program.contains('/') {
        let path = PathBuf::from(program);
        return if path.is_file() { Ok(path) } else { Err(missing()) };
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).map(|dir| dir.join(program)).find(|path| path.is_file()).ok_or_else(missing)
}

/// Checks that QEMU can create a machine with these settings.
pub(crate) fn check_shape(config: &QemuConfig) -> Result<(), DriverError> {
    if config.memory < 128 {
        return Err(DriverError::check(format!("{} MiB of memory are too few", config.memory))
            .hint("a machine needs at least `--qemu-memory 128`, and 256 to run something"));
    }
    if !(1..=255).contains(&config.cpu) {
        return Err(DriverError::check(format!("a machine cannot have {} CPUs", config.cpu)));
    }
    if !(200..=LARGEST_DISK).contains(&config.disk_size) {
        return Err(DriverError::check(format!("a disk of {} MB cannot be created", config.disk_size))
            .hint(format!("choose `--qemu-disk-size` between 200 and {LARGEST_DISK}")));
    }
    if config.io_mode == "native" && !["none", "directsync"].contains(&config.cache_mode.as_str()) {
        return Err(DriverError::check("`--qemu-io-mode native` goes past the cache, so there may be none")
            .hint("add `--qemu-cache-mode none`"));
    }
    if config.network == Network::Bridge && config.network_bridge.is_empty() {
        return Err(DriverError::check("the network `bridge` needs `--qemu-network-bridge NAME`"));
    }
    Ok(())
}

/// Checks that the workstation has enough free disk space for a start.
pub(crate) fn check_room(machine: &MachineDir) -> Result<(), DriverError> {
    let Ok(stat) = nix::sys::statvfs::statvfs(&machine.store) else { return Ok(()) };
    let free = stat.blocks_available().saturating_mul(stat.fragment_size());
    if free >= ROOM {
        return Ok(());
    }
    Err(DriverError::check(format!(
        "the disk under {} is full: {} MB are left, a machine needs {}",
        machine.store.display(),
        free >> 20,
        ROOM >> 20
    ))
    .hint("make room, or keep machines elsewhere with `--storage-path`"))
}
