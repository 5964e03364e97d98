//! Provides access to the slots and the boot loader state of an installed disk.

use std::path::Path;

use hostos_api::manifest::{DISK_INITRAMFS_FILE, ROOT_OFFSET};
use sha2::{Digest, Sha256};
use update_core::{BootState, Slot, environment_block};

use crate::fat::{Node, Plan, Volume};
use crate::layout::{
    self, COMMAND_LINE, CONFIG, ENVIRONMENT, INITRAMFS, KERNEL, MANIFEST, MIB, REQUEST, ROOT,
};
use crate::release::CHUNK;
use crate::{DiskError, EfiPartition, Extent, MINIMUM_SIZE, Medium, Release, gpt};

pub(crate) const BOOT_VOLUME: Volume = Volume { extent: layout::BOOT, label: layout::BOOT_LABEL };

pub(crate) const SCRIPT: &[u8] = include_bytes!("grub.cfg");

/// The number of bytes written between syncs. Regular syncs limit memory use, because the kernel cannot reclaim dirty
/// pages.
const SYNC_INTERVAL: u64 = 8 * MIB;

/// An installed disk.
#[derive(Debug)]
pub struct BootDisk<M> {
    pub(crate) medium: M,
}

impl<M: Medium> BootDisk<M> {
    /// Opens a boot disk. Fails with [`DiskError::NotInstalled`] unless an installation on `medium` has finished.
    pub fn open(medium: M) -> Result<Self, DiskError> {
        if is_installed(&medium)? { Ok(Self { medium }) } else { Err(DiskError::NotInstalled) }
    }

    /// Returns the medium.
    pub fn into_medium(self) -> M {
        self.medium
    }

    /// Reads the boot loader's state from GRUB's environment block. If the block is damaged, returns a state that boots
    /// slot A, which is also the loader's fallback.
    pub fn state(&self) -> Result<BootState, DiskError> {
        let sector = self.medium.read_at(512, self.environment()?)?;
        Ok(BootState::parse(&sector).unwrap_or_else(|| BootState::new(Slot::A)))
    }

    /// Changes the boot loader's state, atomically and durably.
    pub fn change_state(&mut self, change: impl FnOnce(&mut BootState)) -> Result<(), DiskError> {
        let mut state = self.state()?;
        change(&mut state);
        let offset = self.environment()?;
        Ok(self.medium.commit(&state.to_sector()?, offset)?)
    }

    /// Installs this release's script for the boot loader, atomically and durably. Returns whether the script changed.
    pub fn renew_script(&mut self) -> Result<bool, DiskError> {
        BOOT_VOLUME.replace(&mut self.medium, &["efi", "debian"], &[("grub.cfg", SCRIPT)])
    }

    fn environment(&self) -> Result<u64, DiskError> {
        Ok(BOOT_VOLUME.find(&self.medium, ENVIRONMENT)?.ok_or(DiskError::NotInstalled)?.start)
    }

    /// The Ignition config that the disk was installed with, or last reset to, unless it has been applied and forgotten.
    pub fn config(&self) -> Result<Option<Vec<u8>>, DiskError> {
        let installed = BOOT_VOLUME.read(&self.medium, CONFIG)?.filter(|config| !config.is_empty());
        Ok(self.reset_config()?.or(installed))
    }

    /// The partition that UEFI boots from.
    pub fn efi_partition(&self) -> Result<EfiPartition, DiskError> {
        Ok(gpt::efi_partition(&self.medium)?)
    }

    /// Returns the id of the installation request that was recorded when the disk was installed.
    pub fn request(&self) -> Result<Option<String>, DiskError> {
        Ok(BOOT_VOLUME.read(&self.medium, REQUEST)?.map(|id| String::from_utf8_lossy(&id).into_owned()))
    }

    /// Finishes the setup of a disk that was copied from an image: gives the disk a unique id, and extends the state
    /// partition to the disk's end. Returns whether the partition table changed.
    pub fn adopt(&mut self) -> Result<bool, DiskError> {
        if self.state()?.disk.is_empty() {
            self.change_state(|state| state.disk = uuid::Uuid::new_v4().simple().to_string())?;
        }
        Ok(gpt::grow(&mut self.medium)?)
    }

