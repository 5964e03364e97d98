//! Bootstraps a cluster from a kvd or etcd snapshot. The old cluster's members and log position are discarded. An
//! existing state is never changed, so this happens only once.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use digest_io::IoWrapper;
use kv_bolt::Reader;
use kv_config::etcd_dir;
use kv_core::{State, TABLES};
use kv_store::{OpenError, RedbStore, Store as _};
use sha2::{Digest as _, Sha256};

/// The size of the state file's cache during a restore.
const CACHE_BYTES: usize = 128 << 20;
const BATCH_SIZE: usize = 100_000;
const BATCH_BYTES: usize = 64 << 20;

/// Why a snapshot could not be restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("could not read the snapshot `{}`", .path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("`{}` is not a saved snapshot, or is damaged or cut short; save it again with `etcdctl snapshot save`", .0.display())]
    Damaged(PathBuf),
    #[error("could not store the snapshot's data")]
    Store(#[source] io::Error),
    #[error(transparent)]
    Open(#[from] OpenError),
}

/// Creates the state in `dir` from a snapshot, with its revision raised by `bump`. The state gets its final name only
/// when it is complete.
pub(crate) fn restore(file: &Path, data_dir: &Path, dir: &Path, bump: i64) -> Result<(), RestoreError> {
    if dir.exists() {
        tracing::info!("there is a state already, the snapshot is not needed");
        return Ok(());
    }
    // etcdctl has checked and removed the checksum of what it restored.
    if file != etcd_dir::database(data_dir) {
        verify(file)?;
    }
    let read = |source| RestoreError::Read { path: file.into(), source };
    let snapshot = File::open(file).and_then(Reader::open).map_err(read)?;
    let part = dir.with_extension("part");
    if part.exists() {
        fs::remove_dir_all(&part).map_err(RestoreError::Store)?;
    }
    let store = RedbStore::open(&part, CACHE_BYTES)?;
    let mut state = store.current().and_then(State::open).map_err(RestoreError::Store)?;
    for table in TABLES {
        let take = &mut |key, value| {
            state.take(table, key, value)?;
            if state.unsealed() >= BATCH_SIZE || state.unstored_bytes() >= BATCH_BYTES {
                let base = store.store(&state.seal())?;
                state.stored(base);
            }
            Ok(())
        };
        snapshot.each(table, take).map_err(read)?;
    }
    state.bump_revision(bump);
    store.store(&state.seal()).map_err(RestoreError::Store)?;
    drop((state, store));
    fs::rename(&part, dir).map_err(RestoreError::Store)?;
    let above = dir.parent().unwrap_or(dir);
    File::open(above).and_then(|above| above.sync_all()).map_err(RestoreError::Store)
}

/// Verifies the checksum at the end of a snapshot, before any of its contents are trusted.
fn verify(file: &Path) -> Result<(), RestoreError> {
    let read = |source| RestoreError::Read { path: file.into(), source };
    let damaged = || RestoreError::Damaged(file.into());
    let mut input = File::open(file).map_err(read)?;
    let length = input.metadata().map_err(read)?.len();
    let body = length.checked_sub(32).ok_or_else(damaged)?;
    let mut hash = IoWrapper(Sha256::new());
    io::copy(&mut (&mut input).take(body), &mut hash).map_err(read)?;
    let mut reported = [0; 32];
    input.read_exact(&mut reported).map_err(|_| damaged())?;
    if hash.0.finalize().as_slice() == reported { Ok(()) } else { Err(damaged()) }
}
