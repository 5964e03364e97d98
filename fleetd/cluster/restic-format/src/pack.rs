//! Writes blobs into packs, and reads them back with few requests.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::mpsc::{self, SyncSender};

use crate::error::{Error, Result, damaged};
use crate::index::{Blob, BlobKind, Index, IndexFile, Pack};
use crate::repository::{COMPRESSION_LEVEL, Kind, MAX_OBJECT, MAX_PLAIN};
use crate::{Id, Repository};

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

/// Collects blobs into packs, and writes index files for them. Another thread uploads both, in order.
pub(crate) struct Packer<'a> {
    repository: &'a Repository<'a>,
    uploads: SyncSender<(Kind, Id, Vec<u8>)>,
    compressor: zstd::bulk::Compressor<'static>,
    data: OpenPack,
    trees: OpenPack,
    unindexed: IndexFile,
}

impl Packer<'_> {
    /// Calls `fill`, and returns once everything that it has added is stored and indexed.
    pub(crate) fn run<T>(
        repository: &Repository<'_>,
        fill: impl FnOnce(&mut Packer<'_>) -> Result<T>,
    ) -> Result<T> {
        let (uploads, queue) = mpsc::sync_channel::<(Kind, Id, Vec<u8>)>(0);
        std::thread::scope(|scope| {
            let uploader = scope.spawn(|| {
                queue
                    .into_iter()
                    .try_for_each(|(kind, id, bytes)| repository.storage.write(&kind.path(id), bytes))
            });
            let mut packer = Packer {
                repository,
                uploads,
                compressor: zstd::bulk::Compressor::new(COMPRESSION_LEVEL).expect("the level is valid"),
                data: OpenPack::default(),
                trees: OpenPack::default(),
                unindexed: IndexFile::default(),
            };
            let outcome = fill(&mut packer).and_then(|value| packer.finish().map(|()| value));
            drop(packer);
            uploader.join().expect("uploading does not panic").and(outcome)
        })
    }

    /// Compresses, encrypts and adds a blob.
    pub(crate) fn add(&mut self, kind: BlobKind, id: Id, plain: &[u8]) -> Result<()> {
        let compressed = self.compressor.compress(plain).expect("compressing in memory does not fail");
        if plain.len() > MAX_PLAIN || compressed.len() > MAX_OBJECT - 2 * PACK_BYTES {
            return Err(Error::Caller("a directory has too many entries for a backup".into()));
        }
        let sealed = self.repository.key.seal(&compressed);
        let uncompressed_length = Some(plain.len() as u32);
        self.add_sealed(
            Blob { id, kind, offset: 0, length: sealed.len() as u32, uncompressed_length },
            &sealed,
        )
    }

    /// Adds a blob as another pack has it.
    pub(crate) fn add_sealed(&mut self, blob: Blob, sealed: &[u8]) -> Result<()> {
        let pack = self.open_pack(blob.kind);
        pack.blobs.push(Blob { offset: pack.bytes.len() as u32, ..blob });
        pack.bytes.extend_from_slice(sealed);
        if pack.bytes.len() >= PACK_BYTES || pack.blobs.len() >= PACK_BLOBS {
            self.close_pack(blob.kind)?;
        }
        Ok(())
    }

    /// Adds a stored pack to the new index files.
    pub(crate) fn index(&mut self, pack: Pack) -> Result<()> {
        let packs = &mut self.unindexed.packs;
        packs.push(pack);
        if packs.len() >= INDEX_PACKS || packs.iter().map(|it| it.blobs.len()).sum::<usize>() >= INDEX_BLOBS {
            self.close_index()?;
        }
        Ok(())
    }

    fn open_pack(&mut self, kind: BlobKind) -> &mut OpenPack {
        match kind {
            BlobKind::Data => &mut self.data,
            BlobKind::Tree => &mut self.trees,
        }
    }

    fn close_pack(&mut self, kind: BlobKind) -> Result<()> {
        let OpenPack { mut bytes, blobs } = std::mem::take(self.open_pack(kind));
        if blobs.is_empty() {
            return Ok(());
        }
        let start = bytes.len();
        self.repository.key.seal_into(&header(&blobs), &mut bytes);
        let header_length = (bytes.len() - start) as u32;
        bytes.extend_from_slice(&header_length.to_le_bytes());
        let id = Id::of(&bytes);
        self.upload(Kind::Pack, id, bytes)?;
        self.index(Pack { id, blobs })
    }

    fn close_index(&mut self) -> Result<()> {
        let file = std::mem::take(&mut self.unindexed);
        if file.packs.is_empty() {
            return Ok(());
        }
        let (id, sealed) = self.repository.seal_document(&file);
        self.upload(Kind::Index, id, sealed)
    }

    fn finish(&mut self) -> Result<()> {
        self.close_pack(BlobKind::Data)?;
        self.close_pack(BlobKind::Tree)?;
        self.close_index()
    }

    fn upload(&self, kind: Kind, id: Id, bytes: Vec<u8>) -> Result<()> {
        // `run` replaces this error with the one that ended the thread.
        self.uploads.send((kind, id, bytes)).map_err(|_| Error::Caller("an upload has failed".into()))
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
        plain.filter(|plain| Id::of(plain) == self.blob.id).ok_or_else(|| {
            damaged(format!("the object {} does not match its checksum", Kind::Pack.path(self.pack)))
        })
    }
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

/// Downloads blobs that are near each other in one pack, and sorted by offset.
fn fetch_run(repository: &Repository<'_>, pack: Id, blobs: &[Blob]) -> Result<Vec<Sealed>> {
    let path = Kind::Pack.path(pack);
    let start = blobs[0].offset;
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