    /// Returns the release in a slot, reading only its manifest.
    pub fn release(&self, slot: Slot) -> Result<Release, DiskError> {
        let volume = slot_volume(slot);
        let manifest = if volume.exists(&self.medium)? { volume.read(&self.medium, MANIFEST)? } else { None };
        Release::new(Path::new(""), manifest.ok_or(DiskError::EmptySlot(slot))?)
    }

    /// Locates the root filesystem of a slot.
    pub fn root(&self, slot: Slot) -> Result<Extent, DiskError> {
        let file = self.file(slot, ROOT)?;
        Ok(Extent { start: file.start + ROOT_OFFSET, size: file.size.saturating_sub(ROOT_OFFSET) })
    }

    /// Verifies a slot's files against its manifest, and returns the release.
    pub fn verify(&self, slot: Slot) -> Result<Release, DiskError> {
        let release = self.release(slot)?;
        self.compare(slot, &release).map(|()| release)
    }

    /// Writes `release` to a slot. The slot counts as empty until all files have been read back and match the manifest.
    pub fn write_slot(&mut self, slot: Slot, release: &Release) -> Result<(), DiskError> {
        plan_slot(slot, release)?.write(&mut self.medium)?;
        for (name, source) in payload(release) {
            let start = self.file(slot, name)?.start;
            release.stream(source, |chunk, offset| {
                if offset > 0 && offset.is_multiple_of(SYNC_INTERVAL) {
                    self.medium.sync()?;
                }
                self.medium.write_at(chunk, start + offset)
            })?;
        }
        self.medium.sync()?;
        if let Err(error) = self.compare(slot, release) {
            // The disk is to blame only if the source is intact.
            verify_payload(release)?;
            return Err(error);
        }
        Ok(slot_volume(slot).commit(&mut self.medium)?)
    }

    fn compare(&self, slot: Slot, release: &Release) -> Result<(), DiskError> {
        for (name, source) in payload(release) {
            let file = self.file(slot, name)?;
            let mut digest = Sha256::new();
            for offset in (file.start..file.end()).step_by(CHUNK) {
                digest.update(self.medium.read_at(CHUNK.min((file.end() - offset) as usize), offset)?);
            }
            if !release.matches(source, digest) {
                return Err(DiskError::DamagedSlot(slot, name));
            }
        }
        Ok(())
    }

    pub(crate) fn file(&self, slot: Slot, name: &'static str) -> Result<Extent, DiskError> {
        slot_volume(slot).find(&self.medium, name)?.ok_or(DiskError::DamagedSlot(slot, name))
    }
}

pub(crate) fn is_installed(medium: &impl Medium) -> std::io::Result<bool> {
    Ok(medium.size() >= MINIMUM_SIZE
        && medium.read_at(2, 510)? == [0x55, 0xaa]
        && BOOT_VOLUME.exists(medium)?)
}

pub(crate) fn slot_volume(slot: Slot) -> Volume {
    Volume { extent: Extent::of_slot(slot), label: layout::slot_label(slot) }
}

pub(crate) fn plan_slot(slot: Slot, release: &Release) -> Result<Plan, DiskError> {
    release.check_bootable()?;
    let manifest = release.manifest();
    let command_line = environment_block(&[("cmdline", manifest.cmdline.clone())], 1024)?;
    slot_volume(slot).plan(&[
        Node::Reserved(KERNEL, release.size_of(&manifest.kernel)?),
        Node::Reserved(INITRAMFS, release.size_of(DISK_INITRAMFS_FILE)?),
        Node::Reserved(ROOT, release.size_of(&manifest.initramfs)?),
        Node::File(COMMAND_LINE, &command_line),
        Node::File(MANIFEST, release.manifest_bytes()),
    ])
}

pub(crate) fn verify_payload(release: &Release) -> Result<(), DiskError> {
    payload(release).into_iter().try_for_each(|(_, source)| release.verify(source))
}

/// Returns the large files of a slot: the kernel, the initramfs and the root. Each pair is the file's name in the slot
/// and its name in the release.
pub(crate) fn payload(release: &Release) -> [(&'static str, &str); 3] {
    let [kernel, initramfs, root] = release.slot_files();
    [(KERNEL, kernel), (INITRAMFS, initramfs), (ROOT, root)]
}
