//! The storage format and JSON representation of a node in the v2 tree.
//!
//! ```text
//! node    flags u8 | expiry i64 | modified i64 (optional) | value
//! flags   0x01  the node is a directory
//!         0x02  the write was a side effect of the request, such as the creation of a parent directory
//!         0x04  `modified` is present
//!         0xf0  the action (an `Operation`)
//! expiry  milliseconds since 1970, or 0 if the node never expires
//! ```
//! A deletion is recorded with its flags only.

use std::io;

use bytes::{Buf as _, BufMut, Bytes, BytesMut};
use serde::Serialize;
use serde_json::{Map, Value};

use super::Error;
use crate::{Space, View, layout::Generation, v2::KeyError};

const DIR: u8 = 1;
const IMPLICIT: u8 = 2;
const KEEPS_MODIFIED: u8 = 4;

/// The action name of a v2 change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[repr(u8)]
pub(crate) enum Operation {
    #[default]
    Set = 0,
    Create = 1,
    Update = 2,
    CompareAndSwap = 3,
    Delete = 4,
    CompareAndDelete = 5,
    Expire = 6,
    /// An update of only the time to live. Watchers are not notified of it.
    Refresh = 7,
}

impl Operation {
    fn of(flags: u8) -> Self {
        match flags >> 4 {
            1 => Self::Create,
            2 => Self::Update,
            3 => Self::CompareAndSwap,
            4 => Self::Delete,
            5 => Self::CompareAndDelete,
            6 => Self::Expire,
            7 => Self::Refresh,
            _ => Self::Set,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Set => "set",
            Self::Create => "create",
            Self::Update | Self::Refresh => "update",
            Self::CompareAndSwap => "compareAndSwap",
            Self::Delete => "delete",
            Self::CompareAndDelete => "compareAndDelete",
            Self::Expire => "expire",
        }
    }
}

/// Why a record was written: the request's action, and whether the write was a side effect of that action. Creating a
/// parent directory and deleting a child are examples of side effects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Cause {
    pub(crate) operation: Operation,
    pub(crate) by_the_way: bool,
}

impl Cause {
    fn flags(self) -> u8 {
        (self.operation as u8) << 4 | if self.by_the_way { IMPLICIT } else { 0 }
    }

    /// Decodes the cause from a record's value.
    pub(crate) fn of(value: &[u8]) -> Self {
        let flags = value.first().copied().unwrap_or(0);
        Self { operation: Operation::of(flags), by_the_way: flags & IMPLICIT != 0 }
    }

    /// Encodes the value that is recorded for a deletion.
    pub(crate) fn deletion(self) -> Bytes {
        Bytes::copy_from_slice(&[self.flags()])
    }
}

/// A node of the tree.
#[derive(Debug, Clone)]
pub struct Node {
    pub path: String,
    pub dir: bool,
    pub value: Bytes,
    /// The expiry time in milliseconds since 1970. 0 means never.
    pub expires_ms: i64,
    pub created: i64,
    pub modified: i64,
}

impl Node {
    /// Finds the node at `path`. Fails if an ancestor is missing or is not a directory.
    pub(crate) fn find(view: &View, path: &str) -> Result<(Self, Generation), Error> {
        for (slash, _) in path.match_indices('/').skip(1) {
            match Self::read(view, &path[..slash])? {
                Some((node, _)) if node.dir => {}
                Some(_) => return Err(KeyError::new(104, &path[..slash]).into()),
                None => return Err(KeyError::new(100, &path[..slash]).into()),
            }
        }
        Self::read(view, path)?.ok_or_else(|| KeyError::new(100, path).into())
    }

    pub(crate) fn read(view: &View, path: &str) -> io::Result<Option<(Self, Generation)>> {
        let Some(generation) = view.current(Space::V2, path.as_bytes())? else { return Ok(None) };
        let record = view.record(generation.at)?;
        Ok(Some((Self::decode(path, &record.value, generation.created, generation.at.main), generation)))
    }

