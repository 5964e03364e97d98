//! How a machine gets its kernel: from QEMU, or from a boot disk through firmware and GRUB.
//!
//! With direct kernel boot, `-no-reboot` applies only until the machine is ready: a panic during the boot makes QEMU
//! exit at once, and a later panic restarts the machine.

use std::str::FromStr;

use boot_disk::{DiskError, InstallOptions, Installation, MINIMUM_SIZE, MemoryDisk, Release};
use hostos_api::Arch;
use machine_core::driver::DriverError;
use machine_core::emulator;
use machine_store::Image;
use serde::{Deserialize, Serialize};

use crate::{QemuConfig, QemuOptions};

/// How a machine boots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Boot {
    /// QEMU loads the kernel from the store: the fastest way.
    #[default]
    Kernel,
    /// The machine boots from its own disk by BIOS, and updates itself.
    Bios,
    /// The machine boots from its own disk by UEFI, and updates itself.
    Uefi,
}

impl FromStr for Boot {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        serde_json::from_value(text.into()).map_err(|_| "use kernel, bios or uefi".to_owned())
    }
}

impl Boot {
    pub(crate) fn is_direct(&self) -> bool {
        *self == Self::Kernel
    }

    /// Returns the firmware file, or `None` if QEMU's default is sufficient.
    pub(crate) fn firmware(self, arch: Arch) -> Result<Option<&'static str>, DriverError> {
        (self == Self::Uefi).then(|| emulator::firmware(arch)).transpose()
    }

    /// Fails unless this boot mode supports shared directories. They are announced on the kernel command line, which
    /// QEMU sets only when it loads the kernel.
    pub(crate) fn check_directories(self) -> Result<(), DriverError> {
        if self.is_direct() {
            return Ok(());
        }
        Err(DriverError::check(
            "a machine that boots from its own disk cannot mount directories of the workstation",
        )
        .hint("create it with `--qemu-boot kernel`, or copy files with `rmachine scp`"))
    }
}

/// Returns whether the machine is shut down with the power key of a virtio keyboard instead of the power button.
///
/// That is the case on arm64 with direct kernel boot. Without firmware, QEMU's `virt` board has no ACPI, so its power
/// button is a GPIO key, for which Debian's cloud kernel has no driver.
pub(crate) fn has_power_key(options: &QemuOptions) -> bool {
    options.arch == Arch::Arm64 && options.boot.is_direct()
}

/// Checks that a machine can boot with this configuration.
pub(crate) fn check(config: &QemuConfig, options: &QemuOptions) -> Result<(), DriverError> {
    let minimum = MINIMUM_SIZE.div_ceil(1_000_000);
    if !options.boot.is_direct() && config.disk_size < minimum {
        return Err(DriverError::check(format!("a boot disk of {} MB is too small", config.disk_size))
            .hint(format!("choose at least `--qemu-disk-size {minimum}`")));
    }
    if options.boot == Boot::Bios && !options.arch.is_amd64() {
        return Err(DriverError::check(format!("an {} machine has no BIOS", options.arch))
            .hint("use `--qemu-boot uefi`"));
    }
    options.boot.firmware(options.arch)?;
    if options.directories.is_empty() { Ok(()) } else { options.boot.check_directories() }
}

/// Builds a qcow2 boot disk with `image` installed. The disk has no shim, because the machine's firmware has no Secure
/// Boot.
pub(crate) fn disk(config: &QemuConfig, image: &Image) -> Result<Vec<u8>, DiskError> {
    let kernel_arguments = config.cmdline.split_whitespace().map(str::to_owned).collect();
    let options = InstallOptions { kernel_arguments, config: None, format_state: true };
    let blank = MemoryDisk::new(config.disk_size * 1_000_000);
    Ok(Installation::begin_without_shim(blank, &Release::open(&image.dir)?, &options)?
        .finish()?
        .into_medium()
        .into_qcow2()?)
}
