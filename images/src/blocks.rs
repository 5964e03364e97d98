//! Compresses the blocks of a root filesystem on all CPUs before the squashfs writer runs, because the writer would use
//! only one CPU. Blocks of the previous build are reused.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, io, thread};

use backhand::compression::{CompressionAction, Compressor};
use backhand::kind::Kind;
use backhand::{BackhandError, FilesystemCompressor, SuperBlock};
use sha2::{Digest, Sha256};

/// The compressor for the squashfs writer. It looks up precompressed blocks by the hash of their content, and
/// compresses any other block on demand.
///
/// The zstd support of `backhand`, the squashfs crate, is not used. Enabling it would link zstd's legacy formats into
/// the image's programs.
#[derive(Default)]
pub(crate) struct Blocks {
    known: Mutex<HashMap<[u8; 32], Vec<u8>>>,
    /// The zstd level for blocks that were not precompressed.
    level: i32,
}

impl Blocks {
    /// Compresses each block at its zstd level. The result depends neither on the number of CPUs nor on the `cache` file.
    pub(crate) fn compress_all(
        blocks: &[(&[u8], i32)],
        level: i32,
        cache: Option<&Path>,
    ) -> io::Result<Self> {
        let saved = cache.and_then(|path| fs::read(path).ok()).unwrap_or_default();
        let earlier = parse(&saved);
        let next = AtomicUsize::new(0);
        let work = || {
            let indexes = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
            let compress = |index: usize| -> io::Result<(usize, [u8; 32], Vec<u8>)> {
                let (block, level) = blocks[index];
                let hash = Sha256::digest(block).into();
                let intact =
                    |packed: &&&[u8]| zstd::bulk::decompress(packed, block.len()).is_ok_and(|it| it == block);
                let packed = earlier.get(&key(&hash, level)).filter(intact).map(|packed| packed.to_vec());
                Ok((index, hash, packed.map_or_else(|| zstd::bulk::compress(block, level), Ok)?))
            };
            indexes.take_while(|index| *index < blocks.len()).map(compress).collect::<Vec<_>>()
        };
        let mut done = thread::scope(|scope| {
            let count = thread::available_parallelism().map_or(1, usize::from);
            let workers: Vec<_> = (0..count).map(|_| scope.spawn(work)).collect();
            workers
                .into_iter()
                .flat_map(|worker| worker.join().expect("zstd does not panic"))
                .collect::<io::Result<Vec<_>>>()
        })?;
        done.sort_by_key(|(index, ..)| *index);
        if let Some(path) = cache {
            let mut saved = Vec::new();
            for (index, hash, packed) in &done {
                saved.extend(key(hash, blocks[*index].1));
                saved.extend(packed.len().to_ne_bytes());
                saved.extend(packed);
            }
            // If the cache cannot be written, the next build only takes longer.
            let _ = fs::write(path, saved);
        }
        Ok(Self {
            known: Mutex::new(done.into_iter().map(|(_, hash, block)| (hash, block)).collect()),
            level,
        })
    }

    /// Frees the blocks. The compressor itself cannot be dropped, because the writer requires a `'static` one.
    pub(crate) fn clear(&self) {
        *self.known.lock().expect("no code panics holding it") = HashMap::new();
    }
}

/// Returns a block's cache key, which covers everything that its compressed bytes depend on.
fn key(content: &[u8; 32], level: i32) -> [u8; 32] {
    let how = format!("{level} {}", zstd::zstd_safe::version_number());
    Sha256::new().chain_update(content).chain_update(how).finalize().into()
}

/// Parses the complete records of a cache file. Each has a key, a length and a compressed block.
fn parse(mut saved: &[u8]) -> HashMap<[u8; 32], &[u8]> {
    std::iter::from_fn(|| {
        let (key, rest) = saved.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (packed, rest) = rest.split_at_checked(usize::from_ne_bytes(*length))?;
        saved = rest;
        Some((*key, packed))
    })
    .collect()
}

impl CompressionAction for Blocks {
    type Error = BackhandError;
    type Compressor = Compressor;
    type FilesystemCompressor = FilesystemCompressor;
    type SuperBlock = SuperBlock;

    fn compress(&self, bytes: &[u8], _: FilesystemCompressor, _: u32) -> Result<Vec<u8>, BackhandError> {
        let hash: [u8; 32] = Sha256::digest(bytes).into();
        let known = self.known.lock().expect("no code panics holding it").get(&hash).cloned();
        Ok(known.map_or_else(|| zstd::bulk::compress(bytes, self.level), Ok)?)
    }

    fn decompress(&self, bytes: &[u8], out: &mut Vec<u8>, _: Compressor) -> Result<(), BackhandError> {
        zstd::bulk::Decompressor::new()?.decompress_to_buffer(bytes, out)?;
        Ok(())
    }

    /// Omits the compression options, since a reader does not need the level.
    fn compression_options(
        &self,
        _: &mut SuperBlock,
        _: &Kind,
        _: FilesystemCompressor,
    ) -> Result<Option<Vec<u8>>, BackhandError> {
        Ok(None)
    }
}
