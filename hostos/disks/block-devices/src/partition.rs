//! Finds a partition's disk, and reads the partition's UUID from that disk's table. The image's kernel does not show
//! the UUID in `/sys`. Also identifies the kind of a disk's table.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use crate::probe::{is_boot_sector, read_head};
use crate::{gpt, sys};

/// A partition table that was found on a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionTable {
    /// The kind, as `blkid` prints it: `gpt`, `dos`, or `PMBR` for a protective MBR whose GPT header is missing.
    pub kind: &'static str,
    /// The disk's id in the table, or an empty string.
    pub uuid: String,
}

/// Identifies the partition table of a disk or file.
///
/// # Errors
/// Fails if the disk cannot be read.
pub fn partition_table(disk: &Path) -> io::Result<Option<PartitionTable>> {
    Ok(table_in(&read_head(&File::open(disk)?, 0, u64::MAX)?))
}

fn table_in(head: &[u8]) -> Option<PartitionTable> {
    const PROTECTIVE: u8 = 0xee;
    let mut entries = head[gpt::MBR_TABLE..510].chunks(16);
    let has_boot_flags = entries.clone().all(|entry| matches!(entry[0], 0 | 0x80));
    if head[510..512] != [0x55, 0xaa] || !has_boot_flags || is_boot_sector(head) {
        return None;
    }
    if !entries.any(|entry| entry[4] == PROTECTIVE) {
        let id = u32::from_le_bytes(head[440..444].try_into().ok()?);
        let uuid = if id == 0 { String::new() } else { format!("{id:08x}") };
        return Some(PartitionTable { kind: "dos", uuid });
    }
    // The header is in the second sector, and sectors have one of two sizes.
    let Some(header) = [&head[512..], &head[4096..]].into_iter().find(|it| it.starts_with(gpt::SIGNATURE))
    else {
        return Some(PartitionTable { kind: "PMBR", uuid: String::new() });
    };
    Some(PartitionTable { kind: "gpt", uuid: Uuid::from_slice_le(&header[56..72]).ok()?.to_string() })
}

/// Returns a partition's disk and its number on that disk, or `None` for a whole disk.
#[must_use]
pub fn disk_of(partition: &Path) -> Option<(PathBuf, u32)> {
    let number = fs::read_to_string(sys(partition).join("partition")).ok()?.trim().parse().ok()?;
    let disk = fs::canonicalize(sys(partition)).ok()?.parent()?.file_name()?.to_owned();
    Some((Path::new("/dev").join(disk), number))
}

/// The UUID of a partition, as udev names it.
pub(crate) fn uuid_of(partition: &Path) -> Option<String> {
    let (disk, number) = disk_of(partition)?;
    let size = fs::read_to_string(sys(&disk).join("queue/logical_block_size")).unwrap_or_default();
    let sector = size.trim().parse().ok().filter(|size| matches!(size, 512 | 4096)).unwrap_or(512);
    uuid_in_table(&File::open(&disk).ok()?, sector, number)
}

/// Reads a partition's UUID from the GPT. With only an MBR, derives the UUID from the disk's signature.
fn uuid_in_table(disk: &File, sector: u64, number: u32) -> Option<String> {
    let read = |at: u64, length: usize| {
        let mut bytes = vec![0; length];
        disk.read_exact_at(&mut bytes, at).ok().map(|()| bytes)
    };
    let word = |bytes: &[u8], at: usize| {
        u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
    };
    let header = read(sector, gpt::HEADER_SIZE)?;
    if !header.starts_with(gpt::SIGNATURE) {
        let signature = word(&read(440, 4)?, 0);
        return (signature != 0).then(|| format!("{signature:08x}-{number:02x}"));
    }
    let first = u64::from(word(&header, 72)) | u64::from(word(&header, 76)) << 32;
    let count = word(&header, 80);
    let size = word(&header, 84);
    if number == 0 || number > count || size < 128 {
        return None;
    }
    let at = first.checked_mul(sector)?.checked_add(u64::from(number - 1) * u64::from(size))?;
    let uuid = Uuid::from_slice_le(&read(at + 16, 16)?).ok()?;
    (!uuid.is_nil()).then(|| uuid.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(write: impl FnOnce(&mut [u8])) -> File {
        let mut bytes = vec![0; 8192];
        write(&mut bytes);
        let file = tempfile::tempfile().expect("a temporary file");
        file.write_all_at(&bytes, 0).expect("it is written");
        file
    }

    #[test]
    fn a_gpt_names_its_partitions() {
        let disk = table(|bytes| {
            bytes[512..520].copy_from_slice(b"EFI PART");
            bytes[512 + 72] = 2;
            bytes[512 + 80] = 4;
            bytes[512 + 84] = 128;
            let entry = 1024 + 128;
            let uuid = Uuid::parse_str("0fc63daf-8483-4772-8e79-3d69d8477de4").expect("a UUID");
            bytes[entry + 16..entry + 32].copy_from_slice(&uuid.to_bytes_le());
        });
        assert_eq!(uuid_in_table(&disk, 512, 2).as_deref(), Some("0fc63daf-8483-4772-8e79-3d69d8477de4"));
        assert_eq!(uuid_in_table(&disk, 512, 1), None);
        assert_eq!(uuid_in_table(&disk, 512, 5), None);
    }

    #[test]
    fn an_mbr_has_a_signature_for_all() {
        let disk = table(|bytes| bytes[440..444].copy_from_slice(&[0x78, 0x56, 0x34, 0x12]));
        assert_eq!(uuid_in_table(&disk, 512, 1).as_deref(), Some("12345678-01"));
    }
}
