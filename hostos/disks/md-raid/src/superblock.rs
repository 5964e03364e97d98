//! The superblock of version 1.2, `struct mdp_superblock_1` of the kernel's `md_p.h`. Numbers are little-endian.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use uuid::Uuid;

pub(crate) const SECTOR: u64 = 512;
/// The superblock's offset from the start of a member, in bytes.
pub(crate) const OFFSET: usize = 4096;
/// The number of sectors before a member's data. The gap leaves room for mdadm to add a bitmap.
pub(crate) const DATA_OFFSET: u64 = 4096;
/// The chunk size, in sectors.
pub(crate) const CHUNK: u32 = 1024;
/// The number of member roles that fit into a superblock of 1 KiB.
pub(crate) const MAX_MEMBERS: usize = 384;

const MAGIC: u32 = 0xa92b_4efc;
const FEATURE_RAID0_LAYOUT: u32 = 4096;
const SPARE: u16 = 0xffff;
const ROLES: usize = 256;

/// The superblock fields that all members of an array share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Superblock {
    pub(crate) uuid: Uuid,
    pub(crate) name: String,
    /// The RAID level, or -1 for a linear array.
    pub(crate) level: i32,
    /// The number of members that are not spares.
    pub(crate) active: u32,
}

impl Superblock {
    pub(crate) fn read(device: &Path) -> Option<Self> {
        let mut bytes = [0; ROLES];
        File::open(device).ok()?.read_exact_at(&mut bytes, OFFSET as u64).ok()?;
        Self::parse(&bytes)
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let word = |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
        if word(0)? != MAGIC {
            return None;
        }
        let name = String::from_utf8_lossy(&bytes[32..64]);
        // The name may have a `HOST:` prefix, which identifies the host that created the array.
        let name = name.trim_end_matches('\0').rsplit(':').next()?.to_owned();
        Some(Self {
            uuid: Uuid::from_slice(&bytes[16..32]).ok()?,
            name,
            level: word(72)?.cast_signed(),
            active: word(92)?,
        })
    }

    /// Encodes the superblock for member `index` of a new array. `sizes` has each member's capacity for data, in
    /// sectors.
    pub(crate) fn encode(&self, sizes: &[u64], index: usize, seconds: u64) -> Vec<u8> {
        let (features, layout, chunk): (u32, u32, u32) = match self.level {
            -1 | 1 => (0, 0, 0),
            0 => (FEATURE_RAID0_LAYOUT, 1, CHUNK),
            4 => (0, 0, CHUNK),
            // The "near" layout, with two copies.
            10 => (0, 0x102, CHUNK),
            // The "left-symmetric" parity layout.
            _ => (0, 2, CHUNK),
        };
        let used = if self.level > 0 { sizes.iter().copied().min().unwrap_or_default() } else { 0 };
        let mut bytes = vec![0; ROLES + 2 * MAX_MEMBERS];
        let mut put = |at: usize, value: &[u8]| bytes[at..at + value.len()].copy_from_slice(value);
        let words =
            [(0, MAGIC), (4, 1), (8, features), (72, self.level.cast_unsigned()), (76, layout), (88, chunk)];
        let counts = [(92, self.active), (160, index as u32), (220, MAX_MEMBERS as u32)];
        for (at, value) in words.into_iter().chain(counts) {
            put(at, &value.to_le_bytes());
        }
        // The offset of the resync at 208 stays 0, so that the kernel synchronises all of a new array.
        let sector_fields =
            [(80, used), (128, DATA_OFFSET), (136, sizes[index]), (144, OFFSET as u64 / SECTOR)];
        for (at, value) in sector_fields.into_iter().chain([(64, seconds), (192, seconds)]) {
            put(at, &value.to_le_bytes());
        }
        put(16, self.uuid.as_bytes());
        put(32, format!("any:{}", self.name).as_bytes());
        put(168, Uuid::new_v4().as_bytes());
        for member in 0..MAX_MEMBERS {
            let role = if member < self.active as usize { member as u16 } else { SPARE };
            put(ROLES + 2 * member, &role.to_le_bytes());
        }
        let sum: u64 = bytes.as_chunks::<4>().0.iter().map(|word| u64::from(u32::from_le_bytes(*word))).sum();
        bytes[216..220].copy_from_slice(&(sum as u32).wrapping_add((sum >> 32) as u32).to_le_bytes());
        bytes
    }
}

/// The sectors that one member contributes to a linear array.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    /// The member's position in the array.
    pub(crate) role: u16,
    pub(crate) offset: u64,
    pub(crate) length: u64,
}

impl Extent {
    pub(crate) fn read(device: &Path) -> Option<Self> {
        let mut bytes = [0; ROLES + 2 * MAX_MEMBERS];
        File::open(device).ok()?.read_exact_at(&mut bytes, OFFSET as u64).ok()?;
        Self::parse(&bytes)
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let word = |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
        let long = |at: usize| Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
        let role = u16::from_le_bytes(*bytes.get(ROLES + 2 * word(160)? as usize..)?.first_chunk()?);
        // In a linear array the chunk size is mdadm's `--rounding`.
        let rounding = u64::from(word(88)?).max(1);
        Some(Self { role, offset: long(128)?, length: long(136)? / rounding * rounding })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_linear_member_contributes_its_data_rounded_down() {
        let array = Superblock { uuid: Uuid::new_v4(), name: "data".into(), level: -1, active: 2 };
        let mut bytes = array.encode(&[4096, 2100], 1, 7);
        assert_eq!(Extent::parse(&bytes), Some(Extent { role: 1, offset: DATA_OFFSET, length: 2100 }));
        bytes[88] = 128;
        assert_eq!(Extent::parse(&bytes).unwrap().length, 2048);
    }

    #[test]
    fn a_superblock_reads_back_and_gives_the_last_members_no_role() {
        let array = Superblock { uuid: Uuid::new_v4(), name: "data".into(), level: 1, active: 2 };
        let bytes = array.encode(&[4096, 2048, 4096], 2, 7);
        assert_eq!(Superblock::parse(&bytes), Some(array));
        assert_eq!(bytes[ROLES..ROLES + 6], [0, 0, 1, 0, 0xff, 0xff]);
        assert_eq!(bytes[80..88], 2048u64.to_le_bytes(), "the smallest member counts");
        assert_eq!(Superblock::parse(&[0; ROLES]), None);
    }
}
