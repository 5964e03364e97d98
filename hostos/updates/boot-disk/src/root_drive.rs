//! The read-only drive from which a local machine without a boot disk reads its root filesystem. The drive is backed
//! directly by the release's file. The machine starts with the same small initramfs as boot disks, so neither QEMU nor
//! the kernel holds a copy of the root.

/// The manifest feature of images whose stage 1 can find the root drive.
pub const FEATURE: &str = "root-drive";

/// The drive's serial number.
pub const SERIAL: &str = "rmachine-root";
