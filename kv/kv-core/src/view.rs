//! A consistent, read-only view of the state at one revision.
//!
//! A view is created only when a reader needs one. Views share their data with the state, so while a view exists, each
//! write must copy any data that it changes.

use std::{io, ops::Bound, sync::Arc};

use bytes::Bytes;
use kv_api::{ErrorKind, mvccpb::KeyValue};

use crate::{
    Auth, Backend, OpError, Overlay, Visit,
    layout::{self, At, Generation, Record, Space},
    overlay::Merged,
};

/// The state as it was at [`View::revision`]. Cloning a view is cheap, but holding a view for a long time prevents old
/// storage pages from being freed.
#[derive(Clone)]
pub struct View {
    pub(crate) base: Arc<dyn Backend>,
    /// The changes that the caller is writing to storage. They are newer than `base`.
    pub(crate) sealed: Overlay,
    /// The changes since the last seal.
    pub(crate) active: Overlay,
    pub(crate) revision: i64,
    pub(crate) compacted: i64,
    pub(crate) live: i64,
    pub(crate) auth: Auth,
}

impl View {
    /// Returns the newest revision in this view. A fresh store is at 1.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the revision below which reads are rejected, or 0 if history was never compacted.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Returns the size in bytes of the live keys and the retained history. This size counts against the quota.
    #[must_use]
    pub fn live_bytes(&self) -> i64 {
        self.live
    }

    /// Returns a metadata value that the state's owner stored, such as the applied log position.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn meta(&self, name: &str) -> io::Result<Option<Bytes>> {
        self.get(&layout::meta(name))
    }

    /// Adds metadata to this view only, so that a snapshot can record the log position at which it ends.
    pub fn annotate<'n>(&mut self, values: impl IntoIterator<Item = (&'n str, Bytes)>) {
        let own = [("revision", self.revision), ("compacted", self.compacted), ("live", self.live)];
        let own = own.map(|(name, value)| (name, Bytes::copy_from_slice(&value.to_be_bytes())));
        for (name, value) in own.into_iter().chain(values) {
            self.active.insert(layout::meta(name), Some(value));
        }
    }

    /// Returns all data in this view as flat key-value pairs, which form a snapshot.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn pairs(&self) -> io::Result<impl Iterator<Item = io::Result<(Bytes, Bytes)>> + '_> {
        self.scan(&[], &[0xff])
    }

    /// Visits the pairs that [`View::pairs`] would return, without copying them.
    ///
    /// # Errors
    /// Fails if the storage or `visit` fails.
    pub fn each_pair(&self, visit: &mut Visit<'_>) -> io::Result<()> {
        let mut changes = self.sealed.clone();
        for (key, value) in &self.active {
            changes.insert(key.clone(), value.clone());
        }
        let mut changes = changes.iter().peekable();
        self.base.each(&[], &[0xff], &mut |key, value| {
            let mut is_replaced = false;
            while let Some((changed, new)) = changes.next_if(|(changed, _)| changed[..] <= *key) {
                is_replaced = changed[..] == *key;
                new.as_ref().map_or(Ok(()), |new| visit(changed, new))?;
            }
            if is_replaced { Ok(()) } else { visit(key, value) }
        })?;
        changes.try_for_each(|(key, value)| value.as_ref().map_or(Ok(()), |value| visit(key, value)))
    }

    pub(crate) fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        for overlay in [&self.active, &self.sealed] {
            if let Some(value) = overlay.get(key) {
                return Ok(value.clone());
            }
        }
        self.base.get(key)
    }

    pub(crate) fn scan(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> io::Result<Box<dyn Iterator<Item = io::Result<(Bytes, Bytes)>> + '_>> {
        if start >= end {
            return Ok(Box::new(std::iter::empty()));
        }
        let base = self.base.scan(start, end)?;
        let merged: crate::Pairs<'_> = if self.sealed.is_empty() {
            base
        } else {
            Box::new(Merged::new(above(&self.sealed, start, end), base))
        };
        if self.active.is_empty() {
            return Ok(merged);
        }
        Ok(Box::new(Merged::new(above(&self.active, start, end), merged)))
    }

    /// Returns the newest generation of a live key.
    pub(crate) fn current(&self, space: Space, key: &[u8]) -> io::Result<Option<Generation>> {
        self.get(&layout::current(space, key))?.map(|bytes| Generation::decode(&bytes)).transpose()
    }

    /// Returns the record of the write at `at`, which must still be in the history.
    pub(crate) fn record(&self, at: At) -> io::Result<Record> {
        let bytes =
            self.get(&layout::record(at))?.ok_or_else(|| layout::damaged("index: a write is missing"))?;
        Record::decode(at, &bytes)
    }

    /// Returns the pair written at `at`, unless it was compacted or the write was a deletion.
    pub(crate) fn pair_at(&self, at: At) -> io::Result<Option<KeyValue>> {
        let Some(bytes) = self.get(&layout::record(at))? else { return Ok(None) };
        let record = Record::decode(at, &bytes)?;
        Ok((!record.generation.is_deletion()).then(|| pair(record)))
    }

    /// Checks that a requested revision can be read, and returns it. A `revision` of 0 means the newest.
    pub(crate) fn readable(&self, revision: i64) -> Result<i64, OpError> {
        match revision {
            ..=0 => Ok(self.revision),
            future if future > self.revision => Err(ErrorKind::FutureRev.into()),
            gone if gone < self.compacted => Err(ErrorKind::Compacted.into()),
            kept => Ok(kept),
        }
    }
}

fn above<'a>(
    overlay: &'a Overlay,
    start: &[u8],
    end: &[u8],
) -> impl Iterator<Item = (Bytes, Option<Bytes>)> + 'a {
    let bounds =
        (Bound::Included(Bytes::copy_from_slice(start)), Bound::Excluded(Bytes::copy_from_slice(end)));
    overlay.range(bounds).map(|(key, value)| (key.clone(), value.clone()))
}

pub(crate) fn pair(record: Record) -> KeyValue {
    let Generation { at, created, version, lease } = record.generation;
    KeyValue {
        key: record.key,
        create_revision: created,
        mod_revision: at.main,
        version,
        value: record.value,
        lease,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Memory, State};

    #[test]
    fn visited_pairs_are_the_scanned_ones() {
        // Each key has another mix of absent, deleted and present in the three layers.
        let layer = |place: u8| -> Overlay {
            let change = |key: u8| match key / place % 3 {
                0 => None,
                kind => Some((Bytes::from(vec![20, key]), (kind == 1).then(|| Bytes::from(vec![place])))),
            };
            (0..27).filter_map(change).collect()
        };
        let state = State::open(Arc::new(Memory::default().with(&layer(1)))).expect("memory");
        let view = View { sealed: layer(3), active: layer(9), ..state.view().clone() };
        let mut visited = Vec::new();
        let mut visit = |key: &[u8], value: &[u8]| {
            visited.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            Ok(())
        };
        view.each_pair(&mut visit).expect("memory");
        assert_eq!(visited, view.pairs().expect("memory").flatten().collect::<Vec<_>>());
        assert_eq!(visited.len(), 13);
    }
}
