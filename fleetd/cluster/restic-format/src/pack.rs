//! Writes blobs into packs, and reads them back with few requests.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::{self, Cursor, Read};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Arc, Mutex};

use sha2::{Digest as _, Sha256};

use crate::error::{Error, Result, damaged};
use crate::index::{Blob, BlobKind, Index, IndexFile, Pack};
use crate::repository::{COMPRESSION_LEVEL, Kind, MAX_OBJECT, MAX_PLAIN};
use crate::{Id, Repository};

/// The limit for a compressed blob, with which its pack is still an object that can be stored.
pub(crate) const MAX_BLOB: usize = MAX_OBJECT - 2 * PACK_BYTES;
/// How many threads compress, encrypt and upload. Each fills packs of its own.
const WORKERS: usize = 4;
/// A worker gets this many bytes or blobs at once.
const BATCH_BYTES: usize = 2 << 20;
const BATCH_BLOBS: usize = 2000;
/// A larger blob is never held decompressed.
const LARGE_BLOB: u32 = 8 << 20;
const PACK_BYTES: usize = 8 << 20;
const PACK_BLOBS: usize = 10_000;
/// An index file is written after this many blobs or packs, so that an interrupted backup keeps most of its progress.
const INDEX_BLOBS: usize = 20_000;
const INDEX_PACKS: usize = 64;
/// How many bytes of blobs a reader holds at once.
const WINDOW: u64 = 24 << 20;
/// Reading an unneeded gap of this size is cheaper than another request.
const MAX_GAP: u64 = 1 << 20;

/// A pack that is being filled.
#[derive(Default)]
struct OpenPack {
    bytes: Vec<u8>,
    blobs: Vec<Blob>,
}

/// A blob's content, at some stage of its way into a pack.
pub(crate) enum Payload {
    Plain(Vec<u8>),
    Compressed { bytes: Vec<u8>, plain_length: u32 },
    Sealed { bytes: Vec<u8>, plain_length: Option<u32> },
}

type Batch = Vec<(BlobKind, Id, Payload)>;

/// Hands blobs to the workers, which store them in packs and write index files for those.
pub(crate) struct Packer<'a> {
    shared: &'a Shared<'a>,
    batches: SyncSender<Batch>,
    batch: Batch,
    batch_bytes: usize,
}

struct Shared<'a> {
    repository: &'a Repository<'a>,
    /// The stored packs that no index file has yet.
    unindexed: Mutex<IndexFile>,
    has_failed: AtomicBool,
}

impl Packer<'_> {
    /// Calls `fill`, and returns once everything that it has added is stored and indexed.
    pub(crate) fn run<T>(
        repository: &Repository<'_>,
        fill: impl FnOnce(&mut Packer<'_>) -> Result<T>,
    ) -> Result<T> {
        let shared = &Shared { repository, unindexed: Mutex::default(), has_failed: AtomicBool::new(false) };
        let (batches, queue) = mpsc::sync_channel(0);
        // Only the workers own the queue, so that no batch waits for a worker after all have failed.
        let queues = std::iter::repeat_n(Arc::new(Mutex::new(queue)), WORKERS);
        let value = std::thread::scope(|scope| {
            let start = |queue: Arc<_>| scope.spawn(move || shared.note(shared.work(&queue)));
            let workers: Vec<_> = queues.map(start).collect();
            let mut packer = Packer { shared, batches, batch: Batch::new(), batch_bytes: 0 };
            let outcome = shared.note(fill(&mut packer).and_then(|value| packer.send().map(|()| value)));
            drop(packer);
            workers
                .into_iter()
                .try_for_each(|worker| worker.join().expect("a worker does not panic"))
                .and(outcome)
        })?;
        shared.write_index(|_| true)?;
        Ok(value)
    }

    pub(crate) fn add(&mut self, kind: BlobKind, id: Id, payload: Payload) -> Result<()> {
        let (Payload::Plain(bytes) | Payload::Compressed { bytes, .. } | Payload::Sealed { bytes, .. }) =
            &payload;
        self.batch_bytes += bytes.len();
        self.batch.push((kind, id, payload));
        if self.batch_bytes >= BATCH_BYTES || self.batch.len() >= BATCH_BLOBS {
            self.send()?;
        }
        Ok(())
    }

    /// Adds a blob as another pack has it.
    pub(crate) fn add_sealed(&mut self, Sealed { blob, bytes, .. }: Sealed) -> Result<()> {
        self.add(blob.kind, blob.id, Payload::Sealed { bytes, plain_length: blob.uncompressed_length })
    }

    /// Adds a stored pack to the new index files.
    pub(crate) fn index(&mut self, pack: Pack) -> Result<()> {
        self.shared.index(pack)
    }

    fn send(&mut self) -> Result<()> {
        self.batch_bytes = 0;
        let batch = std::mem::take(&mut self.batch);
        if self.shared.has_failed.load(Ordering::Relaxed) || self.batches.send(batch).is_err() {
            // `run` replaces this error with the worker's.
            return Err(Error::Caller("an upload has failed".into()));
        }
        Ok(())
    }
}

