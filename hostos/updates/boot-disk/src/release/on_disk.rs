//! Reads a release from a boot disk, so that a USB stick can install itself on another disk.

use std::collections::BTreeMap;
use std::path::Path;

use hostos_api::manifest::{BIOS_LOADER_FILE, EFI_LOADER_FILE, SHIM_FILE};
use update_core::Slot;

use crate::device::Device;
use crate::disk::{BOOT_VOLUME, payload};
use crate::install::{arch_of, efi_names};
use crate::layout::BIOS;
use crate::{BootDisk, DiskError, Extent, Medium as _, Release};

/// The files of a release, by their names in its manifest.
#[derive(Clone, Debug, Default)]
pub(super) struct Files {
    /// The locations of the slot's files.
    pub(super) payload: BTreeMap<String, Extent>,
    /// The files of the disk's boot loader. They may come from another release, so they cannot be verified against
    /// the slot's manifest.
    pub(super) loader: BTreeMap<&'static str, Vec<u8>>,
}

impl Release {
    /// The release in a slot of the boot disk `device`, with that disk's boot loader.
    pub fn on_disk(device: &Path, slot: Slot) -> Result<Self, DiskError> {
        let disk = BootDisk::open(Device::open(device)?)?;
        let medium = &disk.medium;
        let release = disk.release(slot)?;
        let mut files = Files::default();
        for (name, source) in payload(&release) {
            files.payload.insert(source.to_owned(), disk.file(slot, name)?);
        }
        let [first, grub] =
            efi_names(arch_of(&release)?).map(|name| BOOT_VOLUME.find_below(medium, &["efi", "boot", &name]));
        let first = first?.ok_or(DiskError::NotInstalled)?;
        // On a disk without shim, firmware starts GRUB itself.
        for (name, file) in [(SHIM_FILE, first), (EFI_LOADER_FILE, grub?.unwrap_or(first))] {
            files.loader.insert(name, medium.read_at(file.size as usize, file.start)?);
        }
        // The core's length is not recorded. This is the most that an installation accepts.
        let core = medium.read_at(BIOS.size as usize - 513, BIOS.start)?;
        files.loader.insert(BIOS_LOADER_FILE, [medium.read_at(512, 0)?, core].concat());
        Ok(Self { dir: device.to_owned(), on_disk: Some(files), ..release })
    }
}
