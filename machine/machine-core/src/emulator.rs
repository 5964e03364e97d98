//! What QEMU needs for each architecture: its CPU model, its firmware and the packages that have them.

use std::path::Path;

use hostos_api::Arch;

use crate::driver::DriverError;

/// Returns the value of `-machine`, without the devices that no machine needs.
#[must_use]
pub fn machine_type(arch: Arch) -> String {
    // The default interrupt controller of `virt` serves 8 CPUs at most, and KVM does not have it everywhere.
    let options = if arch.is_amd64() { "sata=off,smbus=off,usb=off,vmport=off" } else { "gic-version=max" };
    format!("{},{options}", arch.qemu_machine())
}

/// Returns the value of `-cpu`.
#[must_use]
pub fn cpu(arch: Arch, kvm: bool) -> &'static str {
    match arch {
        _ if kvm => "host",
        // ERMS advertises fast byte-wise string copies. The guest would use them to clear and copy every page, and QEMU
        // emulates them one byte at a time. FSRM must be off too: Linux 6.1 assumes that it implies ERMS, and hangs.
        Arch::Amd64 => "max,erms=off,fsrm=off",
        // QEMU's models of real CPUs lack E0PD, so Linux enables page table isolation, which makes an emulated
        // system call 15 times slower. Pointer authentication and scalable vectors are slow to emulate too.
        _ => "max,pauth=off,sve=off,sme=off",
    }
}

/// Returns the hint for a missing emulator.
#[must_use]
pub fn install_hint(arch: Arch) -> &'static str {
    if arch.is_amd64() {
        "install it: `sudo apt install qemu-system-x86`, `sudo dnf install qemu-system-x86-core` \
         or `sudo pacman -S qemu-system-x86`"
    } else {
        "install it: `sudo apt install qemu-system-arm`, `sudo dnf install qemu-system-aarch64-core` \
         or `sudo pacman -S qemu-system-aarch64`"
    }
}

/// Returns the installed UEFI firmware.
pub fn firmware(arch: Arch) -> Result<&'static str, DriverError> {
    arch.firmware().iter().copied().find(|path| Path::new(path).exists()).ok_or_else(|| {
        let (debian, others) = if arch.is_amd64() { ("ovmf", "edk2-ovmf") } else { ("qemu-efi-aarch64", "edk2-aarch64") };
        DriverError::check("no UEFI firmware for QEMU is installed")
            .hint(format!("install it: `sudo apt install {debian}`, `sudo dnf install {others}` or `sudo pacman -S {others}`"))
    })
}