impl Shared<'_> {
    /// Makes the other threads stop if this one has failed.
    fn note<T>(&self, outcome: Result<T>) -> Result<T> {
        outcome.inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed))
    }

    fn work(&self, queue: &Mutex<Receiver<Batch>>) -> Result<()> {
        let key = &self.repository.key;
        let mut compressor = zstd::bulk::Compressor::new(COMPRESSION_LEVEL).expect("the level is valid");
        let mut data = OpenPack::default();
        let mut trees = OpenPack::default();
        let next = || queue.lock().expect("no holder of this lock panics").recv().ok();
        for (kind, id, payload) in std::iter::from_fn(next).flatten() {
            let pack = if kind == BlobKind::Data { &mut data } else { &mut trees };
            let offset = pack.bytes.len();
            let uncompressed_length = match payload {
                Payload::Plain(plain) => {
                    let compressed =
                        compressor.compress(&plain).expect("compressing in memory does not fail");
                    key.seal_into(&compressed, &mut pack.bytes);
                    Some(plain.len() as u32)
                }
                Payload::Compressed { bytes, plain_length } => {
                    key.seal_into(&bytes, &mut pack.bytes);
                    Some(plain_length)
                }
                Payload::Sealed { bytes, plain_length } => {
                    pack.bytes.extend_from_slice(&bytes);
                    plain_length
                }
            };
            let length = (pack.bytes.len() - offset) as u32;
            pack.blobs.push(Blob { id, kind, offset: offset as u32, length, uncompressed_length });
            if pack.bytes.len() >= PACK_BYTES || pack.blobs.len() >= PACK_BLOBS {
                self.write_pack(std::mem::take(pack))?;
            }
        }
        self.write_pack(data)?;
        self.write_pack(trees)
    }

    fn write_pack(&self, OpenPack { mut bytes, blobs }: OpenPack) -> Result<()> {
        if blobs.is_empty() || self.has_failed.load(Ordering::Relaxed) {
            return Ok(());
        }
        let start = bytes.len();
        self.repository.key.seal_into(&header(&blobs), &mut bytes);
        let header_length = (bytes.len() - start) as u32;
        bytes.extend_from_slice(&header_length.to_le_bytes());
        let id = Id::of(&bytes);
        self.repository.storage.write(&Kind::Pack.path(id), bytes)?;
        self.index(Pack { id, blobs })
    }

    fn index(&self, pack: Pack) -> Result<()> {
        self.unindexed.lock().expect("no holder of this lock panics").packs.push(pack);
        self.write_index(|packs| {
            packs.len() >= INDEX_PACKS || packs.iter().map(|it| it.blobs.len()).sum::<usize>() >= INDEX_BLOBS
        })
    }

    fn write_index(&self, is_due: impl FnOnce(&[Pack]) -> bool) -> Result<()> {
        let mut unindexed = self.unindexed.lock().expect("no holder of this lock panics");
        if unindexed.packs.is_empty() || !is_due(&unindexed.packs) {
            return Ok(());
        }
        let file = std::mem::take(&mut *unindexed);
        drop(unindexed);
        self.repository.write_document(Kind::Index, &file).map(drop)
    }
}

/// Encodes the list of blobs at the end of a pack, from which `restic repair index` can rebuild the index.
fn header(blobs: &[Blob]) -> Vec<u8> {
    let mut header = Vec::new();
    for blob in blobs {
        header
            .push(u8::from(blob.kind == BlobKind::Tree) | u8::from(blob.uncompressed_length.is_some()) << 1);
        header.extend_from_slice(&blob.length.to_le_bytes());
        header.extend(blob.uncompressed_length.into_iter().flat_map(u32::to_le_bytes));
        header.extend_from_slice(&blob.id.0);
    }
    header
}

