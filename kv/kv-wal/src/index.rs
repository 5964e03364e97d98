//! The index of entry positions, shared between the writer and readers.

use std::{
    collections::VecDeque,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;

use crate::{DiskFile, WalError};

#[derive(Clone)]
pub(crate) struct Location {
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    pub(crate) length: u32,
}

#[derive(Default)]
pub(crate) struct Index {
    /// The number of the first retained entry. Entries are numbered consecutively.
    pub(crate) first: u64,
    pub(crate) entries: VecDeque<Location>,
    pub(crate) room: u64,
    pub(crate) is_short_of_room: bool,
}

impl Index {
    /// Returns the number the next entry must have.
    pub(crate) fn next(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    pub(crate) fn truncate_after(&mut self, index: u64) {
        let keep = (index + 1).saturating_sub(self.first);
        self.entries.truncate(keep as usize);
    }

    pub(crate) fn purge(&mut self, index: u64) {
        while self.first <= index && self.entries.pop_front().is_some() {
            self.first += 1;
        }
        // If no entries remain, the next entry must come after the purged index.
        if self.entries.is_empty() {
            self.first = self.first.max(index + 1);
        }
    }
}

/// A handle that reads entries concurrently with the writer.
#[derive(Clone, Default)]
pub struct Reader {
    pub(crate) index: Arc<Mutex<Index>>,
}

impl Reader {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Index> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the range of entry numbers in the log.
    #[must_use]
    pub fn range(&self) -> Range<u64> {
        let index = self.lock();
        index.first..index.next()
    }

    /// Returns the bytes that are allocated after the last frame.
    #[must_use]
    pub fn room(&self) -> u64 {
        self.lock().room
    }

    /// Returns whether the last attempt to allocate disk space failed. If so, writes can use only the space that
    /// [`Reader::room`] reports.
    #[must_use]
    pub fn is_short_of_room(&self) -> bool {
        self.lock().is_short_of_room
    }

    /// Returns the total size of all entries, and the number of the first entry in the log's tail. The tail consists of
    /// as many of the newest entries as fit into `max_bytes`.
    #[must_use]
    pub fn tail(&self, max_bytes: u64) -> (u64, u64) {
        let index = self.lock();
        let mut bytes = 0;
        let mut first = index.next();
        for entry in index.entries.iter().rev() {
            bytes += u64::from(entry.length);
            if bytes <= max_bytes {
                first -= 1;
            }
        }
        (bytes, first)
    }

    /// Reads one entry's payload.
    ///
    /// # Errors
    /// Fails if the entry is missing or cannot be read.
    pub fn read(&self, number: u64) -> Result<Bytes, WalError> {
        let found = {
            let index = self.lock();
            number.checked_sub(index.first).and_then(|at| index.entries.get(at as usize)).cloned()
        };
        let Location { file, segment, offset, length } = found.ok_or(WalError::Missing(number))?;
        let mut payload = vec![0; length as usize];
        file.read_at(&mut payload, offset).map_err(|source| WalError::Io {
            what: "read",
            file: crate::wal::name(segment),
            source,
        })?;
        Ok(payload.into())
    }
}
