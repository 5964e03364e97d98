//! Compresses the blocks of a root on all CPUs, ahead of the squashfs writer, which would use one.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{io, thread};

use backhand::compression::{CompressionAction, Compressor, DefaultCompressor};
use backhand::kind::Kind;
use backhand::{BackhandError, FilesystemCompressor, SuperBlock};
use sha2::{Digest, Sha256};

/// Compressed blocks by the hash of their content. Others go to the writer's own compressor.
#[derive(Default)]
pub(crate) struct Blocks(Mutex<HashMap<[u8; 32], Vec<u8>>>);

impl Blocks {
    /// Compresses each block at its zstd level. The result does not depend on the number of CPUs.
    pub(crate) fn compress_all(blocks: &[(&[u8], i32)]) -> io::Result<Self> {
        let next = AtomicUsize::new(0);
        let work = || {
            let indexes = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
            let compress = |index: usize| -> io::Result<(usize, [u8; 32], Vec<u8>)> {
                let (block, level) = blocks[index];
                Ok((index, Sha256::digest(block).into(), zstd::bulk::compress(block, level)?))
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
        Ok(Self(Mutex::new(done.into_iter().map(|(_, hash, block)| (hash, block)).collect())))
    }

    /// Frees the blocks: the writer insists on a compressor that lives for ever.
    pub(crate) fn clear(&self) {
        *self.0.lock().expect("no code panics holding it") = HashMap::new();
    }
}

impl CompressionAction for Blocks {
    type Error = BackhandError;
    type Compressor = Compressor;
    type FilesystemCompressor = FilesystemCompressor;
    type SuperBlock = SuperBlock;

    fn compress(&self, bytes: &[u8], how: FilesystemCompressor, size: u32) -> Result<Vec<u8>, BackhandError> {
        let hash: [u8; 32] = Sha256::digest(bytes).into();
        let known = self.0.lock().expect("no code panics holding it").get(&hash).cloned();
        known.map_or_else(|| DefaultCompressor.compress(bytes, how, size), Ok)
    }

    fn decompress(&self, bytes: &[u8], out: &mut Vec<u8>, how: Compressor) -> Result<(), BackhandError> {
        DefaultCompressor.decompress(bytes, out, how)
    }

    fn compression_options(
        &self,
        superblock: &mut SuperBlock,
        kind: &Kind,
        how: FilesystemCompressor,
    ) -> Result<Option<Vec<u8>>, BackhandError> {
        DefaultCompressor.compression_options(superblock, kind, how)
    }
}
