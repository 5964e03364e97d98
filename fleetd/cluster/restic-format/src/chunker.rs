//! Cuts files into chunks at points that depend on their content, so that an insertion changes only nearby chunks.
//!
//! The format does not prescribe the cuts. This is a gear hash, which is faster than restic's Rabin fingerprint. Its
//! table is secret, because the sizes of chunks could otherwise reveal that a repository has a known file.

use crate::Id;

const MIN_CHUNK: usize = 256 << 10;
pub(crate) const MAX_CHUNK: usize = 2 << 20;
/// A chunk ends where this many high bits of the hash are zero, on average 512 KiB after [`MIN_CHUNK`].
const ZERO_BITS: u32 = 19;

pub(crate) struct Chunker {
    table: [u64; 256],
}

impl Chunker {
    pub(crate) fn new(secret: [u8; 32]) -> Self {
        let table = std::array::from_fn(|index| {
            let digest = Id::of(&[&secret[..], &[index as u8]].concat()).0;
            u64::from_le_bytes(*digest.first_chunk().expect("a digest has 32 bytes"))
        });
        Self { table }
    }

    /// Returns the length of the first chunk. `bytes` has at least [`MAX_CHUNK`] bytes, unless the file ends there.
    pub(crate) fn cut(&self, bytes: &[u8]) -> usize {
        let end = bytes.len().min(MAX_CHUNK);
        let Some(candidates) = bytes.get(MIN_CHUNK..end) else { return end };
        let mut hash = 0_u64;
        for (index, byte) in candidates.iter().enumerate() {
            hash = (hash << 1).wrapping_add(self.table[usize::from(*byte)]);
            if hash >> (u64::BITS - ZERO_BITS) == 0 {
                return MIN_CHUNK + index + 1;
            }
        }
        end
    }
}
