//! A file backend that hides a full disk from redb. After a failed write, redb would reject all operations, including
//! reads.
//!
//! Once a write fails for lack of space, all further writes and syncs are queued in memory in order, and reads see the
//! queued data. The file then looks as if a crash had interrupted a commit, which redb can recover from.

use std::{
    collections::VecDeque,
    io,
    ops::Bound,
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use bytes::Bytes;
use redb::{BackendError, StorageBackend};

use crate::late_close::LateClose;

#[derive(Debug, Clone)]
enum Step {
    Write(u64, Bytes),
    SetLen(u64),
    Sync,
}

/// A file that defers writes while the disk is full. Clones refer to the same file.
#[derive(Debug, Clone)]
pub(crate) struct Deferring {
    file: Arc<dyn StorageBackend>,
    waiting: Arc<RwLock<VecDeque<Step>>>,
    /// An extra handle to the file, which is dropped after `file`.
    _last_handle: Option<Arc<LateClose>>,
}

impl Deferring {
    pub(crate) fn new(file: impl StorageBackend) -> Self {
        Self { file: Arc::new(file), waiting: Arc::default(), _last_handle: None }
    }

    /// Attaches a second handle to the same file. That handle is dropped last, so the file is finally closed through
    /// [`LateClose`].
    pub(crate) fn closed_by(self, handle: LateClose) -> Self {
        Self { _last_handle: Some(Arc::new(handle)), ..self }
    }

    /// Performs the deferred writes and syncs. The last commit is durable only once this succeeds. Calls must not
    /// overlap.
    pub(crate) fn catch_up(&self) -> io::Result<()> {
        loop {
            let Some(step) = self.waiting().front().cloned() else { return Ok(()) };
            match step {
                Step::Write(offset, data) => self.file.write(offset, &data).map_err(one_kind_of_full)?,
                Step::SetLen(length) => self.file.set_len(length).map_err(one_kind_of_full)?,
                Step::Sync => self.sync_file()?,
            }
            self.waiting_mut().pop_front();
        }
    }

    /// Syncs the file. A failed sync must not be retried. The error therefore never has the kind `StorageFull`, which
    /// would cause a retry.
    fn sync_file(&self) -> Result<(), BackendError> {
        self.file.sync_data().map_err(|error| io::Error::other(io::Error::from(error)).into())
    }

    fn perform(
        &self,
        now: impl FnOnce() -> Result<(), BackendError>,
        later: impl FnOnce() -> Step,
    ) -> Result<(), BackendError> {
        if self.waiting().is_empty() {
            match now().map_err(one_kind_of_full) {
                Err(error) if error.kind() == io::ErrorKind::StorageFull => {}
                done => return Ok(done?),
            }
        }
        self.waiting_mut().push_back(later());
        Ok(())
    }

    fn waiting(&self) -> RwLockReadGuard<'_, VecDeque<Step>> {
        self.waiting.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn waiting_mut(&self) -> RwLockWriteGuard<'_, VecDeque<Step>> {
        self.waiting.write().unwrap_or_else(PoisonError::into_inner)
    }
}

fn one_kind_of_full(error: BackendError) -> io::Error {
    let error = io::Error::from(error);
    match error.kind() {
        io::ErrorKind::QuotaExceeded => io::Error::new(io::ErrorKind::StorageFull, error),
        _ => error,
    }
}

