//! Resets or erases the disk that a machine runs from.
//!
//! Neither operation is possible while the state partition is mounted. So a command only records a request on the boot
//! partition, and PID 1 performs the operation later. The request is removed in the last step, so that the next boot
//! repeats an operation that a power cut interrupted.

use hostos_api::state_format::UNFORMATTED;

use crate::device::Device;
use crate::disk::BOOT_VOLUME;
use crate::layout::{CONFIG, MIB, RESET_CONFIG, WIPE};
use crate::{BootDisk, DiskError, Extent, Medium};

/// Bytes that are erased between two reports of progress.
const STEP: u64 = 1024 * MIB;

/// The kind of wipe that is requested for a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Wipe {
    /// The disk loses its state, and boots with a new config.
    Reset,
    /// The whole disk is zeroed.
    Erase,
}

impl<M: Medium> BootDisk<M> {
    /// Requests a [`Wipe::Reset`] to this Ignition config.
    pub fn request_reset(&mut self, config: &[u8]) -> Result<(), DiskError> {
        BOOT_VOLUME.write(&mut self.medium, RESET_CONFIG, config)?;
        BOOT_VOLUME.write(&mut self.medium, WIPE, b"reset")
    }

    /// Requests a [`Wipe::Erase`].
    pub fn request_erasure(&mut self) -> Result<(), DiskError> {
        BOOT_VOLUME.write(&mut self.medium, WIPE, b"erase")
    }

    /// Returns the wipe that has been requested and not yet completed, if any.
    pub fn requested_wipe(&self) -> Result<Option<Wipe>, DiskError> {
        Ok(match BOOT_VOLUME.read(&self.medium, WIPE)?.as_deref() {
            Some(b"reset") => Some(Wipe::Reset),
            Some(b"erase") => Some(Wipe::Erase),
            _ => None,
        })
    }

    /// Returns the Ignition config that was stored by the last request for a reset, if any.
    pub fn reset_config(&self) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(BOOT_VOLUME.read(&self.medium, RESET_CONFIG)?.filter(|config| !config.is_empty()))
    }

    /// Overwrites the stored Ignition configs once one of them has been applied. They may hold keys, and any computer
    /// can read the boot partition. The config of a requested reset stays.
    pub fn forget_config(&mut self) -> Result<(), DiskError> {
        if self.requested_wipe()?.is_some() {
            return Ok(());
        }
        for name in [CONFIG, RESET_CONFIG] {
            if BOOT_VOLUME.find(&self.medium, name)?.is_some_and(|file| file.size > 0) {
                BOOT_VOLUME.write(&mut self.medium, name, b"")?;
            }
        }
        Ok(())
    }

    /// Removes the disk's id and its stored Ignition configs, which may hold keys, so that the disk can be copied. Each
    /// copy gets a new id from [`Self::adopt`].
    pub fn forget_identity(&mut self) -> Result<(), DiskError> {
        BOOT_VOLUME.write(&mut self.medium, CONFIG, b"")?;
        BOOT_VOLUME.write(&mut self.medium, RESET_CONFIG, b"")?;
        self.change_state(|state| state.disk.clear())
    }

    /// Marks the state partition as unformatted, and removes the previous config. The blocks of the old files are not
    /// overwritten.
    pub fn reset(&mut self) -> Result<(), DiskError> {
        let mut first_block = UNFORMATTED.to_vec();
        first_block.resize(ext4_format::BLOCK_SIZE as usize, 0);
        self.medium.commit(&first_block, Extent::of_state(self.medium.size()).start)?;
        BOOT_VOLUME.write(&mut self.medium, CONFIG, b"")?;
        BOOT_VOLUME.write(&mut self.medium, WIPE, b"")
    }
}

impl BootDisk<Device> {
    /// Erases the stored configs and everything from the start of the state partition to the end of the disk, reporting
    /// progress in percent. The disk remains bootable. If a range cannot be written, the later ranges are still erased
    /// before the error is returned.
    pub fn erase_data(&mut self, mut progress: impl FnMut(u64)) -> Result<(), DiskError> {
        let mut result =
            [CONFIG, RESET_CONFIG].iter().try_for_each(|name| BOOT_VOLUME.write(&mut self.medium, name, b""));
        let end = self.medium.size();
        for start in (Extent::of_state(end).start..end).step_by(STEP as usize) {
            let range = Extent { start, size: STEP.min(end - start) };
            result = result.and(self.medium.zero(range).map_err(DiskError::Io));
            progress(range.end() * 100 / end);
        }
        result
    }

    /// Erases the partition table, the boot loader and both slots.
    pub fn erase_system(&mut self) -> Result<(), DiskError> {
        let size = Extent::of_state(self.medium.size()).start;
        Ok(self.medium.zero(Extent { start: 0, size })?)
    }
}
