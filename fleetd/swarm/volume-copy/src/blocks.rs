//! Divides a file into blocks, finds the holes in them, and computes the digests by which two copies are compared.
//!
//! Blocks are compared at equal offsets only. That suits databases and disk images, which overwrite and append.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use rustix::fs::SeekFrom;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

pub(crate) const SMALLEST_BLOCK: usize = 64 << 10;
const LARGEST_BLOCK: usize = 4 << 20;
/// How many blocks of a file have a digest. That covers 1 TiB, and whatever follows is always sent.
const MOST_BLOCKS: usize = 1 << 18;

/// The first half of a block's BLAKE3 hash.
pub(crate) type Digest = [u8; 16];
/// Stands for a block without data, and equals no real digest.
pub(crate) const NO_DIGEST: Digest = [0; 16];

/// The digests of a file's blocks.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Digests {
    pub(crate) block_size: usize,
    blocks: Vec<Digest>,
}

impl Digests {
    /// Creates an empty list, with the size of blocks that suits a file.
    pub(crate) fn for_size(size: u64) -> Self {
        let block_size = size.div_ceil(MOST_BLOCKS as u64).next_power_of_two() as usize;
        Self { block_size: block_size.clamp(SMALLEST_BLOCK, LARGEST_BLOCK), blocks: Vec::new() }
    }

    pub(crate) fn is_valid(&self) -> bool {
        (SMALLEST_BLOCK..=LARGEST_BLOCK).contains(&self.block_size)
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of_val(&self.blocks[..])
    }

    pub(crate) fn has(&self, index: u64, digest: &Digest) -> bool {
        self.blocks.get(index as usize) == Some(digest)
    }

    pub(crate) fn set(&mut self, index: u64, digest: Digest) {
        let index = index as usize;
        if index < MOST_BLOCKS {
            self.blocks.resize(self.blocks.len().max(index + 1), NO_DIGEST);
            self.blocks[index] = digest;
        }
    }

    pub(crate) fn clear(&mut self, blocks: Range<u64>) {
        let end = self.blocks.len().min(blocks.end as usize);
        let start = end.min(blocks.start as usize);
        self.blocks[start..end].fill(NO_DIGEST);
    }
}

/// A part of a file.
pub(crate) enum Part<'a> {
    /// These blocks have no data.
    Holes(Range<u64>),
    /// A block with data. `bytes` is zero outside the extents, even if the file has changed meanwhile.
    Block { index: u64, bytes: &'a [u8], extents: Vec<Range<usize>> },
}

pub(crate) fn digest(block: &[u8]) -> Digest {
    *blake3::hash(block).as_bytes().first_chunk().expect("a hash has 32 bytes")
}

/// Reads the first `size` bytes of a file. If the file shrinks meanwhile, the rest reads as zeros or holes.
pub(crate) struct Blocks<'a> {
    file: &'a File,
    size: u64,
    block_size: u64,
    index: u64,
    /// The range of data that was found last.
    data: Range<u64>,
    buffer: Vec<u8>,
}

impl<'a> Blocks<'a> {
    pub(crate) fn new(file: &'a File, size: u64, block_size: usize) -> Self {
        Self { file, size, block_size: block_size as u64, index: 0, data: 0..0, buffer: Vec::new() }
    }

    pub(crate) fn next(&mut self) -> io::Result<Option<Part<'_>>> {
        let index = self.index;
        let start = index * self.block_size;
        if start >= self.size {
            return Ok(None);
        }
        let end = self.size.min(start + self.block_size);
        let mut data = self.data_from(start)?;
        if data.start >= end {
            let is_last = data.start >= self.size;
            self.index =
                if is_last { self.size.div_ceil(self.block_size) } else { data.start / self.block_size };
            return Ok(Some(Part::Holes(index..self.index)));
        }
        self.buffer.clear();
        self.buffer.resize((end - start) as usize, 0);
        let mut extents = Vec::new();
        while data.start < end {
            let extent = (data.start - start) as usize..(data.end.min(end) - start) as usize;
            read_available(self.file, &mut self.buffer[extent.clone()], data.start)?;
            extents.push(extent);
            if data.end >= end {
                break;
            }
            data = self.data_from(data.end)?;
        }
        self.index += 1;
        Ok(Some(Part::Block { index, bytes: &self.buffer, extents }))
    }

    /// Returns the first range of data at or after an offset. It begins at `u64::MAX` if there is none.
    fn data_from(&mut self, offset: u64) -> io::Result<Range<u64>> {
        if offset >= self.data.end {
            let found = rustix::fs::seek(self.file, SeekFrom::Data(offset)).and_then(|start| {
                // The data can become a hole between the two calls, but the range must not be empty.
                Ok(start..rustix::fs::seek(self.file, SeekFrom::Hole(start))?.max(start + 1))
            });
            self.data = if found == Err(Errno::NXIO) { u64::MAX..u64::MAX } else { found? };
        }
        Ok(self.data.start.max(offset)..self.data.end)
    }
}

/// Fills the buffer as far as the file reaches.
fn read_available(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
    match file.read_exact_at(buffer, offset) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
        other => other,
    }
}
