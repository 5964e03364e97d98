//! Forgets snapshots, and deletes the blobs that no snapshot needs any more.

use std::collections::{BTreeSet, HashSet};

use crate::error::{Error, Result, damaged};
use crate::index::{Blob, BlobKind, Index, Pack};
use crate::lock::Lock;
use crate::pack::{Packer, fetch_window};
use crate::repository::Kind;
use crate::tree::visit_blobs;
use crate::{Id, Repository, Snapshot, Writer};

/// A pack is rewritten once more than this percentage of it is unused.
const MAX_UNUSED_PERCENT: u64 = 30;

impl Writer<'_> {
    /// Deletes the `expired` snapshots, and then all data that the others do not need. If any of those is damaged, no
    /// data is deleted. Fails with [`Error::Locked`] while another program uses the repository.
    pub fn forget_and_prune(&self, expired: &[Id]) -> Result<()> {
        let repository = self.repository;
        let lock = self.lock(true)?;
        delete_all(&lock, Kind::Snapshot, expired.iter().copied())?;
        let index = Index::load(repository)?;
        if let Some(damage) = &index.damage {
            return Err(damaged(damage));
        }
        let mut used = HashSet::new();
        visit_blobs(repository, &index, snapshot_trees(&lock)?, &|| lock.check(), |kind, id| {
            used.insert((kind, id));
        })?;
        let mut kept = Vec::new();
        let mut moved = Vec::new();
        for pack in &index.packs {
            let needed = needed_blobs(pack, &used, &index);
            let size = |blobs: &[Blob]| blobs.iter().map(|blob| u64::from(blob.length)).sum::<u64>();
            if size(&needed) * 100 >= size(&pack.blobs) * (100 - MAX_UNUSED_PERCENT) {
                kept.push(pack);
            } else {
                moved.extend(needed);
            }
        }
        let mut obsolete: BTreeSet<Id> = index.stored_packs.keys().copied().collect();
        for pack in &kept {
            obsolete.remove(&pack.id);
        }
        if obsolete.is_empty() {
            return Ok(());
        }
        Packer::run(repository, |packer| {
            for kind in [BlobKind::Data, BlobKind::Tree] {
                let ids: Vec<Id> =
                    moved.iter().filter(|blob| blob.kind == kind).map(|blob| blob.id).collect();
                copy_blobs(repository, &lock, &index, kind, &ids, packer)?;
            }
            kept.into_iter().try_for_each(|pack| lock.check().and_then(|()| packer.index(pack.clone())))
        })?;
        delete_all(&lock, Kind::Index, index.files.iter().copied())?;
        delete_all(&lock, Kind::Pack, obsolete)
    }
}

/// Returns the root trees of all snapshots. Fails if one of them is damaged.
pub(crate) fn snapshot_trees(lock: &Lock<'_>) -> Result<Vec<Id>> {
    let mut roots = Vec::new();
    lock.repository().read_documents::<Snapshot>(Kind::Snapshot, |_, read| {
        roots.push(read?.ok_or(Error::Pruned)?.tree);
        lock.check()
    })?;
    if roots.is_empty() {
        return Err(damaged("the bucket lists no snapshot"));
    }
    Ok(roots)
}

/// Returns the used blobs of a pack. A blob that several packs have counts only for the one that the index prefers.
fn needed_blobs(pack: &Pack, used: &HashSet<(BlobKind, Id)>, index: &Index) -> Vec<Blob> {
    let is_needed = |blob: &Blob| {
        used.contains(&(blob.kind, blob.id))
            && index.find(blob.kind, blob.id).is_ok_and(|(preferred, _)| preferred == pack.id)
    };
    pack.blobs.iter().copied().filter(is_needed).collect()
}

fn copy_blobs(
    repository: &Repository<'_>,
    lock: &Lock<'_>,
    index: &Index,
    kind: BlobKind,
    mut ids: &[Id],
    packer: &mut Packer<'_>,
) -> Result<()> {
    while !ids.is_empty() {
        let (mut window, count) = fetch_window(repository, index, kind, ids)?;
        for sealed in ids[..count].iter().filter_map(|id| window.remove(id)) {
            lock.check()?;
            // Damage must not move into a pack whose own checksum is right.
            sealed.verify(repository)?;
            packer.add_sealed(sealed)?;
        }
        ids = &ids[count..];
    }
    Ok(())
}

pub(crate) fn delete_all(lock: &Lock<'_>, kind: Kind, ids: impl IntoIterator<Item = Id>) -> Result<()> {
    let storage = lock.repository().storage;
    ids.into_iter().try_for_each(|id| lock.check().and_then(|()| storage.delete(&kind.path(id))))
}