/// A blob as its pack has it.
pub(crate) struct Sealed {
    pack: Id,
    pub(crate) blob: Blob,
    pub(crate) bytes: Vec<u8>,
}

impl Sealed {
    /// Returns the blob's content, after checking it against its id.
    pub(crate) fn open(&self, repository: &Repository<'_>) -> Result<Vec<u8>> {
        let plain = repository.key.open(&self.bytes).and_then(|plain| match self.blob.uncompressed_length {
            Some(length) => zstd::bulk::decompress(&plain, MAX_PLAIN.min(length as usize)).ok(),
            None => Some(plain),
        });
        plain.filter(|plain| Id::of(plain) == self.blob.id).ok_or_else(|| self.mismatch())
    }

    /// Like [`Sealed::open`], but decompresses a large blob only as it is read.
    pub(crate) fn reader(&self, repository: &Repository<'_>) -> Result<Box<dyn Read>> {
        if self.blob.uncompressed_length.is_none_or(|length| length <= LARGE_BLOB) {
            return Ok(Box::new(Cursor::new(self.open(repository)?)));
        }
        let compressed = repository.key.open(&self.bytes).ok_or_else(|| self.mismatch())?;
        if digest_of_compressed(&compressed).ok() != Some(self.blob.id) {
            return Err(self.mismatch());
        }
        let decoder = zstd::Decoder::with_buffer(Cursor::new(compressed)).map_err(|_| self.mismatch())?;
        Ok(Box::new(decoder.take(MAX_PLAIN as u64)))
    }

    pub(crate) fn verify(&self, repository: &Repository<'_>) -> Result<()> {
        self.reader(repository).map(drop)
    }

    fn mismatch(&self) -> Error {
        damaged(format!("the object {} does not match its checksum", Kind::Pack.path(self.pack)))
    }
}

fn digest_of_compressed(compressed: &[u8]) -> io::Result<Id> {
    let mut plain = zstd::Decoder::with_buffer(compressed)?.take(MAX_PLAIN as u64);
    let mut digest = Sha256::new();
    let mut buffer = vec![0; 128 << 10];
    while let count @ 1.. = plain.read(&mut buffer)? {
        digest.update(&buffer[..count]);
    }
    Ok(Id(digest.finalize().into()))
}

/// Downloads as many blobs from the beginning of `ids` as fit into memory, and at least one. Returns them, and how many
/// entries of `ids` they cover.
pub(crate) fn fetch_window(
    repository: &Repository<'_>,
    index: &Index,
    kind: BlobKind,
    ids: &[Id],
) -> Result<(HashMap<Id, Sealed>, usize)> {
    let mut by_pack = BTreeMap::<Id, Vec<Blob>>::new();
    let mut chosen = HashSet::new();
    let mut bytes = 0;
    let mut count = 0;
    while count < ids.len() && bytes < WINDOW {
        if chosen.insert(ids[count]) {
            let (pack, blob) = index.find(kind, ids[count])?;
            by_pack.entry(pack).or_default().push(blob);
            bytes += u64::from(blob.length);
        }
        count += 1;
    }
    let mut window = HashMap::new();
    for (pack, mut blobs) in by_pack {
        blobs.sort_by_key(|blob| blob.offset);
        for run in blobs.chunk_by(|first, next| u64::from(next.offset) <= first.end() + MAX_GAP) {
            window.extend(fetch_run(repository, pack, run)?.into_iter().map(|it| (it.blob.id, it)));
        }
    }
    Ok((window, count))
}

/// Downloads blobs that are near each other in one pack.
pub(crate) fn fetch_run(repository: &Repository<'_>, pack: Id, blobs: &[Blob]) -> Result<Vec<Sealed>> {
    let path = Kind::Pack.path(pack);
    let start = blobs.iter().map(|blob| blob.offset).min().unwrap_or_default();
    let end = blobs.iter().map(Blob::end).max().unwrap_or_default();
    let bytes = repository.storage.read(&path, Some(start.into()..end))?;
    let bytes = bytes.ok_or_else(|| damaged(format!("the object {path} is missing")))?;
    let cut_out = |blob: &Blob| {
        let part = bytes.get((blob.offset - start) as usize..).and_then(|it| it.get(..blob.length as usize));
        let part = part.ok_or_else(|| damaged(format!("the object {path} is too short")))?;
        Ok(Sealed { pack, blob: *blob, bytes: part.to_vec() })
    };
    blobs.iter().map(cut_out).collect()
}
