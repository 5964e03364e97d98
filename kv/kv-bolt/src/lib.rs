//! Reads and writes bbolt files, the format of etcd's state and snapshots. A file is written sequentially and never
//! modified.
//!
//! A file consists of 4 KiB pages. Pages 0 and 1 are meta pages that point to the root of the bucket tree. The meta
//! page with a valid checksum and the higher transaction number is current. Each bucket is a B+tree. All numbers are
//! little endian.
//!
//! ```text
//! page          id u64 | kind u16 | entry count u16 | overflow page count u32 | entries | their keys and values
//! leaf entry    flags u32 | key offset from this entry u32 | key length u32 | value length u32
//! branch entry  key offset from this entry u32 | key length u32 | child page u64
//! bucket        root page u64 | sequence u64 | inline page, if the root page is 0
//!               (stored as the value of a leaf entry with flag 1)
//! meta          magic u32 | version u32 | page size u32 | 0 u32 | root bucket | free list page u64 |
//!               page count u64 | transaction number u64 | FNV-1a checksum u64
//! ```
//!
//! Our snapshots use this format, so etcd's tools can read them, and they can be restored into a new kvd or etcd
//! cluster.

mod read;
mod write;

use std::io;

use bytes::Bytes;

pub use read::Reader;
pub use write::{Bucket, Pieces, pages};

/// A key and its value.
pub type Pair = (Bytes, Bytes);
/// Pairs in the order of their keys.
pub type Pairs<'a> = Box<dyn Iterator<Item = io::Result<Pair>> + 'a>;

const PAGE: usize = 4096;
const PAGE_HEAD: usize = 16;
const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const META: u16 = 4;
const FREE: u16 = 16;

/// The flag of a leaf entry whose value is a bucket.
const IS_BUCKET: u32 = 1;

/// Computes the 64-bit FNV-1a hash.
fn checksum(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
