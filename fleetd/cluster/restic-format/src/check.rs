//! Finds damage before a restore does, and keeps later backups from inheriting it.
//!
//! A backup uploads only the blobs that the index lacks. A damaged pack is therefore taken out of the index, after its
//! sound blobs were copied. The pack itself stays until a prune finds that no snapshot lacks anything.

use rand::seq::IndexedRandom as _;

use crate::error::{Error, Result, damaged};
use crate::index::{BlobKind, Index, Pack};
use crate::lock::Lock;
use crate::pack::{Packer, Sealed, fetch_run};
use crate::prune::{delete_all, snapshot_trees};
use crate::repository::Kind;
use crate::tree::visit_blobs;
use crate::{Id, Repository, Snapshot, Writer};

/// How many packs of data a check downloads, which is about 256 MiB.
const SAMPLE: usize = 32;

impl Repository<'_> {
    /// Checks that all trees of a snapshot can be read, and that all packs with its data exist. Writes nothing.
    pub fn check_snapshot(&self, snapshot: &Snapshot) -> Result<()> {
        visit_blobs(self, &Index::load(self)?, vec![snapshot.tree], &|| Ok(()), |_, _| {})
    }
}

impl Writer<'_> {
    /// Checks all snapshots like [`Repository::check_snapshot`], and reads a random sample of the data. After
    /// [`Error::Damaged`], the next backup uploads again what the directory still has.
    pub fn check(&self) -> Result<()> {
        let repository = self.repository;
        let lock = self.lock(false)?;
        // A snapshot that is younger than the index would seem to lack blobs.
        let roots = snapshot_trees(&lock)?;
        let mut index = Index::load(repository)?;
        let mut packs = index.packs_of(BlobKind::Tree);
        packs.extend(index.packs_of(BlobKind::Data).sample(&mut rand::rng(), SAMPLE));
        if replace_damaged(&lock, &index, &packs)? {
            index = Index::load(repository)?;
        }
        visit_blobs(repository, &index, roots, &|| lock.check(), |_, _| {})?;
        index.damage.map_or(Ok(()), |damage| Err(damaged(damage)))
    }
}

/// Reads `packs`, and takes the damaged ones out of the index. Returns whether there were any.
pub(crate) fn replace_damaged(lock: &Lock<'_>, index: &Index, packs: &[&Pack]) -> Result<bool> {
    let repository = lock.repository();
    let mut replaced = Vec::<Id>::new();
    Packer::run(repository, |packer| {
        for pack in packs {
            lock.check()?;
            if sound_blobs(repository, pack)?.len() == pack.blobs.len() {
                continue;
            }
            // The first download may have been damaged on its way.
            let sound = sound_blobs(repository, pack)?;
            if sound.len() < pack.blobs.len() {
                tracing::warn!(pack = %pack.id, lost = pack.blobs.len() - sound.len(), "a pack is damaged");
                replaced.push(pack.id);
                sound.into_iter().try_for_each(|sealed| packer.add_sealed(sealed))?;
            }
        }
        if replaced.is_empty() {
            return Ok(());
        }
        let mut kept = index.packs.iter().filter(|pack| !replaced.contains(&pack.id));
        kept.try_for_each(|pack| lock.check().and_then(|()| packer.index(pack.clone())))
    })?;
    if !replaced.is_empty() {
        delete_all(lock, Kind::Index, index.files.iter().copied())?;
    }
    Ok(!replaced.is_empty())
}

fn sound_blobs(repository: &Repository<'_>, pack: &Pack) -> Result<Vec<Sealed>> {
    let mut blobs = match fetch_run(repository, pack.id, &pack.blobs) {
        Err(Error::Damaged(_)) => Vec::new(),
        blobs => blobs?,
    };
    blobs.retain(|sealed| sealed.verify(repository).is_ok());
    Ok(blobs)
}
