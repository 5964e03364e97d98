//! The root drive. If a local machine has no boot disk, it reads its root filesystem from this read-only drive. The
//! drive is backed directly by the release's file. The machine starts with the same small initramfs as boot disks, so
//! neither QEMU nor the kernel holds a copy of the root.

/// The feature that an image lists in its manifest if its first boot stage can find the root drive.
pub const FEATURE: &str = "root-drive";

/// The drive's serial number.
pub const SERIAL: &str = "rmachine-root";
