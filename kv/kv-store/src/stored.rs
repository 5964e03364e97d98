//! A read-only view of the state as of one flush.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, PoisonError, RwLock},
};

use bytes::Bytes;
use kv_core::{Backend, Pairs, Visit};
use redb::{
    CompactionError, CompactionMode, Database, ReadOnlyTable, ReadableDatabase as _, ReadableTable as _,
};

use crate::redb_store::{TABLE, failed};

type Table = ReadOnlyTable<&'static [u8], &'static [u8]>;

enum Contents {
    /// Nothing was stored yet.
    Empty,
    Table(Table),
    /// The file is being compacted, or its compaction failed.
    Closed,
}

pub(crate) struct Stored {
    contents: RwLock<Contents>,
    database: Arc<RwLock<Database>>,
}

impl Stored {
    pub(crate) fn of(database: &Arc<RwLock<Database>>) -> io::Result<Self> {
        let contents = contents(&database.read().unwrap_or_else(PoisonError::into_inner))?;
        Ok(Self { contents: RwLock::new(contents), database: database.clone() })
    }

    /// Compacts the file by moving pages to its start and truncating it. `self` must be the view of the newest flush.
    /// Readers of this view wait until the compaction ends. Returns false if the compaction is blocked by a scan, or by
    /// a reader of an older flush.
    pub(crate) fn compact(&self) -> io::Result<bool> {
        let mut held = self.contents.write().unwrap_or_else(PoisonError::into_inner);
        let mut database = self.database.write().unwrap_or_else(PoisonError::into_inner);
        *held = Contents::Closed;
        let done = match database.compact(CompactionMode::Balanced) {
            Ok(_) => true,
            Err(CompactionError::TransactionInProgress) => false,
            Err(error) => return Err(failed(error)),
        };
        *held = contents(&database)?;
        Ok(done)
    }

    fn read<T>(&self, work: impl FnOnce(&Table) -> io::Result<T>) -> io::Result<Option<T>> {
        match &*self.contents.read().unwrap_or_else(PoisonError::into_inner) {
            Contents::Empty => Ok(None),
            Contents::Table(table) => guarded(|| work(table)).map(Some),
            Contents::Closed => Err(io::Error::other("the state's file could not be compacted")),
        }
    }
}

fn contents(database: &Database) -> io::Result<Contents> {
    match database.begin_read().map_err(failed)?.open_table(TABLE) {
        Ok(table) => Ok(Contents::Table(table)),
        Err(redb::TableError::TableDoesNotExist(_)) => Ok(Contents::Empty),
        Err(error) => Err(failed(error)),
    }
}

/// Runs `work`, and converts a panic into a storage error. redb may panic on a damaged page, and a storage error then
/// stops this member, as it must. The panic itself would fail only the current operation.
fn guarded<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::InvalidData, "the state's file is damaged")))
}

impl Backend for Stored {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let value = self.read(|table| {
            Ok(table.get(key).map_err(failed)?.map(|value| Bytes::copy_from_slice(value.value())))
        });
        Ok(value?.flatten())
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> io::Result<Pairs<'_>> {
        let range = if start < end {
            self.read(|table| table.range_owned(start..end).map_err(failed))?
        } else {
            None
        };
        let Some(mut range) = range else { return Ok(Box::new(std::iter::empty())) };
        Ok(Box::new(std::iter::from_fn(move || {
            let next = guarded(|| {
                let Some((key, value)) = range.next().transpose().map_err(failed)? else { return Ok(None) };
                Ok(Some((Bytes::copy_from_slice(key.value()), Bytes::copy_from_slice(value.value()))))
            });
            next.transpose()
        })))
    }

    fn keys(&self, start: &[u8], end: &[u8], visit: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        self.each(start, end, &mut |key, _| {
            visit(key);
            Ok(())
        })
    }

    fn each(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> io::Result<()> {
        let range = if start < end {
            self.read(|table| table.range_owned(start..end).map_err(failed))?
        } else {
            None
        };
        guarded(|| {
            for pair in range.into_iter().flatten() {
                let (key, value) = pair.map_err(failed)?;
                visit(key.value(), value.value())?;
            }
            Ok(())
        })
    }
}
