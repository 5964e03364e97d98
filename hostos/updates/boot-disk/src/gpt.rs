//! The GUID partition table of a boot disk. The table depends only on the disk's GUID and size, so it is simply
//! rewritten when the disk grows.

use std::io;

use block_devices::gpt::{self, ENTRIES_BYTES, ENTRY_SIZE, HEADER_SIZE, MBR_TABLE};
use update_core::Slot;
use uuid::{Uuid, uuid};

use crate::layout::{BIOS, BOOT, BOOT_LABEL, slot_label};
use crate::medium::put;
use crate::{Extent, Medium, STATE_PARTITION};

const BIOS_BOOT: Uuid = uuid!("21686148-6449-6e6f-744e-656564454649");
const EFI_SYSTEM: Uuid = uuid!("c12a7328-f81f-11d2-ba4b-00a0c93ec93b");
const SLOT: Uuid = uuid!("6b1f0c52-7d3e-4a89-9c41-52e8a7d0b6f3");
const LINUX_DATA: Uuid = uuid!("0fc63daf-8483-4772-8e79-3d69d8477de4");

const GUID_OFFSET: usize = 56;

/// The values by which a UEFI boot entry identifies the partition that holds the boot loader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EfiPartition {
    /// The partition's number, counted from 1.
    pub number: u32,
    /// The partition's start, in logical sectors.
    pub first_sector: u64,
    /// The partition's length, in logical sectors.
    pub sectors: u64,
    /// The partition's GUID, in the table's byte order.
    pub guid: [u8; 16],
}

pub(crate) fn efi_partition(medium: &impl Medium) -> io::Result<EfiPartition> {
    let sector = medium.sector_size();
    let entry = medium.read_at(ENTRY_SIZE, 2 * sector + ENTRY_SIZE as u64)?;
    let mut guid = [0; 16];
    guid.copy_from_slice(&entry[16..32]);
    Ok(EfiPartition { number: 2, first_sector: BOOT.start / sector, sectors: BOOT.size / sector, guid })
}

/// Writes the primary and the backup copy of the table. The firmware and the kernel ignore both copies until the caller
/// writes a [`protective_mbr`] to sector 0.
pub(crate) fn write(medium: &mut impl Medium, guid: Uuid) -> io::Result<()> {
    let sector = medium.sector_size();
    let entries = entries(medium, guid);
    for (header, header_at, entries_at) in gpt::headers(guid, &entries, medium.size() / sector, sector) {
        medium.write_at(&entries, entries_at)?;
        medium.commit(&header, header_at)?;
    }
    Ok(())
}

/// Extends the state partition to the end of the disk, and returns whether the table changed. If the machine's owner
/// has added partitions, the table is left alone.
pub(crate) fn grow(medium: &mut impl Medium) -> io::Result<bool> {
    let sector = medium.sector_size();
    let header = medium.read_at(HEADER_SIZE, sector)?;
    let guid = Uuid::from_slice_le(&header[GUID_OFFSET..][..16]).map_err(io::Error::other)?;
    let found = medium.read_at(ENTRIES_BYTES, 2 * sector)?;
    let has_more = found[usize::from(STATE_PARTITION) * ENTRY_SIZE..].iter().any(|byte| *byte != 0);
    // The primary header is written last, so it also reveals an interrupted run.
    let is_current = header[88..] == crc32fast::hash(&entries(medium, guid)).to_le_bytes();
    if has_more || is_current {
        return Ok(false);
    }
    let mbr = protective_mbr(medium, &medium.read_at(MBR_TABLE, 0)?);
    medium.write_at(&mbr, 0)?;
    write(medium, guid).map(|()| true)
}

/// Builds sector 0, which holds `boot_code` and one partition entry. That entry covers the whole disk and marks it as a
/// GPT disk.
pub(crate) fn protective_mbr(medium: &impl Medium, boot_code: &[u8]) -> [u8; 512] {
    let mut mbr = [0; 512];
    put(&mut mbr, 0, boot_code);
    put(&mut mbr, MBR_TABLE, &gpt::protective_mbr(medium.size() / medium.sector_size()));
    mbr
}

fn entries(medium: &impl Medium, guid: Uuid) -> Vec<u8> {
    let partitions = [
        (BIOS_BOOT, BIOS, "BIOS-BOOT"),
        (EFI_SYSTEM, BOOT, BOOT_LABEL),
        (SLOT, Extent::of_slot(Slot::A), slot_label(Slot::A)),
        (SLOT, Extent::of_slot(Slot::B), slot_label(Slot::B)),
        (LINUX_DATA, Extent::of_state(medium.size()), hostos_api::STATE_DISK),
    ];
    let sector = medium.sector_size();
    let mut entries = vec![0; ENTRIES_BYTES];
    for ((entry, (kind, extent, name)), number) in entries.chunks_mut(ENTRY_SIZE).zip(partitions).zip(1..) {
        let own_guid = Uuid::from_u128(guid.as_u128() ^ number);
        put(entry, 0, &gpt::entry(kind, own_guid, extent.start / sector, extent.end() / sector - 1, 0, name));
    }
    entries
}
