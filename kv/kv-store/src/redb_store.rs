//! Stores the state in a redb file with one table of byte keys and values. Every flush is one durable transaction.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, RwLock, Weak,
        atomic::{AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use kv_core::{Backend, Overlay};
use redb::{Database, Durability, TableDefinition, backends::FileBackend};

use crate::{
    Collected, Incoming, Pair, Store, deferring::Deferring, gathering::Gathering, late_close::LateClose,
    merge::merge, stored::Stored,
};

pub(crate) const TABLE: TableDefinition<'static, &[u8], &[u8]> = TableDefinition::new("kv");

/// The number of bytes of an incoming snapshot that are written in one transaction.
const INCOMING_BATCH: usize = 4 << 20;

/// The amount of free disk space above which the measured value is cached, which saves a measurement on every write.
/// Writes cannot use up this much space before the cached value expires.
const PLENTY: u64 = 1 << 30;
const PLENTY_LASTS: Duration = Duration::from_millis(20);

/// Why the state's file could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("could not prepare `{}`", .path.display())]
    Prepare {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not open the state in `{}`", .path.display())]
    Open {
        path: PathBuf,
        #[source]
        source: Box<redb::DatabaseError>,
    },
}

impl OpenError {
    /// Returns whether the error is caused by the file's contents (damage or an outdated format) rather than by the
    /// system.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        use redb::{DatabaseError, StorageError};
        let Self::Open { source, .. } = self else { return false };
        match &**source {
            DatabaseError::Storage(StorageError::Io(error)) => error.raw_os_error().is_none(),
            DatabaseError::Storage(StorageError::Corrupted(_)) | DatabaseError::UpgradeRequired(_) => true,
            _ => false,
        }
    }
}

/// The state in one file of a directory.
pub struct RedbStore {
    dir: PathBuf,
    cache_bytes: usize,
    open: Mutex<Open>,
    incoming: AtomicU64,
    /// The time and result of the last measurement that found plenty of free space.
    plenty: Mutex<Option<(Instant, u64)>>,
}

#[derive(Clone)]
struct Open {
    database: Arc<RwLock<Database>>,
    file: Deferring,
    /// The most recently returned snapshot of the stored state.
    newest: Weak<Stored>,
}

impl Open {
    fn new(path: &Path, cache_bytes: usize, verify: bool) -> Result<Self, redb::DatabaseError> {
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        let last_handle = LateClose::new(file.try_clone()?);
        let file = Deferring::new(FileBackend::new(file)).closed_by(last_handle);
        let mut builder = Database::builder();
        builder.set_cache_size(cache_bytes).set_check_integrity_on_open(verify);
        let database = Arc::new(RwLock::new(builder.create_with_backend(file.clone())?));
        Ok(Self { database, file, newest: Weak::new() })
    }
}

