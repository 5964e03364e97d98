//! The GUID partition table of a boot disk. It follows from the disk's GUID and size, so growing is writing it again.

use std::io;

use update_core::Slot;
use uuid::{Uuid, uuid};

use crate::layout::{BIOS, BOOT, BOOT_LABEL, slot_label};
use crate::medium::put;
use crate::{Extent, Medium, STATE_PARTITION};

const BIOS_BOOT: Uuid = uuid!("21686148-6449-6e6f-744e-656564454649");
const EFI_SYSTEM: Uuid = uuid!("c12a7328-f81f-11d2-ba4b-00a0c93ec93b");
const SLOT: Uuid = uuid!("6b1f0c52-7d3e-4a89-9c41-52e8a7d0b6f3");
const LINUX_DATA: Uuid = uuid!("0fc63daf-8483-4772-8e79-3d69d8477de4");

const HEADER: usize = 92;
const GUID_OFFSET: usize = 56;
const ENTRY: usize = 128;
const ENTRIES: usize = 128;
/// Where the partitions of sector 0 begin, behind its boot code.
const MBR_TABLE: usize = 446;

/// Writes both copies of the table. Firmware and kernel ignore them until sector 0 is a [`protective_mbr`].
pub(crate) fn write(medium: &mut impl Medium, guid: Uuid) -> io::Result<()> {
    let sector = medium.sector_size();
    let entries = entries(medium, guid);
    let (last, entry_sectors) = (medium.size() / sector - 1, entries.len() as u64 / sector);
    // The backup first: one copy is valid at any time.
    for (own, other, entries_at) in [(last, 1, last - entry_sectors), (1, last, 2)] {
        let mut header = vec![0; sector as usize];
        put(&mut header, 0, b"EFI PART\0\0\x01\0");
        header[12] = HEADER as u8;
        put(
            &mut header,
            24,
            &[own, other, 2 + entry_sectors, last - entry_sectors - 1].map(u64::to_le_bytes).concat(),
        );
        put(&mut header, GUID_OFFSET, &guid.to_bytes_le());
        put(&mut header, 72, &entries_at.to_le_bytes());
        put(
            &mut header,
            80,
            &[ENTRIES as u32, ENTRY as u32, crc32fast::hash(&entries)].map(u32::to_le_bytes).concat(),
        );
        let checksum = crc32fast::hash(&header[..HEADER]);
        put(&mut header, 16, &checksum.to_le_bytes());
        medium.write_at(&entries, entries_at * sector)?;
        medium.commit(&header, own * sector)?;
    }
    Ok(())
}

/// Extends the state partition to the end of the disk; false if there is nothing to do. A table to which the owner
/// has added partitions is left alone.
pub(crate) fn grow(medium: &mut impl Medium) -> io::Result<bool> {
    let sector = medium.sector_size();
    let header = medium.read_at(HEADER, sector)?;
    let guid = Uuid::from_slice_le(&header[GUID_OFFSET..][..16]).map_err(io::Error::other)?;
    let found = medium.read_at(ENTRIES * ENTRY, 2 * sector)?;
    let has_more = found[usize::from(STATE_PARTITION) * ENTRY..].iter().any(|byte| *byte != 0);
    // The primary header is written last, so it also reveals an interrupted run.
    let is_current = header[88..] == crc32fast::hash(&entries(medium, guid)).to_le_bytes();
    if has_more || is_current {
        return Ok(false);
    }
    let mbr = protective_mbr(medium, &medium.read_at(MBR_TABLE, 0)?);
    medium.write_at(&mbr, 0)?;
    write(medium, guid).map(|()| true)
}

/// Sector 0: `boot_code`, and one partition over the whole disk that announces the GUID table.
pub(crate) fn protective_mbr(medium: &impl Medium, boot_code: &[u8]) -> [u8; 512] {
    let sectors = u32::try_from(medium.size() / medium.sector_size() - 1).unwrap_or(u32::MAX);
    let mut mbr = [0; 512];
    put(&mut mbr, 0, boot_code);
    put(&mut mbr, MBR_TABLE, &[0, 0, 2, 0, 0xee, 0xff, 0xff, 0xff, 1, 0, 0, 0]);
    put(&mut mbr, MBR_TABLE + 12, &sectors.to_le_bytes());
    put(&mut mbr, 510, &[0x55, 0xaa]);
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
    let mut entries = vec![0; ENTRIES * ENTRY];
    for ((entry, (kind, extent, name)), number) in entries.chunks_mut(ENTRY).zip(partitions).zip(1..) {
        put(entry, 0, &kind.to_bytes_le());
        put(entry, 16, &Uuid::from_u128(guid.as_u128() ^ number).to_bytes_le());
        put(entry, 32, &[extent.start / sector, extent.end() / sector - 1].map(u64::to_le_bytes).concat());
        put(entry, 56, &name.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    }
    entries
}
