//! The format version of a machine's state disk: the layout of `/var` and of the writable layer of `/etc`.
//!
//! The version is stored in the sector before the ext4 superblock, so that it can be read without mounting the disk.
//! Mounting would replay the journal, and so modify a disk that may have to stay untouched.

/// The newest version that this release reads, and the one that it writes.
pub const CURRENT: u32 = 1;

/// The offset of the version stamp, in bytes from the start of the filesystem.
pub const OFFSET: u64 = 512;

/// The marker at the start of a state disk whose filesystem is incomplete. The next boot formats such a disk.
pub const UNFORMATTED: &[u8] = b"rmachine-state: being formatted\n";

const PREFIX: &str = "rmachine-state-format ";

/// Encodes the stamp for `version`.
#[must_use]
pub fn stamp(version: u32) -> Vec<u8> {
    format!("{PREFIX}{version}\n").into_bytes()
}

/// Parses the format version from the sector at [`OFFSET`]. Returns `None` if no version is recorded there. Such a disk
/// has version 1.
#[must_use]
pub fn parse(sector: &[u8]) -> Option<u32> {
    let line = sector.strip_prefix(PREFIX.as_bytes())?.split(|byte| *byte == b'\n').next()?;
    std::str::from_utf8(line).ok()?.parse().ok()
}