impl RedbStore {
    /// Opens the state in `dir`, or creates a new state if there is none. `cache_bytes` limits the in-memory cache.
    ///
    /// # Errors
    /// Fails if the file cannot be opened, is damaged, or is not ours.
    pub fn open(dir: &Path, cache_bytes: usize) -> Result<Self, OpenError> {
        let prepare = |source| OpenError::Prepare { path: dir.into(), source };
        if !dir.exists() {
            fs::create_dir_all(dir).map_err(prepare)?;
            sync_dir(dir.parent().unwrap_or(dir)).map_err(prepare)?;
        }
        for entry in fs::read_dir(dir).map_err(prepare)? {
            let path = entry.map_err(prepare)?.path();
            if path.extension().is_some_and(|extension| extension == "incoming") {
                fs::remove_file(path).map_err(prepare)?;
            }
        }
        let path = dir.join("state.redb");
        if path.exists() {
            // The previous process may have exited before syncing, so part of the state may be only in the page cache.
            // Sync it now, because the log entries that it covers will be purged.
            File::open(&path).and_then(|file| file.sync_all()).map_err(prepare)?;
        } else {
            create_empty(&path).map_err(prepare)?;
        }
        let open = Open::new(&path, cache_bytes, true)
            .map_err(|source| OpenError::Open { path, source: source.into() })?;
        sync_dir(dir).map_err(prepare)?;
        let open = Mutex::new(open);
        Ok(Self { dir: dir.into(), cache_bytes, open, incoming: AtomicU64::new(0), plenty: Mutex::default() })
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Creates an empty state file under a temporary name and renames it, because redb treats a partly created file as
/// damaged.
fn create_empty(path: &Path) -> io::Result<()> {
    let unfinished = path.with_extension("incoming");
    drop(Database::create(&unfinished).map_err(failed)?);
    fs::rename(unfinished, path)
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

pub(crate) fn failed(error: impl Into<redb::Error>) -> io::Error {
    match error.into() {
        redb::Error::Io(error) => error,
        other => io::Error::other(other),
    }
}

fn write<B: AsRef<[u8]>>(
    database: &Database,
    pairs: impl Iterator<Item = (B, Option<B>)>,
    durable: bool,
) -> io::Result<()> {
    let mut transaction = database.begin_write().map_err(failed)?;
    transaction
        .set_durability(if durable { Durability::Immediate } else { Durability::None })
        .map_err(failed)?;
    // With quick repair, redb need not walk the whole file when it opens after a crash.
    transaction.set_quick_repair(durable);
    merge(&mut transaction.open_table(TABLE).map_err(failed)?, pairs).map_err(failed)?;
    transaction.commit().map_err(failed)
}

impl Store for RedbStore {
    fn current(&self) -> io::Result<Arc<dyn Backend>> {
        let mut open = self.lock();
        let stored = Arc::new(Stored::of(&open.database)?);
        open.newest = Arc::downgrade(&stored);
        Ok(stored)
    }

    fn store(&self, changes: &Overlay) -> io::Result<Arc<dyn Backend>> {
        let Open { database, file, .. } = self.lock().clone();
        file.catch_up()?;
        let database = database.read().unwrap_or_else(PoisonError::into_inner);
        write(&database, changes.iter().map(|(key, value)| (key, value.as_ref())), true)?;
        drop(database);
        file.catch_up()?;
        self.current()
    }

    fn shrink(&self) -> io::Result<bool> {
        let Open { database, file, newest } = self.lock().clone();
        file.catch_up()?;
        let done = match newest.upgrade() {
            Some(newest) => newest.compact()?,
            None => Stored::of(&database)?.compact()?,
        };
        file.catch_up().map(|()| done)
    }

    fn begin(&self) -> io::Result<Box<dyn Incoming>> {
        let number = self.incoming.fetch_add(1, Ordering::Relaxed);
        let path = self.dir.join(format!("{number}.incoming"));
        let file = Gathering::create(&path)?;
        let database =
            Database::builder().set_cache_size(self.cache_bytes.min(16 << 20)).create_with_backend(file);
        let database = database.map_err(failed).inspect_err(|_| drop(fs::remove_file(&path)))?;
        Ok(Box::new(IncomingFile {
            path,
            database: Some(database),
            batch: Vec::new(),
            batch_bytes: 0,
            syncing: None,
        }))
    }

    fn replace(&self, collected: Collected) -> io::Result<Arc<dyn Backend>> {
        let Collected::File(path) = collected else { return Err(io::ErrorKind::InvalidInput.into()) };
        fs::rename(&path, self.dir.join("state.redb"))?;
        sync_dir(&self.dir)?;
        // The old file lives on, without a name, as long as a view reads it.
        let new = Open::new(&self.dir.join("state.redb"), self.cache_bytes, false).map_err(failed)?;
        let old = std::mem::replace(&mut *self.lock(), new);
        drop(old);
        *self.plenty.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.current()
    }

    fn size(&self) -> u64 {
        fs::metadata(self.dir.join("state.redb")).map_or(0, |file| file.len())
    }

    fn free(&self) -> u64 {
        let mut plenty = self.plenty.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, free)) = plenty.filter(|(at, _)| at.elapsed() < PLENTY_LASTS) {
            return free;
        }
        let free = nix::sys::statvfs::statvfs(&self.dir)
            .map_or(u64::MAX, |disk| disk.blocks_available() * disk.fragment_size());
        *plenty = (free >= PLENTY).then(|| (Instant::now(), free));
        free
    }
}

struct IncomingFile {
    path: PathBuf,
    database: Option<Database>,
    /// The pairs for the next transaction.
    batch: Vec<Pair>,
    batch_bytes: usize,
    /// A background sync, which keeps the disk busy while more pairs arrive.
    syncing: Option<JoinHandle<io::Result<()>>>,
}

impl IncomingFile {
    fn write_batch(&mut self, durable: bool) -> io::Result<()> {
        let Some(database) = &self.database else { return Err(io::ErrorKind::InvalidInput.into()) };
        self.batch_bytes = 0;
        write(database, self.batch.drain(..).map(|(key, value)| (key, Some(value))), durable)
    }

