//! Places GRUB for BIOS on a disk: boot code in sector 0, which names the first sector of a core in partition 1.
//!
//! The usual core finds its modules at fixed sectors, so a new core must overwrite the old one. Meanwhile, the disk
//! boots an interim core from the partition's end. Afterwards the disk is as an installation would have left it.

use std::io;

use hostos_api::manifest::BIOS_LOADER_FILE;

use super::INTERIM_LOADER_FILE;
use crate::layout::BIOS;
use crate::medium::{check_written, put};
use crate::{DiskError, Extent, Medium, Release};

/// The room for the usual core. The core of releases up to 0.5.0 takes 446 KiB of it.
const USUAL: Extent = Extent { start: BIOS.start, size: 768 << 10 };
const INTERIM: Extent = Extent { start: USUAL.end(), size: BIOS.size - USUAL.size };

/// The offset in sector 0 of the number of the core's first sector.
const CORE_POINTER: usize = 0x5c;

/// GRUB's boot code and core, patched with the core's position as `grub-bios-setup` does.
pub(crate) struct Loader {
    pub(crate) boot_code: Vec<u8>,
    pub(crate) core: Vec<u8>,
    start: u64,
}

impl Loader {
    /// Returns the loader for a new disk. It may fill the partition, as the copy of another disk's loader does.
    pub(crate) fn for_installation(release: &Release) -> Result<Self, DiskError> {
        Self::new(release, BIOS_LOADER_FILE, BIOS)
    }

    fn new(release: &Release, name: &str, room: Extent) -> Result<Self, DiskError> {
        let mut boot_code = release.loader(name)?;
        if !(1024..room.size as usize).contains(&boot_code.len()) {
            return Err(DiskError::Manifest(format!("{name} is not a boot loader")));
        }
        let mut core = boot_code.split_off(512);
        let first_sector = room.start / 512;
        boot_code.truncate(440);
        put(&mut boot_code, CORE_POINTER, &first_sector.to_le_bytes());
        // Enables the check for a BIOS that passes the wrong drive number.
        put(&mut boot_code, 0x66, &[0x90, 0x90]);
        // The core's first sector loads the remaining sectors, so it needs their position.
        put(&mut core, 0x1f4, &(first_sector + 1).to_le_bytes());
        Ok(Self { boot_code, core, start: room.start })
    }

    fn is_installed(&self, medium: &impl Medium) -> io::Result<bool> {
        Ok(medium.read_at(self.boot_code.len(), 0)? == self.boot_code
            && medium.read_at(self.core.len(), self.start)? == self.core)
    }

    /// Writes the core, whose place must not be in use, and then makes the disk boot it.
    fn activate(&self, medium: &mut impl Medium) -> io::Result<()> {
        medium.write_at(&self.core, self.start)?;
        medium.sync()?;
        check_written(medium, &self.core, self.start)?;
        let mut sector = medium.read_at(512, 0)?;
        put(&mut sector, 0, &self.boot_code);
        medium.commit(&sector, 0)
    }
}

/// Installs the release's loader unless the disk has it already, and returns whether the disk changed.
pub(super) fn replace(medium: &mut impl Medium, release: &Release) -> Result<bool, DiskError> {
    let usual = Loader::new(release, BIOS_LOADER_FILE, USUAL)?;
    if usual.is_installed(medium)? {
        return Ok(false);
    }
    // If an earlier attempt was killed, its last write may be only in the cache.
    medium.sync()?;
    let boots_interim = medium.read_at(8, CORE_POINTER as u64)? == (INTERIM.start / 512).to_le_bytes();
    if !boots_interim {
        Loader::new(release, INTERIM_LOADER_FILE, INTERIM)?.activate(medium)?;
    }
    usual.activate(medium)?;
    Ok(true)
}
