//! An index that finds the synced watches for a key without scanning all watches. A fleet of a thousand machines
//! watches three thousand prefixes.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use kv_api::{KeyRange, prefix_end};

type Ids = HashMap<Bytes, BTreeSet<u64>>;

/// The synced watches, indexed by their keys.
#[derive(Default)]
pub(super) struct Listed {
    by_key: Ids,
    /// The prefix watches, indexed by prefix length and then by prefix.
    by_prefix: BTreeMap<usize, Ids>,
    /// The watches on ranges that are not prefixes.
    others: BTreeSet<u64>,
}

impl Listed {
    pub(super) fn add(&mut self, id: u64, keys: &KeyRange) {
        match (keys, prefix(keys)) {
            (KeyRange::One(key), _) => self.by_key.entry(key.clone()).or_default().insert(id),
            (_, Some(prefix)) => {
                self.by_prefix.entry(prefix.len()).or_default().entry(prefix.clone()).or_default().insert(id)
            }
            (_, None) => self.others.insert(id),
        };
    }

    pub(super) fn remove(&mut self, id: u64, keys: &KeyRange) {
        match (keys, prefix(keys)) {
            (KeyRange::One(key), _) => remove(&mut self.by_key, key, id),
            (_, Some(prefix)) => {
                let Some(ids) = self.by_prefix.get_mut(&prefix.len()) else { return };
                remove(ids, prefix, id);
                if ids.is_empty() {
                    self.by_prefix.remove(&prefix.len());
                }
            }
            (_, None) => {
                self.others.remove(&id);
            }
        }
    }

    /// Returns the watches that match the key, plus the watches on arbitrary ranges, which the caller must still check.
    pub(super) fn concerned<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a u64> {
        let prefixes = self.by_prefix.range(..=key.len());
        let prefixes = prefixes.filter_map(|(length, ids)| ids.get(&key[..*length]));
        self.by_key.get(key).into_iter().chain(prefixes).chain([&self.others]).flatten()
    }
}

/// Returns the prefix of a prefix range, which is a range of all the keys that begin with the same bytes. Returns
/// `None` for any other range.
fn prefix(keys: &KeyRange) -> Option<&Bytes> {
    match keys {
        KeyRange::Half(start, end) if prefix_end(start) == end => Some(start),
        _ => None,
    }
}

fn remove(ids: &mut Ids, key: &Bytes, id: u64) {
    if let Some(of_key) = ids.get_mut(key) {
        of_key.remove(&id);
        if of_key.is_empty() {
            ids.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_finds_the_watches_that_want_it() {
        let range = |key: &str, end: &str| {
            KeyRange::new(&Bytes::copy_from_slice(key.as_bytes()), &Bytes::copy_from_slice(end.as_bytes()))
        };
        let watched = [
            range("a/b", ""),
            range("a/", "a0"),
            range("a/", "a0"),
            range("a/b", "a/c"),
            range("a", "c"),
            range("b", "\0"),
            range("\0", "\0"),
        ];
        let mut listed = Listed::default();
        watched.iter().zip(0..).for_each(|(keys, id)| listed.add(id, keys));
        for key in ["", "a", "a/", "a/b", "a/bc", "a/x", "a0", "b", "c", "z"] {
            let wants = |id: &&u64| watched[**id as usize].contains(key.as_bytes());
            let found: BTreeSet<u64> = listed.concerned(key.as_bytes()).filter(wants).copied().collect();
            let expected = (0..7).filter(|id| wants(&id)).collect();
            assert_eq!(found, expected, "{key}");
        }
        assert_eq!(listed.concerned(b"z").count(), 3, "only what is no prefix has to look");
        watched.iter().zip(0..).for_each(|(keys, id)| listed.remove(id, keys));
        assert!(listed.by_key.is_empty() && listed.by_prefix.is_empty() && listed.others.is_empty());
    }
}
