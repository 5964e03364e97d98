//! The layout of a boot disk. Installed disks and `grub.cfg` depend on every value here.

use update_core::Slot;

pub(crate) const MIB: u64 = 1 << 20;

/// The minimum size of a boot disk, in bytes.
pub const MINIMUM_SIZE: u64 = 1024 * MIB;

/// The number of the partition with the machine's state.
pub const STATE_PARTITION: u8 = 5;

/// A range of a disk, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The offset of the range.
    pub start: u64,
    /// The length of the range.
    pub size: u64,
}

impl Extent {
    pub(crate) const fn end(self) -> u64 {
        self.start + self.size
    }

    /// The partition of a slot.
    #[must_use]
    pub const fn of_slot(slot: Slot) -> Self {
        let size = 256 * MIB;
        Self { start: BOOT.end() + slot as u64 * size, size }
    }

    /// The state partition of a disk of `disk_size` bytes. The last MiB is left to the backup of the partition table.
    #[must_use]
    pub fn of_state(disk_size: u64) -> Self {
        let start = Self::of_slot(Slot::B).end();
        Self { start, size: (disk_size / MIB * MIB).saturating_sub(start + MIB) }
    }
}

pub(crate) const BIOS: Extent = Extent { start: MIB, size: MIB };
pub(crate) const BOOT: Extent = Extent { start: BIOS.end(), size: 32 * MIB };

pub(crate) const BOOT_LABEL: &str = "RM-BOOT";
pub(crate) const ENVIRONMENT: &str = "grubenv";
pub(crate) const CONFIG: &str = "config.ign";
pub(crate) const REQUEST: &str = "request";
pub(crate) const RESET_CONFIG: &str = "reset.ign";
pub(crate) const WIPE: &str = "wipe";

pub(crate) const KERNEL: &str = "vmlinuz";
pub(crate) const INITRAMFS: &str = "initrd";
/// The name under which a slot stores the release's full initramfs. A boot disk uses only the root filesystem inside
/// this initramfs.
pub(crate) const ROOT: &str = "root";
pub(crate) const MANIFEST: &str = "manifest";
pub(crate) const COMMAND_LINE: &str = "cmdline";

pub(crate) fn slot_label(slot: Slot) -> &'static str {
    match slot {
        Slot::A => "RM-SLOT-A",
        Slot::B => "RM-SLOT-B",
    }
}
