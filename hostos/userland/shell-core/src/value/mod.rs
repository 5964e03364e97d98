//! The value of a variable. A string can be used as an array whose only index is 0. An array used as a string yields
//! its element 0.

mod table;

use std::collections::BTreeMap;

pub use table::Table;

use crate::text::decimal;
use crate::{Bytes, Encoding, quote};

/// What a variable holds.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub enum Value {
    /// The variable is declared but has no value.
    #[default]
    Unset,
    /// A string.
    Text(Bytes),
    /// An array, which may have gaps.
    Indexed(BTreeMap<i64, Bytes>),
    /// An array of `declare -A`.
    Associative(Table),
}

/// An evaluated subscript.
#[derive(Clone, Debug)]
pub(crate) enum Key {
    Index(i64),
    Name(Bytes),
}

impl Key {
    pub(crate) fn text(&self) -> Bytes {
        match self {
            Self::Index(index) => decimal(index),
            Self::Name(name) => name.clone(),
        }
    }
}

impl Value {
    /// Creates an indexed array without gaps.
    pub fn list(items: impl IntoIterator<Item = Bytes>) -> Self {
        Self::Indexed((0..).zip(items).collect())
    }

    /// Returns the string, or element 0.
    pub fn text(&self) -> Option<&[u8]> {
        self.get(&Key::Index(0))
    }

    /// All elements, in order.
    pub fn items(&self) -> Vec<Bytes> {
        self.entries().map(|(_, item)| item.clone()).collect()
    }

    pub(crate) fn entries(&self) -> Box<dyn Iterator<Item = (Key, &Bytes)> + '_> {
        match self {
            Self::Unset => Box::new(std::iter::empty()),
            Self::Text(text) => Box::new(std::iter::once((Key::Index(0), text))),
            Self::Indexed(items) => Box::new(items.iter().map(|(index, item)| (Key::Index(*index), item))),
            Self::Associative(table) => {
                Box::new(table.iter().map(|(key, item)| (Key::Name(key.clone()), item)))
            }
        }
    }

    pub(crate) fn count(&self) -> usize {
        match self {
            Self::Unset => 0,
            Self::Text(_) => 1,
            Self::Indexed(items) => items.len(),
            Self::Associative(table) => table.count(),
        }
    }

    /// Returns the highest index plus one.
    pub(crate) fn end(&self) -> i64 {
        match self {
            Self::Indexed(items) => items.last_key_value().map_or(0, |(index, _)| index.saturating_add(1)),
            _ => self.count() as i64,
        }
    }

    pub(crate) fn get(&self, key: &Key) -> Option<&[u8]> {
        let item = match (self, key) {
            (Self::Text(text), Key::Index(0)) => Some(text),
            (Self::Indexed(items), Key::Index(index)) => items.get(index),
            (Self::Associative(table), key) => table.get(&key.text()),
            _ => None,
        };
        item.map(Vec::as_slice)
    }

    /// Returns the string or the element at `key`, creating it if it is missing.
    pub(crate) fn entry(&mut self, key: Option<&Key>) -> &mut Bytes {
        match (self, key) {
            (Self::Text(text), _) => text,
            (Self::Indexed(items), Some(Key::Index(index))) => items.entry(*index).or_default(),
            (Self::Indexed(items), _) => items.entry(0).or_default(),
            (Self::Associative(table), key) => table.entry(&key.unwrap_or(&Key::Index(0)).text()),
            (unset @ Self::Unset, _) => {
                *unset = Self::Text(Bytes::new());
                unset.entry(None)
            }
        }
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        match (self, key) {
            (Self::Indexed(items), Key::Index(index)) => _ = items.remove(index),
            (Self::Associative(table), key) => table.remove(&key.text()),
            _ => {}
        }
    }

    /// Formats the value as `set` prints it.
    pub fn quoted(&self, encoding: Encoding) -> Bytes {
        if let Self::Text(text) = self {
            return quote::if_needed(text, encoding);
        }
        let element = |(key, item): (Key, &Bytes)| {
            [b"[", &quoted_key(&key, encoding)[..], b"]=", &quote::double(item, encoding)].concat()
        };
        let mut elements: Vec<Bytes> = self.entries().map(element).collect();
        if matches!(self, Self::Associative(_)) {
            elements.push(Bytes::new());
        }
        [b"(", &elements.join(&b' ')[..], b")"].concat()
    }
}

pub(crate) fn quoted_key(key: &Key, encoding: Encoding) -> Bytes {
    let key = key.text();
    if quote::has_special(&key) || key == b"@" {
        quote::double(&key, encoding)
    } else {
        quote::if_needed(&key, encoding)
    }
}