    fn await_sync(&mut self) -> io::Result<()> {
        self.syncing.take().map_or(Ok(()), |thread| thread.join().expect("a sync does not panic"))
    }
}

impl Incoming for IncomingFile {
    fn add(&mut self, pairs: Vec<Pair>) -> io::Result<()> {
        self.batch_bytes += pairs.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
        self.batch.extend(pairs);
        if self.batch_bytes < INCOMING_BATCH {
            return Ok(());
        }
        self.write_batch(false)?;
        if self.syncing.as_ref().is_none_or(JoinHandle::is_finished) {
            self.await_sync()?;
            let file = File::open(&self.path)?;
            self.syncing = Some(thread::Builder::new().spawn(move || file.sync_data())?);
        }
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> io::Result<Collected> {
        self.await_sync()?;
        self.write_batch(true)?;
        self.database = None;
        File::open(&self.path)?.sync_all()?;
        Ok(Collected::File(self.path.clone()))
    }
}

impl Drop for IncomingFile {
    fn drop(&mut self) {
        if self.database.take().is_some() {
            let _ = fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn changes(pairs: &[(&'static str, Option<&'static str>)]) -> Overlay {
        pairs.iter().map(|(key, value)| (Bytes::from(*key), value.map(Bytes::from))).collect()
    }

    #[test]
    fn a_flush_is_there_after_reopening_and_old_readers_keep_theirs() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let store = RedbStore::open(dir.path(), 1 << 20).expect("fresh");
        let empty = store.current().expect("reads");
        let one = store.store(&changes(&[("a", Some("1")), ("b", Some("2"))])).expect("stores");
        let two = store.store(&changes(&[("a", None), ("c", Some("3"))])).expect("stores");
        assert!(empty.get(b"a").expect("reads").is_none());
        assert_eq!(one.get(b"a").expect("reads").expect("there"), "1");
        assert!(two.get(b"a").expect("reads").is_none());
        drop((store, empty, one, two));
        let again = RedbStore::open(dir.path(), 1 << 20).expect("ours");
        let now = again.current().expect("reads");
        assert_eq!(now.scan(b"", b"~").expect("reads").count(), 2);
    }

    #[test]
    fn a_flipped_bit_is_noticed_at_opening() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let store = RedbStore::open(dir.path(), 1 << 20).expect("fresh");
        store.store(&changes(&[("a", Some("a precious value"))])).expect("stores");
        drop(store);
        let path = dir.path().join("state.redb");
        let mut bytes = fs::read(&path).expect("reads");
        let at = bytes.windows(8).position(|window| window == b"precious").expect("stored");
        bytes[at] ^= 1;
        fs::write(&path, bytes).expect("writes");
        assert!(matches!(RedbStore::open(dir.path(), 1 << 20), Err(OpenError::Open { .. })));
    }

    #[test]
    fn shrinking_keeps_the_newest_reader_and_waits_for_older_ones() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let store = RedbStore::open(dir.path(), 1 << 20).expect("fresh");
        let key = |n: u8| Bytes::from(vec![n]);
        let old = store.store(&(0..40).map(|n| (key(n), Some(Bytes::from(vec![n; 200_000])))).collect());
        let newest = store.store(&(0..39).map(|n| (key(n), None::<Bytes>)).collect()).expect("stores");
        assert!(!store.shrink().expect("healthy"));
        drop(old);
        let scan = newest.scan(b"", b"~").expect("reads");
        assert!(!store.shrink().expect("healthy"));
        drop(scan);
        assert!(store.shrink().expect("healthy"));
        assert!(store.size() < 2 << 20, "{}", store.size());
        assert_eq!(newest.get(&[39]).expect("reads").expect("there"), vec![39; 200_000]);
    }

    #[test]
    fn runs_overwrites_and_deletions_end_as_in_a_map() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let store = RedbStore::open(dir.path(), 1 << 20).expect("fresh");
        let mut model = kv_core::Memory::default();
        let all = |map: &dyn Backend| map.scan(b"", b"~").expect("reads").flatten().collect::<Vec<_>>();
        for step in [100, 7, 1, 3, 1] {
            let change = |n: usize| {
                let value = (n / 50 % 11 != step).then(|| Bytes::from(vec![step as u8; n % 300]));
                (Bytes::from(format!("{n:05}")), value)
            };
            let changes: Overlay = (0..2000).step_by(step).map(change).collect();
            model = model.with(&changes);
            assert_eq!(all(&*store.store(&changes).expect("stores")), all(&model));
        }
    }

    #[test]
    fn a_collected_state_replaces_all_and_an_unfinished_one_nothing() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let store = RedbStore::open(dir.path(), 1 << 20).expect("fresh");
        let old = store.store(&changes(&[("old", Some("1"))])).expect("stores");
        store.begin().expect("begins").add(vec![("half".into(), "1".into())]).expect("adds");
        let mut incoming = store.begin().expect("begins");
        incoming.add(vec![("large".into(), vec![1; INCOMING_BATCH].into())]).expect("adds");
        incoming.add(vec![("new".into(), "2".into())]).expect("adds");
        let new = store.replace(incoming.finish().expect("whole")).expect("in place");
        assert_eq!(new.get(b"new").expect("reads").expect("there"), "2");
        assert_eq!(new.get(b"large").expect("reads").expect("there").len(), INCOMING_BATCH);
        assert!(new.get(b"old").expect("reads").is_none());
        assert_eq!(old.get(b"old").expect("reads").expect("still"), "1");
        drop((old, new, store));
        let again = RedbStore::open(dir.path(), 1 << 20).expect("ours");
        assert!(again.current().expect("reads").get(b"new").expect("reads").is_some());
        assert_eq!(fs::read_dir(dir.path()).expect("reads").count(), 1, "nothing left behind");
    }
}
