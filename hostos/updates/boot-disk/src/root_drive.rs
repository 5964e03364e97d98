//! The root drive: a read-only drive from which a local machine without a boot disk reads its root filesystem. Neither
//! QEMU nor the kernel holds a copy of the root, because the drive is backed directly by the release's file, and the
//! machine starts with the same small initramfs as a boot disk.

/// The feature that an image lists in its manifest if its first boot stage can find the root drive.
pub const FEATURE: &str = "root-drive";

/// The drive's serial number.
pub const SERIAL: &str = "rmachine-root";
