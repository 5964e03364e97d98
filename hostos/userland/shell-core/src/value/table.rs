//! Associative arrays. Their order is unspecified, but it shows in the output of scripts, so we use the same order as
//! bash: by FNV-1 hash, with the newest entry first in each bucket.

use std::collections::BTreeMap;

use crate::Bytes;

/// The elements of an associative array.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Table {
    buckets: BTreeMap<usize, Vec<(Bytes, Bytes)>>,
    width: usize,
    count: usize,
}

impl Default for Table {
    fn default() -> Self {
        Self { buckets: BTreeMap::new(), width: 1024, count: 0 }
    }
}

impl Table {
    fn bucket(&self, key: &[u8]) -> usize {
        let hash = key
            .iter()
            .fold(0x811c_9dc5_u32, |hash, &byte| hash.wrapping_mul(0x0100_0193) ^ byte as i8 as u32);
        hash as usize % self.width
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Bytes> {
        self.buckets.get(&self.bucket(key))?.iter().find(|entry| entry.0 == key).map(|entry| &entry.1)
    }

    /// Returns the value for `key`, adding the key if it is new.
    pub fn entry(&mut self, key: &[u8]) -> &mut Bytes {
        if self.count >= self.width * 2 {
            self.width *= 4;
            for entry in std::mem::take(&mut self.buckets).into_values().flatten() {
                self.buckets.entry(self.bucket(&entry.0)).or_default().insert(0, entry);
            }
        }
        let bucket = self.buckets.entry(self.bucket(key)).or_default();
        let position = bucket.iter().position(|entry| entry.0 == key);
        if position.is_none() {
            bucket.insert(0, (key.to_vec(), Bytes::new()));
            self.count += 1;
        }
        &mut bucket[position.unwrap_or(0)].1
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        if let Some(bucket) = self.buckets.get_mut(&self.bucket(key)) {
            self.count -= bucket.extract_if(.., |entry| entry.0 == key).count();
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(Bytes, Bytes)> {
        self.buckets.values().flatten()
    }
}
