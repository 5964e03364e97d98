//! Encodes a GUID partition table with 128 entries. The caller writes and syncs the bytes.

use uuid::Uuid;

/// The first bytes of a header.
pub const SIGNATURE: &[u8] = b"EFI PART";
/// The number of header bytes that the checksum covers.
pub const HEADER_SIZE: usize = 92;
/// How many partitions a table has room for.
pub const ENTRIES: u32 = 128;
/// The size of one partition entry, in bytes.
pub const ENTRY_SIZE: usize = 128;
/// The size of all partition entries, used or not, in bytes.
pub const ENTRIES_BYTES: usize = ENTRIES as usize * ENTRY_SIZE;
/// The offset of the MBR's partition entries in sector 0, after the boot code.
pub const MBR_TABLE: usize = 446;

/// Encodes the entry of a partition from sector `first` to `last`, inclusive. The label is cut after 36 UTF-16 units.
#[must_use]
pub fn entry(kind: Uuid, guid: Uuid, first: u64, last: u64, flags: u64, label: &str) -> Vec<u8> {
    let mut entry = [kind.to_bytes_le(), guid.to_bytes_le()].concat();
    entry.extend([first, last, flags].map(u64::to_le_bytes).concat());
    entry.extend(label.encode_utf16().flat_map(u16::to_le_bytes));
    entry.resize(ENTRY_SIZE, 0);
    entry
}

/// Encodes the headers of both copies of the table. Each tuple holds the header, its byte offset, and the byte offset
/// at which to write `entries`.
///
/// The backup comes first. If it is synced before the primary copy is written, one copy is valid at any time.
#[must_use]
pub fn headers(guid: Uuid, entries: &[u8], sectors: u64, sector_size: u64) -> [(Vec<u8>, u64, u64); 2] {
    let entry_sectors = ENTRIES_BYTES as u64 / sector_size;
    let first_usable = 2 + entry_sectors;
    let last = sectors - 1;
    [(last, 1, last - entry_sectors), (1, last, 2)].map(|(own, other, entries_at)| {
        let mut header = SIGNATURE.to_vec();
        // Revision 1.0, the size, room for the checksum, a reserved word.
        header.extend([0x0001_0000, HEADER_SIZE as u32, 0, 0].map(u32::to_le_bytes).concat());
        header.extend([own, other, first_usable, sectors - first_usable].map(u64::to_le_bytes).concat());
        header.extend(guid.to_bytes_le());
        header.extend(entries_at.to_le_bytes());
        header.extend([ENTRIES, ENTRY_SIZE as u32, crc32fast::hash(entries)].map(u32::to_le_bytes).concat());
        let checksum = crc32fast::hash(&header);
        header[16..20].copy_from_slice(&checksum.to_le_bytes());
        header.resize(sector_size as usize, 0);
        (header, own * sector_size, entries_at * sector_size)
    })
}

/// Encodes the protective MBR, which is sector 0 from offset [`MBR_TABLE`] on. It has one partition that covers the
/// whole disk, so that old tools leave the disk alone.
#[must_use]
pub fn protective_mbr(sectors: u64) -> [u8; 66] {
    let mut mbr = [0; 66];
    mbr[..12].copy_from_slice(&[0, 0, 2, 0, 0xee, 0xff, 0xff, 0xff, 1, 0, 0, 0]);
    mbr[12..16].copy_from_slice(&u32::try_from(sectors - 1).unwrap_or(u32::MAX).to_le_bytes());
    mbr[64..].copy_from_slice(&[0x55, 0xaa]);
    mbr
}
