//! Trees, which list a directory's entries with their metadata, in the encodings that restic has from Go.

use std::collections::HashSet;
use std::fmt::Write as _;

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use crate::crypto::Base64;
use crate::error::{Result, damaged};
use crate::index::{BlobKind, Index};
use crate::pack::{Sealed, fetch_window};
use crate::{Id, Repository};

/// The bits for setuid, setgid and sticky, in Unix and in Go.
const SPECIAL_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

#[derive(Serialize, Deserialize)]
pub(crate) struct Tree {
    /// The entries, sorted by name.
    pub(crate) nodes: Vec<Node>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum NodeKind {
    File,
    Dir,
    Symlink,
    Dev,
    Chardev,
    Fifo,
    Socket,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Node {
    /// The name, as [`escape`] writes it.
    pub(crate) name: String,
    #[serde(rename = "type")]
    pub(crate) kind: NodeKind,
    /// Go's `FileMode`.
    #[serde(default)]
    pub(crate) mode: u32,
    #[serde(with = "time::serde::rfc3339")]
    pub(crate) mtime: OffsetDateTime,
    #[serde(with = "time::serde::rfc3339")]
    pub(crate) atime: OffsetDateTime,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// Entries with more than one link are the same file if `inode` and `device_id` are equal.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) links: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) inode: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) device_id: u64,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) size: u64,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) linktarget: String,
    /// The target of a symbolic link, if it is not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) linktarget_raw: Option<Base64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) extended_attributes: Vec<Attribute>,
    /// The number of a device file.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) device: u64,
    /// The chunks of a regular file.
    pub(crate) content: Option<Vec<Id>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) subtree: Option<Id>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Attribute {
    pub(crate) name: String,
    pub(crate) value: Base64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Tree {
    pub(crate) fn open(repository: &Repository<'_>, sealed: &Sealed) -> Result<Self> {
        serde_json::from_slice(&sealed.open(repository)?)
            .map_err(|error| damaged(format!("its tree {} is not valid: {error}", sealed.blob.id)))
    }
}

/// Downloads each tree below `roots` once, level by level, and passes it to `each`.
pub(crate) fn visit_trees(
    repository: &Repository<'_>,
    index: &Index,
    roots: impl IntoIterator<Item = Id>,
    mut each: impl FnMut(Sealed, Tree) -> Result<()>,
) -> Result<()> {
    let mut seen = HashSet::new();
    let mut pending: Vec<Id> = roots.into_iter().filter(|id| seen.insert(*id)).collect();
    while !pending.is_empty() {
        let (window, count) = fetch_window(repository, index, BlobKind::Tree, &pending)?;
        pending.drain(..count);
        for sealed in window.into_values() {
            let tree = Tree::open(repository, &sealed)?;
            pending.extend(tree.nodes.iter().filter_map(|node| node.subtree).filter(|id| seen.insert(*id)));
            each(sealed, tree)?;
        }
    }
    Ok(())
}

/// Converts a Unix mode to Go's.
pub(crate) fn go_mode(kind: NodeKind, unix: u32) -> u32 {
    let kind = match kind {
        NodeKind::File => 0,
        NodeKind::Dir => 1 << 31,
        NodeKind::Symlink => 1 << 27,
        NodeKind::Dev => 1 << 26,
        NodeKind::Chardev => 1 << 26 | 1 << 21,
        NodeKind::Fifo => 1 << 25,
        NodeKind::Socket => 1 << 24,
    };
    SPECIAL_BITS
        .iter()
        .filter(|(bit, _)| unix & bit != 0)
        .fold(kind | unix & 0o777, |mode, (_, bit)| mode | bit)
}

/// Returns the Unix permissions of Go's mode.
pub(crate) fn permissions(go: u32) -> u32 {
    SPECIAL_BITS.iter().filter(|(_, bit)| go & bit != 0).fold(go & 0o777, |mode, (bit, _)| mode | bit)
}

/// Encodes a file name as the inside of a string literal of Go.
pub(crate) fn escape(name: &[u8]) -> String {
    let mut text = String::with_capacity(name.len());
    for part in name.utf8_chunks() {
        for character in part.valid().chars() {
            match character {
                '"' | '\\' => text.extend(['\\', character]),
                '\n' => text.push_str("\\n"),
                _ => text.push(character),
            }
        }
        for byte in part.invalid() {
            write!(text, "\\x{byte:02x}").expect("a string takes any text");
        }
    }
    text
}

/// Decodes a file name. Returns `None` unless it names an entry of the directory itself.
pub(crate) fn unescape(mut text: &str) -> Option<Vec<u8>> {
    let mut name = Vec::with_capacity(text.len());
    while let Some((plain, rest)) = text.split_once('\\') {
        name.extend_from_slice(plain.as_bytes());
        let (letter, rest) = rest.split_at_checked(1)?;
        let count = match letter {
            "x" => 2,
            "u" => 4,
            "U" => 8,
            _ => 0,
        };
        let (digits, rest) = rest.split_at_checked(count)?;
        match letter {
            "x" => name.push(u8::from_str_radix(digits, 16).ok()?),
            "u" | "U" => {
                name.extend(char::from_u32(u32::from_str_radix(digits, 16).ok()?)?.to_string().bytes())
            }
            _ => name.push(b"\x07\x08\x0c\n\r\t\x0b\\\""["abfnrtv\\\"".find(letter)?]),
        }
        text = rest;
    }
    name.extend_from_slice(text.as_bytes());
    let is_entry =
        !matches!(&name[..], b"" | b"." | b"..") && !name.iter().any(|byte| matches!(byte, b'/' | 0));
    is_entry.then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_survives_but_none_leaves_its_directory() {
        let all_bytes: Vec<u8> = (1..=255).filter(|byte| *byte != b'/').collect();
        for name in [&all_bytes[..], "ü\\x41\"".as_bytes()] {
            assert_eq!(unescape(&escape(name)).unwrap(), name);
        }
        assert_eq!(unescape(r"\t\u00ad\U0001f600").unwrap(), "\t\u{ad}\u{1f600}".as_bytes());
        for text in ["", ".", "..", "a/b", r"\x2e\x2e", r"a\x2fb", r"\x00", r"\", r"\x4", r"\q", r"\ü"] {
            assert_eq!(unescape(text), None, "{text}");
        }
    }
}
