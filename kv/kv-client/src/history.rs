//! Detects that a store was rolled back, as happens when it is restored from a backup or rebuilt from a member that was
//! behind.
//!
//! The store's revision does not always reveal a rollback, since new writes raise it again. The cluster ID and the term
//! do not always change either. So this module compares the content: a watch may continue after revision N only if
//! reading the range at N returns what the watcher had seen at N.

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher as _},
};

use kv_api::mvccpb::{Event, KeyValue, event::EventType};

/// A summary of a range's contents, which maps the hash of each key to the hash of its key-value pair.
pub(crate) struct Content {
    hashes: HashMap<u64, u64>,
}

impl Content {
    pub(crate) fn of(pairs: &[KeyValue]) -> Self {
        Self { hashes: pairs.iter().map(hashes).collect() }
    }

    pub(crate) fn apply(&mut self, event: &Event) {
        let Some((key, pair)) = event.kv.as_ref().map(hashes) else { return };
        match event.r#type() {
            EventType::Put => self.hashes.insert(key, pair),
            EventType::Delete => self.hashes.remove(&key),
        };
    }

    pub(crate) fn digest(&self) -> u64 {
        self.hashes.values().fold(0, |sum, pair| sum.wrapping_add(*pair))
    }
}

fn hashes(pair: &KeyValue) -> (u64, u64) {
    (hash(&pair.key), hash((&pair.key, &pair.value, pair.mod_revision)))
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
