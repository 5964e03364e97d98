//! Interprets the pair (key, range_end) in etcd requests, without accessing any store.

use std::ops::Bound;

use bytes::Bytes;

/// The keys that a request covers.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum KeyRange {
    /// Exactly one key.
    One(Bytes),
    /// The keys from the first key (inclusive) to the second (exclusive).
    Half(Bytes, Bytes),
    /// All keys from this key to the end of the key space.
    From(Bytes),
}

impl KeyRange {
    /// Interprets a range as etcd does. An empty end selects one key, and an end of `\0` selects all keys starting at
    /// `key`.
    #[must_use]
    pub fn new(key: &Bytes, range_end: &Bytes) -> Self {
        if range_end.is_empty() {
            Self::One(key.clone())
        } else if range_end.as_ref() == [0] {
            Self::From(key.clone())
        } else {
            Self::Half(key.clone(), range_end.clone())
        }
    }

    /// Returns whether `key` is in the range.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::One(one) => one.as_ref() == key,
            Self::Half(start, end) => start.as_ref() <= key && key < end.as_ref(),
            Self::From(start) => start.as_ref() <= key,
        }
    }

    /// Returns the first key of the range.
    #[must_use]
    pub fn start(&self) -> &Bytes {
        match self {
            Self::One(start) | Self::Half(start, _) | Self::From(start) => start,
        }
    }

    /// Returns the exclusive end of the range, or `None` if the range is unbounded.
    #[must_use]
    pub fn end(&self) -> Option<Bytes> {
        match self {
            Self::One(one) => Some([one, &[0][..]].concat().into()),
            Self::Half(_, end) => Some(end.clone()),
            Self::From(_) => None,
        }
    }

    /// Returns the range as bounds for an ordered map.
    #[must_use]
    pub fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        match self {
            Self::One(one) => (Bound::Included(one), Bound::Included(one)),
            Self::Half(start, end) => (Bound::Included(start), Bound::Excluded(end)),
            Self::From(start) => (Bound::Included(start), Bound::Unbounded),
        }
    }
}

/// Returns the `range_end` that selects all keys with the prefix `key`. If all bytes of `key` are 0xff, returns `\0`,
/// which means no upper bound.
#[must_use]
pub fn prefix_end(key: &[u8]) -> Bytes {
    let mut end = key.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end.into();
        }
    }
    Bytes::from_static(&[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_its_successor() {
        assert_eq!(prefix_end(b"foo").as_ref(), b"fop");
        assert_eq!(prefix_end(b"a\xff").as_ref(), b"b");
        assert_eq!(prefix_end(b"\xff").as_ref(), [0]);
        assert_eq!(prefix_end(b"").as_ref(), [0]);
    }

    #[test]
    fn ranges_contain_what_etcd_says() {
        let key = Bytes::from_static(b"b");
        assert!(KeyRange::new(&key, &Bytes::new()).contains(b"b"));
        assert!(!KeyRange::new(&key, &Bytes::new()).contains(b"ba"));
        assert!(KeyRange::new(&key, &Bytes::from_static(b"c")).contains(b"bz"));
        assert!(!KeyRange::new(&key, &Bytes::from_static(b"c")).contains(b"c"));
        assert!(KeyRange::new(&key, &Bytes::from_static(b"\0")).contains(b"zz"));
        assert!(!KeyRange::new(&key, &Bytes::from_static(b"\0")).contains(b"a"));
    }
}
