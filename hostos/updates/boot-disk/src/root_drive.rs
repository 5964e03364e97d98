//! A local machine without a boot disk reads its root from a read-only drive, which is the release's own file. It
//! starts with the small initramfs of boot disks, so neither QEMU nor the kernel holds a copy of the root.

/// The manifest feature of images whose stage 1 can find the root drive.
pub const FEATURE: &str = "root-drive";

/// The drive's serial number.
pub const SERIAL: &str = "rmachine-root";
