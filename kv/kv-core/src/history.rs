//! The changes at each revision, which watchers receive live or read from history when they lag.

use std::io;

use bytes::Bytes;
use kv_api::{
    KeyRange,
    mvccpb::{Event, KeyValue, event::EventType},
};

use crate::{
    View,
    layout::{self, At, Generation, Record, Space},
    range::{bounds, old_bounds},
    view::pair,
};

/// One write of one key.
#[derive(Debug, Clone)]
pub struct Change {
    /// The key space, v2 or v3, that the key belongs to.
    pub space: Space,
    /// The put or delete event. Its `prev_kv` is not filled in; use [`View::before`] to get that.
    pub event: Event,
    previous: At,
    /// The value that is stored in this write's history record. For a deletion, `event` does not contain this value.
    recorded: Bytes,
}

impl Change {
    pub(crate) fn new(record: Record) -> Self {
        let space = record.space;
        let previous = record.previous;
        let deletion = record.generation.is_deletion();
        let recorded = record.value.clone();
        let mut kv = pair(record);
        if deletion {
            kv = KeyValue { key: kv.key, mod_revision: kv.mod_revision, ..Default::default() };
        }
        let kind = if deletion { EventType::Delete } else { EventType::Put };
        Self { space, event: Event { r#type: kind.into(), kv: Some(kv), prev_kv: None }, previous, recorded }
    }

    pub(crate) fn recorded(&self) -> &Bytes {
        &self.recorded
    }

    /// Returns the key that changed.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        &self.event.kv.as_ref().expect("set in new").key
    }

    /// Returns the revision of the change.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.event.kv.as_ref().expect("set in new").mod_revision
    }

    /// Returns whether the key was deleted.
    #[must_use]
    pub fn is_deletion(&self) -> bool {
        self.event.r#type() == EventType::Delete
    }
}

impl View {
    /// Returns roughly `enough` changes, starting at revision `first`, and the revision to continue from. A revision's
    /// changes are never split. `first` must not be below [`View::compacted`].
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn changes(&self, first: i64, enough: usize) -> io::Result<(Vec<Change>, i64)> {
        self.changes_within(first, enough, usize::MAX)
    }

    /// Reads changes like [`View::changes`], but with a size limit too. Once the changes total `max_bytes`, reading
    /// stops at the end of that revision.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn changes_within(
        &self,
        first: i64,
        enough: usize,
        max_bytes: usize,
    ) -> io::Result<(Vec<Change>, i64)> {
        let start = layout::record(At { main: first, sub: 0 });
        let end = layout::record(At { main: self.revision + 1, sub: 0 });
        let mut found: Vec<Change> = Vec::new();
        let mut found_bytes = 0;
        for entry in self.scan(&start, &end)? {
            let (key, bytes) = entry?;
            let at = layout::parse_stamp(&key)?;
            let is_enough = found.len() >= enough || found_bytes >= max_bytes;
            if is_enough && found.last().is_some_and(|last| last.revision() < at.main) {
                return Ok((found, at.main));
            }
            found_bytes += bytes.len();
            found.push(Change::new(Record::decode(at, &bytes)?));
        }
        Ok((found, self.revision + 1))
    }

    /// Returns all changes to these v3 keys from revision `first` on. The lookup uses the index, so changes to other
    /// keys cost nothing. Returns `None` if the keys have more than `max_versions` retained versions, or if the changes
    /// exceed `max_bytes`. `first` must not be below [`View::compacted`].
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn changes_of(
        &self,
        keys: &KeyRange,
        first: i64,
        max_versions: usize,
        max_bytes: usize,
    ) -> io::Result<Option<Vec<Change>>> {
        let mut versions = Vec::new();
        for (start, end) in [bounds(Space::V3, keys), old_bounds(Space::V3, keys)] {
            for entry in self.scan(&start, &end)? {
                if versions.len() == max_versions {
                    return Ok(None);
                }
                versions.push(Generation::decode(&entry?.1)?.at);
            }
        }
        versions.retain(|at| at.main >= first);
        versions.sort_unstable();
        let mut found = Vec::new();
        let mut found_bytes = 0;
        for at in versions {
            let record = self.record(at)?;
            found_bytes += record.key.len() + record.value.len();
            if found_bytes > max_bytes {
                return Ok(None);
            }
            found.push(Change::new(record));
        }
        Ok(Some(found))
    }

    /// Returns the key-value pair as it was before the change, or `None` if the key was new or that version has been
    /// compacted.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn before(&self, change: &Change) -> io::Result<Option<KeyValue>> {
        if change.previous == At::default() { Ok(None) } else { self.pair_at(change.previous) }
    }
}
