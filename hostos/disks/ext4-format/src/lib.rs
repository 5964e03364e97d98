//! Creates an empty ext4 filesystem on a disk or in a file, as `mke2fs -t ext4` would, with a journal, extents and
//! metadata checksums.
//!
//! Only what the kernel needs is written. Unused block groups are marked as uninitialised, and the kernel fills them in
//! later. The caller supplies the time and the UUID, so the same arguments give the same bytes. This crate does not
//! read, repair or resize filesystems; the kernel grows a mounted filesystem by itself.
//!
//! With this crate the image needs no mkfs. The tests check its results with `e2fsck`.

mod crc32c;
mod directory;
mod geometry;
mod inode;
mod journal;
mod superblock;

use std::io;

use geometry::Geometry;

/// The block size in bytes. The kernel supports no larger blocks here, and smaller blocks have no benefit.
pub const BLOCK_SIZE: u64 = 4096;

/// The byte offset of the superblock. The bytes before it belong to boot loaders and the caller.
pub const SUPERBLOCK: u64 = 1024;

/// The identity of a new filesystem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The volume label, of at most 16 bytes.
    pub label: String,
    /// The filesystem's UUID. It must be random, so that two disks cannot be confused.
    pub uuid: [u8; 16],
    /// The creation time, in seconds since 1970.
    pub time: u32,
}

/// Why a filesystem could not be created.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// The device is too small for a filesystem with a journal.
    #[error("{0} bytes are too few for an ext4 filesystem; it needs 16 MiB")]
    TooSmall(u64),
    /// The device is so large that block numbers would overflow.
    #[error("{0} bytes are too many for this ext4 filesystem; it ends at 16 TiB")]
    TooLarge(u64),
    /// The label is too long.
    #[error("the label `{0}` has more than 16 bytes")]
    Label(String),
    /// Writing to the device failed.
    #[error("cannot write the filesystem")]
    Write(#[from] io::Error),
}

/// A destination that can be written at any offset, such as a [`std::fs::File`].
pub trait Device {
    /// Writes all of `bytes` at `offset`.
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

impl Device for std::fs::File {
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        std::os::unix::fs::FileExt::write_all_at(self, bytes, offset)
    }
}

/// Creates a filesystem of `size` bytes. The superblock is written last, so an interrupted run leaves nothing that
/// looks like a filesystem. The caller must sync the device afterwards.
pub fn format<D: Device>(device: &mut D, size: u64, options: &Options) -> Result<(), FormatError> {
    if options.label.len() > 16 {
        return Err(FormatError::Label(options.label.clone()));
    }
    let geometry = Geometry::of(size)?;
    let seed = crc32c::update(!0, &options.uuid);
    // Clear block 0 from the superblock onwards. The first 1024 bytes are reserved.
    device.write_at(&[0; BLOCK_SIZE as usize - SUPERBLOCK as usize], SUPERBLOCK)?;
    inode::write_table(device, &geometry, options, seed)?;
    directory::write(device, &geometry, seed)?;
    journal::write(device, &geometry, &options.uuid)?;
    let descriptors = geometry::write_bitmaps(device, &geometry, seed)?;
    superblock::write_all(device, &geometry, options, &descriptors)?;
    Ok(())
}
