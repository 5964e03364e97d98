//! Handles a QEMU that crashes before its machine has reported anything. Decides whether to start the machine again, and
//! what to tell the user.
//!
//! QEMU 10.0's emulator has a race between virtual CPUs. While one CPU probes the PCI devices, another CPU can access a
//! device through an outdated memory map, and QEMU aborts. On a busy workstation, that ends a few percent of the boots.
//! The machine has not run its units yet, so starting it again is as safe as a start after a power cut.

use machine_core::driver::{DriverError, MachineDir};

use crate::QemuConfig;

/// The number of crashes after which a start fails.
const MAX_CRASHES: u32 = 3;

/// Returns whether to start the machine again after its QEMU has crashed `crashes` times in a row.
pub(crate) fn may_retry(config: &QemuConfig, crashes: u32) -> bool {
    emulates_several_cpus(config) && crashes < MAX_CRASHES
}

/// Builds the error for a crash that is not retried.
pub(crate) fn error(config: &QemuConfig, machine: &MachineDir) -> DriverError {
    let hint = if emulates_several_cpus(config) {
        "try again with one CPU, or with another release of QEMU"
    } else {
        "check that the workstation has enough free memory, and try again"
    };
    DriverError::failed(format!("QEMU of machine `{}` crashed or was killed during the boot", machine.name))
        .hint(hint)
}

fn emulates_several_cpus(config: &QemuConfig) -> bool {
    config.accel_used == "tcg" && config.cpu > 1
}
