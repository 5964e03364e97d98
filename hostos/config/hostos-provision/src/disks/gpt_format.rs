//! Reads and writes a GUID partition table, which consists of two headers with 128 entries each and the protective MBR.
//!
//! If the primary table is damaged, the backup is read. Both copies are always written. Tables with a different number
//! or size of entries are not modified.
//!
//! The crate `gpt` is not used, because it renumbers sparse partitions.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use block_devices::gpt::{self, ENTRIES, ENTRIES_BYTES, ENTRY_SIZE, HEADER_SIZE, MBR_TABLE, SIGNATURE};
use uuid::Uuid;

use super::partitions::{Entry, Room, Table};

const MIB: u64 = 1 << 20;

/// A GUID partition table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Gpt {
    pub(super) table: Table,
    guid: Uuid,
    sectors: u64,
    sector: u64,
}

/// Why a partition table could not be read.
#[derive(Debug)]
pub(super) enum ReadError {
    /// The disk has no GPT.
    None,
    /// The disk has an unusual GPT, which must not be changed.
    Unusual(&'static str),
    Io(io::Error),
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl Gpt {
    /// Creates an empty table for a disk with `sectors` sectors of `sector` bytes.
    pub(super) fn new(sectors: u64, sector: u64) -> Self {
        Self { table: Table::new(), guid: Uuid::new_v4(), sectors, sector }
    }

    /// Reads the first valid copy of the table.
    pub(super) fn read(file: &File, sectors: u64, sector: u64) -> Result<Self, ReadError> {
        match Self::read_copy(file, 1, sectors, sector) {
            Err(ReadError::None) if sectors > 1 => Self::read_copy(file, sectors - 1, sectors, sector),
            other => other,
        }
    }

    fn read_copy(file: &File, at: u64, sectors: u64, sector: u64) -> Result<Self, ReadError> {
        let mut header = [0; HEADER_SIZE];
        match file.read_exact_at(&mut header, at * sector) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(ReadError::None),
            other => other?,
        }
        let word = |at: usize| u32::from_le_bytes(header[at..at + 4].try_into().unwrap_or_default());
        let long = |at: usize| u64::from_le_bytes(header[at..at + 8].try_into().unwrap_or_default());
        let mut blank = header;
        blank[16..20].fill(0);
        if &header[..8] != SIGNATURE
            || word(12) as usize != HEADER_SIZE
            || crc32fast::hash(&blank) != word(16)
        {
            return Err(ReadError::None);
        }
        if word(80) != ENTRIES || word(84) as usize != ENTRY_SIZE {
            return Err(ReadError::Unusual("it has another number or size of entries than 128"));
        }
        let mut entries = vec![0; ENTRIES_BYTES];
        file.read_exact_at(&mut entries, long(72).saturating_mul(sector))?;
        if crc32fast::hash(&entries) != word(88) {
            return Err(ReadError::None);
        }
        let used = entries.chunks(ENTRY_SIZE).zip(1..).filter(|(bytes, _)| bytes[..16] != [0; 16]);
        let table = used.map(|(bytes, number)| (number, entry_of(bytes))).collect();
        Ok(Self { table, guid: guid_of(&header[56..72]), sectors, sector })
    }

    /// Returns the usable sectors between the table's two copies.
    pub(super) fn room(&self) -> Room {
        let first = 2 + ENTRIES_BYTES as u64 / self.sector;
        Room { first, last: self.sectors.saturating_sub(first), per_mib: MIB / self.sector }
    }

    /// Writes the backup and then the primary table, so that one copy is always intact.
    pub(super) fn write(&self, file: &File, with_mbr: bool) -> io::Result<()> {
        let mut entries = vec![0; ENTRIES_BYTES];
        for (number, entry) in &self.table {
            let at = (*number as usize - 1) * ENTRY_SIZE;
            entries[at..at + ENTRY_SIZE].copy_from_slice(&bytes_of(entry));
        }
        for (header, header_at, entries_at) in gpt::headers(self.guid, &entries, self.sectors, self.sector) {
            file.write_all_at(&entries, entries_at)?;
            file.write_all_at(&header, header_at)?;
            file.sync_data()?;
        }
        if with_mbr {
            file.write_all_at(&gpt::protective_mbr(self.sectors), MBR_TABLE as u64)
        } else {
            Ok(())
        }
    }
}

/// Whether a disk has the partitions of a plain MBR.
pub(super) fn has_mbr_partitions(device: &Path) -> io::Result<bool> {
    let mut mbr = [0; 512];
    match File::open(device)?.read_exact_at(&mut mbr, 0) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
        other => other?,
    }
    let types = [450, 466, 482, 498].map(|at| mbr[at]);
    Ok(mbr[510..] == [0x55, 0xaa] && types.iter().any(|kind| !matches!(kind, 0 | 0xee)))
}

fn guid_of(bytes: &[u8]) -> Uuid {
    bytes.try_into().map_or_else(|_| Uuid::nil(), Uuid::from_bytes_le)
}

fn entry_of(bytes: &[u8]) -> Entry {
    let long = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap_or_default());
    let units: Vec<u16> = bytes[56..].chunks(2).map(|pair| u16::from_le_bytes([pair[0], pair[1]])).collect();
    let end = units.iter().position(|unit| *unit == 0).unwrap_or(units.len());
    let upper = |guid: Uuid| guid.to_string().to_ascii_uppercase();
    Entry {
        first: long(32),
        last: long(40),
        flags: long(48),
        label: String::from_utf16_lossy(&units[..end]),
        type_guid: upper(guid_of(&bytes[..16])),
        guid: upper(guid_of(&bytes[16..32])),
    }
}

fn bytes_of(entry: &Entry) -> Vec<u8> {
    let guid = |text: &str| Uuid::parse_str(text).unwrap_or_else(|_| Uuid::new_v4());
    gpt::entry(guid(&entry.type_guid), guid(&entry.guid), entry.first, entry.last, entry.flags, &entry.label)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written() -> (File, Gpt) {
        let file = tempfile::tempfile().expect("a temporary file");
        file.set_len(16 * MIB).expect("it is sparse");
        let mut gpt = Gpt::new(16 * MIB / 512, 512);
        let entry = Entry {
            first: 2048,
            last: 4095,
            flags: 4,
            label: "wörld".into(),
            type_guid: "0FC63DAF-8483-4772-8E79-3D69D8477DE4".into(),
            guid: "01234567-89AB-CDEF-EDCB-A98765432101".into(),
        };
        gpt.table.insert(7, entry);
        gpt.write(&file, true).expect("it is written");
        (file, gpt)
    }

    fn read(file: &File) -> Result<Gpt, ReadError> {
        Gpt::read(file, 16 * MIB / 512, 512)
    }

    #[test]
    fn what_is_written_is_read_back_with_its_numbers() {
        let (file, gpt) = written();
        assert_eq!(read(&file).expect("it is whole"), gpt);
    }

    #[test]
    fn one_damaged_copy_does_no_harm_and_two_are_no_table() {
        for damaged in [512_u64, 1024] {
            let (file, gpt) = written();
            file.write_all_at(b"damage", damaged + 20).expect("it is written");
            assert_eq!(read(&file).expect("the other copy is whole"), gpt);
            file.write_all_at(b"damage", 16 * MIB - 512 + 20).expect("it is written");
            assert!(matches!(read(&file), Err(ReadError::None)));
        }
    }
}
