//! The index, which says where each blob is.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::crypto::OVERHEAD;
use crate::error::{Error, Result, damaged};
use crate::repository::Kind;
use crate::{Id, Repository};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum BlobKind {
    Data,
    Tree,
}

/// A blob's place within its pack.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Blob {
    pub(crate) id: Id,
    #[serde(rename = "type")]
    pub(crate) kind: BlobKind,
    pub(crate) offset: u32,
    /// The length in the pack, with the nonce and the tag.
    pub(crate) length: u32,
    /// The length of the content, if the blob is compressed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) uncompressed_length: Option<u32>,
}

impl Blob {
    pub(crate) fn end(&self) -> u64 {
        u64::from(self.offset) + u64::from(self.length)
    }

    pub(crate) fn plain_length(&self) -> u32 {
        self.uncompressed_length.unwrap_or(self.length.saturating_sub(OVERHEAD as u32))
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Pack {
    pub(crate) id: Id,
    pub(crate) blobs: Vec<Blob>,
}

/// An object in `index/`.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct IndexFile {
    pub(crate) packs: Vec<Pack>,
}

/// All index files of a repository. It has only packs that exist, so a backup uploads again what a bucket has lost.
#[derive(Default)]
pub(crate) struct Index {
    pub(crate) files: Vec<Id>,
    pub(crate) packs: Vec<Pack>,
    /// The sizes of all packs in the storage, also of those that no index file names.
    pub(crate) stored_packs: BTreeMap<Id, u64>,
    /// The first damage that was found in an index file, or in the size of a pack.
    pub(crate) damage: Option<String>,
    /// The [`prefix`] of each blob's id, its position in `packs`, and its position in that pack. The list is sorted.
    positions: Vec<(u64, u32, u32)>,
}

impl Index {
    pub(crate) fn load(repository: &Repository<'_>) -> Result<Self> {
        let mut index = Self::default();
        let mut packs = BTreeMap::new();
        repository.read_documents::<IndexFile>(Kind::Index, |id, read| {
            index.files.push(id);
            match read {
                Ok(Some(file)) => {
                    for mut pack in file.packs {
                        pack.blobs.shrink_to_fit();
                        packs.insert(pack.id, pack);
                    }
                }
                Ok(None) => return Err(Error::Pruned),
                Err(Error::Damaged(damage)) => index.damage = index.damage.take().or(Some(damage)),
                Err(error) => return Err(error),
            }
            Ok(())
        })?;
        index.stored_packs = Kind::Pack.list(repository.storage)?.into_iter().collect();
        for pack in packs.into_values() {
            match index.stored_packs.get(&pack.id) {
                Some(size) if pack.blobs.iter().all(|blob| blob.end() < *size) => index.add(pack),
                Some(_) => {
                    index.damage = Some(format!("the object {} is too short", Kind::Pack.path(pack.id)))
                }
                None => {}
            }
        }
        index.positions.sort_unstable();
        Ok(index)
    }

    fn add(&mut self, pack: Pack) {
        for (position, blob) in (0..).zip(&pack.blobs) {
            self.positions.push((prefix(blob.id), self.packs.len() as u32, position));
        }
        self.packs.push(pack);
    }

    /// Returns the pack of a blob, and the blob's place in it.
    pub(crate) fn get(&self, kind: BlobKind, id: Id) -> Option<(Id, Blob)> {
        let start = self.positions.partition_point(|(other, ..)| *other < prefix(id));
        let candidates = self.positions[start..].iter().take_while(|(other, ..)| *other == prefix(id));
        let mut blobs = candidates.map(|&(_, pack, position)| {
            let pack = &self.packs[pack as usize];
            (pack.id, pack.blobs[position as usize])
        });
        blobs.find(|(_, blob)| blob.id == id && blob.kind == kind)
    }

    pub(crate) fn contains(&self, kind: BlobKind, id: Id) -> bool {
        self.get(kind, id).is_some()
    }

    /// Like [`Index::get`], for a blob that a snapshot needs.
    pub(crate) fn find(&self, kind: BlobKind, id: Id) -> Result<(Id, Blob)> {
        self.get(kind, id).ok_or_else(|| {
            damaged(self.damage.clone().unwrap_or_else(|| format!("the bucket has lost its blob {id}")))
        })
    }

    pub(crate) fn packs_of(&self, kind: BlobKind) -> Vec<&Pack> {
        self.packs.iter().filter(|pack| pack.blobs.first().is_some_and(|blob| blob.kind == kind)).collect()
    }
}

fn prefix(id: Id) -> u64 {
    u64::from_be_bytes(*id.0.first_chunk().expect("an id has 32 bytes"))
}