    pub(crate) fn decode(path: &str, stored: &Bytes, created: i64, mut modified: i64) -> Self {
        let mut rest = stored.clone();
        let flags = rest.try_get_u8().unwrap_or(0);
        let expires_ms = rest.try_get_i64().unwrap_or(0);
        if flags & KEEPS_MODIFIED != 0 {
            modified = rest.try_get_i64().unwrap_or(modified);
        }
        Self { path: path.to_owned(), dir: flags & DIR != 0, value: rest, expires_ms, created, modified }
    }

    /// Encodes the node for a write at revision `now`.
    pub(crate) fn encode(&self, why: Cause, now: i64) -> Bytes {
        let mut flags = why.flags();
        if self.dir {
            flags |= DIR;
        }
        if self.modified != now {
            flags |= KEEPS_MODIFIED;
        }
        let mut out = BytesMut::with_capacity(17 + self.value.len());
        out.put_u8(flags);
        out.put_i64(self.expires_ms);
        if self.modified != now {
            out.put_i64(self.modified);
        }
        out.put_slice(&self.value);
        out.freeze()
    }

    pub(crate) fn root() -> Self {
        let path = "/".to_owned();
        Self { path, dir: true, value: Bytes::new(), expires_ms: 0, created: 0, modified: 0 }
    }

    /// Returns the node as v2's JSON, without children.
    #[must_use]
    pub fn to_json(&self, now_ms: i64) -> Map<String, Value> {
        match serde_json::to_value(self.shown(now_ms)) {
            Ok(Value::Object(fields)) => fields,
            _ => Map::new(),
        }
    }

    /// Converts the node to the form in which a v2 response shows it, without children.
    pub(crate) fn shown(&self, now_ms: i64) -> NodeJson {
        let is_root = self.path == "/";
        let expires = self.expires_ms != 0;
        // The TTL is rounded up to whole seconds, and is omitted once it has run out.
        let left = self.expires_ms.saturating_sub(now_ms).saturating_add(999).div_euclid(1000);
        NodeJson {
            key: if is_root { String::new() } else { self.path.clone() },
            value: (!self.dir).then(|| String::from_utf8_lossy(&self.value).into_owned()),
            dir: self.dir,
            expiration: expires.then(|| rfc3339(self.expires_ms)),
            ttl: Some(left).filter(|left| expires && *left > 0),
            modified_index: if is_root { None } else { Some(self.modified) },
            created_index: if is_root { None } else { Some(self.created) },
        }
    }
}

/// A node in v2's JSON format, with its fields in etcd's order.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeJson {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) value: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) dir: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expiration: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ttl: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) modified_index: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) created_index: Option<i64>,
}

fn rfc3339(ms: i64) -> String {
    use time::{OffsetDateTime, format_description::well_known::Rfc3339};
    OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000)
        .ok()
        .and_then(|moment| moment.format(&Rfc3339).ok())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_come_back_as_they_were_stored() {
        let node =
            Node { path: "/a".into(), dir: true, value: "v".into(), expires_ms: 9, created: 3, modified: 4 };
        let why = Cause { operation: Operation::CompareAndSwap, by_the_way: true };
        let stored = node.encode(why, 7);
        assert_eq!(Cause::of(&stored), why);
        let back = Node::decode("/a", &stored, 3, 7);
        assert_eq!((back.dir, back.modified, back.expires_ms, back.value), (true, 4, 9, node.value));
    }

    #[test]
    fn a_second_begun_is_reported_whole() {
        let node = |expires_ms| Node { expires_ms, path: "/a".into(), ..Node::root() }.to_json(1000);
        assert_eq!(node(101_000)["ttl"], 100);
        assert_eq!(node(100_001)["ttl"], 100);
        assert!(!node(1000).contains_key("ttl"));
    }
}
