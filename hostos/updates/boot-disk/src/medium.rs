//! The interface to a boot disk's storage, and an implementation in memory.

use std::collections::BTreeMap;
use std::io;

/// A block device, a file, or memory.
pub trait Medium: ext4_format::Device {
    /// Returns the medium's size in bytes.
    fn size(&self) -> u64;

    /// Returns the logical sector size in bytes: 512 or 4096.
    fn sector_size(&self) -> u64 {
        512
    }

    /// Reads exactly `length` bytes.
    fn read_at(&self, length: usize, offset: u64) -> io::Result<Vec<u8>>;

    /// Makes earlier writes durable. Later reads come from the medium and not from a cache.
    fn sync(&mut self) -> io::Result<()>;

    /// Writes the one sector that makes all earlier writes take effect.
    fn commit(&mut self, sector: &[u8], offset: u64) -> io::Result<()> {
        self.sync()?;
        self.write_at(sector, offset)?;
        self.sync()
    }
}

/// Bytes that a [`MemoryDisk`] allocates at a time.
pub(crate) const CLUSTER: usize = 1 << 16;

/// A sparse disk in memory. What was never written reads as zeros.
#[derive(Clone)]
pub struct MemoryDisk {
    size: u64,
    pub(crate) written: BTreeMap<usize, Vec<u8>>,
}

impl MemoryDisk {
    /// An empty disk of `size` bytes, rounded up to whole sectors.
    #[must_use]
    pub fn new(size: u64) -> Self {
        Self { size: size.next_multiple_of(512), written: BTreeMap::new() }
    }

    /// Returns the indices of the blocks that have been written to, even if only with zeros, in ascending order. `size`
    /// is the block size, which must be a multiple of 64 KiB.
    #[must_use]
    pub fn written_blocks(&self, size: usize) -> Vec<usize> {
        let mut blocks: Vec<usize> = self.written.keys().map(|cluster| cluster * CLUSTER / size).collect();
        blocks.dedup();
        blocks
    }

    /// Enlarges the disk by `bytes`, keeping its contents.
    #[must_use]
    pub fn enlarged(self, bytes: u64) -> Self {
        Self { written: self.written, ..Self::new(self.size + bytes) }
    }
}

impl ext4_format::Device for MemoryDisk {
    fn write_at(&mut self, mut bytes: &[u8], mut offset: u64) -> io::Result<()> {
        while !bytes.is_empty() {
            let within = offset as usize % CLUSTER;
            let (now, later) = bytes.split_at(bytes.len().min(CLUSTER - within));
            let cluster = self.written.entry(offset as usize / CLUSTER).or_insert_with(|| vec![0; CLUSTER]);
            put(cluster, within, now);
            offset += now.len() as u64;
            bytes = later;
        }
        Ok(())
    }
}

impl Medium for MemoryDisk {
    fn size(&self) -> u64 {
        self.size
    }

    fn read_at(&self, length: usize, offset: u64) -> io::Result<Vec<u8>> {
        let start = offset as usize;
        let end = offset as usize + length;
        let mut bytes = vec![0; length];
        for (number, cluster) in self.written.range(start / CLUSTER..end.div_ceil(CLUSTER)) {
            let base = number * CLUSTER;
            let from = start.max(base);
            put(&mut bytes, from - start, &cluster[from - base..CLUSTER.min(end - base)]);
        }
        Ok(bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Fails unless the medium holds `bytes` at `offset`. Sync it first, so that no cache answers.
pub(crate) fn check_written(medium: &impl Medium, bytes: &[u8], offset: u64) -> io::Result<()> {
    if holds(medium, bytes, offset)? {
        Ok(())
    } else {
        Err(io::Error::other("what was written does not read back; the disk may be failing"))
    }
}

/// Compares the medium with `bytes`, in pieces that need little memory.
pub(crate) fn holds(medium: &impl Medium, bytes: &[u8], offset: u64) -> io::Result<bool> {
    for (piece, offset) in bytes.chunks(CLUSTER).zip((offset..).step_by(CLUSTER)) {
        if medium.read_at(piece.len(), offset)? != piece {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Sets a field of an on-disk structure.
pub(crate) fn put(structure: &mut [u8], offset: usize, field: &[u8]) {
    structure[offset..offset + field.len()].copy_from_slice(field);
}