impl StorageBackend for Deferring {
    fn len(&self) -> Result<u64, BackendError> {
        let waiting = self.waiting();
        Ok(waiting.iter().fold(self.file.len()?, |length, step| match step {
            Step::Write(offset, data) => length.max(offset + data.len() as u64),
            Step::SetLen(length) => *length,
            Step::Sync => length,
        }))
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let waiting = self.waiting();
        if waiting.is_empty() {
            return self.file.read(offset, out);
        }
        let wanted = out.len() as u64;
        let index = |position: u64| position.saturating_sub(offset).min(wanted) as usize;
        let (in_file, beyond) = out.split_at_mut(index(self.file.len()?));
        self.file.read(offset, in_file)?;
        beyond.fill(0);
        for step in waiting.iter() {
            match step {
                Step::Write(start, data) => {
                    let part = &mut out[index(*start)..index(start + data.len() as u64)];
                    if !part.is_empty() {
                        part.copy_from_slice(&data[offset.saturating_sub(*start) as usize..][..part.len()]);
                    }
                }
                Step::SetLen(length) => out[index(*length)..].fill(0),
                Step::Sync => {}
            }
        }
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.perform(|| self.file.set_len(length), || Step::SetLen(length))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.perform(|| self.sync_file(), || Step::Sync)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.perform(|| self.file.write(offset, data), || Step::Write(offset, Bytes::copy_from_slice(data)))
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.query_lock_range(start, end)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering};

    use redb::{
        Database, ReadableDatabase as _, ReadableTable as _, TableDefinition, backends::InMemoryBackend,
    };

    use super::*;

    const TABLE: TableDefinition<'static, u64, &[u8]> = TableDefinition::new("t");

    /// A test disk with room for a limited number of writes.
    #[derive(Debug, Clone)]
    struct Small {
        backend: Arc<InMemoryBackend>,
        writes_left: Arc<AtomicI64>,
    }

    impl StorageBackend for Small {
        fn len(&self) -> Result<u64, BackendError> {
            self.backend.len()
        }

        fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
            if out.is_empty() { Ok(()) } else { self.backend.read(offset, out) }
        }

        fn set_len(&self, length: u64) -> Result<(), BackendError> {
            self.backend.set_len(length)
        }

        fn sync_data(&self) -> Result<(), BackendError> {
            Ok(())
        }

        fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
            if self.writes_left.fetch_sub(1, Ordering::Relaxed) <= 0 {
                return Err(io::Error::from(io::ErrorKind::StorageFull).into());
            }
            self.backend.write(offset, data)
        }
    }

    fn open(file: impl StorageBackend) -> Database {
        Database::builder().set_cache_size(0).create_with_backend(file).expect("opens")
    }

    fn put(database: &Database, key: u64) {
        let transaction = database.begin_write().expect("begins");
        transaction.open_table(TABLE).expect("opens").insert(key, &[7; 700_000][..]).expect("inserts");
        transaction.commit().expect("commits");
    }

    fn has(database: &Database, key: u64) -> bool {
        let table = database.begin_read().expect("begins").open_table(TABLE).expect("opens");
        table.get(key).expect("reads").is_some_and(|value| value.value() == [7; 700_000])
    }

    fn after_crash(disk: &Small) -> Database {
        let mut bytes = vec![0; disk.len().expect("memory") as usize];
        disk.read(0, &mut bytes).expect("memory");
        let copy = InMemoryBackend::new();
        copy.set_len(bytes.len() as u64).and_then(|()| copy.write(0, &bytes)).expect("memory");
        open(copy)
    }

    #[test]
    fn a_commit_on_a_full_disk_is_read_at_once_and_durable_when_there_is_room() {
        for room in 0..3 {
            let disk = Small { backend: Arc::default(), writes_left: Arc::new(i64::MAX.into()) };
            let file = Deferring::new(disk.clone());
            let database = open(file.clone());
            put(&database, 1);
            disk.writes_left.store(room, Ordering::Relaxed);
            (2..=3).for_each(|key| put(&database, key));
            assert_eq!(file.catch_up().expect_err("no room").kind(), io::ErrorKind::StorageFull);
            assert!((1..=3).all(|key| has(&database, key)));
            let crashed = after_crash(&disk);
            assert!(has(&crashed, 1) && !has(&crashed, 3));
            disk.writes_left.store(i64::MAX, Ordering::Relaxed);
            file.catch_up().expect("room");
            let crashed = after_crash(&disk);
            assert!((1..=3).all(|key| has(&crashed, key)));
        }
    }
}
