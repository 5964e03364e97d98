//! Trees, which list a directory's entries with their metadata, in the encodings that restic has from Go.
//!
//! A tree is read and written one node at a time, because that of a million files has 300 MB.

use std::collections::HashSet;
use std::fmt::Write as _;
use std::io::{Read, Write as _};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use time::OffsetDateTime;

use crate::crypto::Base64;
use crate::error::{Error, Result, damaged};
use crate::index::{BlobKind, Index};
use crate::pack::{MAX_BLOB, Payload, Sealed, fetch_window};
use crate::repository::{COMPRESSION_LEVEL, MAX_PLAIN};
use crate::{Id, Repository};

/// What precedes the nodes, which are sorted by name.
const OPENING: &[u8] = br#"{"nodes":"#;
/// How much of a tree's text is held at once.
const PART: usize = 1 << 20;
/// The bits for setuid, setgid and sticky, in Unix and in Go.
const SPECIAL_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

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
    /// Missing if the entry could have changed again without a new ctime.
    #[serde(default, with = "time::serde::rfc3339::option", skip_serializing_if = "Option::is_none")]
    pub(crate) ctime: Option<OffsetDateTime>,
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

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Attribute {
    pub(crate) name: String,
    pub(crate) value: Base64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Encodes a tree, and compresses it on the way if it is large.
pub(crate) struct TreeWriter {
    text: Vec<u8>,
    digest: Sha256,
    compressed: Option<zstd::Encoder<'static, Vec<u8>>>,
    /// The length of the text that `digest` and `compressed` have taken.
    length: usize,
}

impl TreeWriter {
    pub(crate) fn encode(nodes: impl Iterator<Item = Node>) -> Result<(Id, Payload)> {
        let mut writer =
            Self { text: [OPENING, b"["].concat(), digest: Sha256::new(), compressed: None, length: 0 };
        for (position, node) in nodes.enumerate() {
            if position > 0 {
                writer.text.push(b',');
            }
            serde_json::to_writer(&mut writer.text, &node).expect("a node's times have four-digit years");
            if writer.text.len() > PART {
                writer.compress()?;
            }
        }
        writer.text.extend_from_slice(b"]}\n");
        if writer.compressed.is_none() {
            return Ok((Id::of(&writer.text), Payload::Plain(writer.text)));
        }
        writer.compress()?;
        let bytes = writer.compressed.and_then(|encoder| encoder.finish().ok());
        let bytes = bytes.expect("compressing in memory does not fail");
        Ok((
            Id(writer.digest.finalize().into()),
            Payload::Compressed { bytes, plain_length: writer.length as u32 },
        ))
    }

    fn compress(&mut self) -> Result<()> {
        let new = || zstd::Encoder::new(Vec::new(), COMPRESSION_LEVEL).expect("the level is valid");
        let encoder = self.compressed.get_or_insert_with(new);
        encoder.write_all(&self.text).expect("compressing in memory does not fail");
        self.digest.update(&self.text);
        self.length += self.text.len();
        self.text.clear();
        if self.length > MAX_PLAIN || encoder.get_ref().len() > MAX_BLOB {
            return Err(Error::Caller("a directory has too many entries for a backup".into()));
        }
        Ok(())
    }
}

/// The nodes of a tree.
pub(crate) struct Nodes {
    id: Id,
    unread: Box<dyn Read>,
    text: Vec<u8>,
    /// Where the next node, or the punctuation before it, begins in `text`.
    position: usize,
}

impl Nodes {
    pub(crate) fn open(repository: &Repository<'_>, sealed: &Sealed) -> Result<Self> {
        let mut nodes =
            Self { id: sealed.blob.id, unread: sealed.reader(repository)?, text: Vec::new(), position: 0 };
        nodes.read_more()?;
        if !nodes.text.starts_with(OPENING) {
            return Err(nodes.invalid("it has no list of nodes"));
        }
        nodes.position = OPENING.len();
        Ok(nodes)
    }

    fn next_node(&mut self) -> Result<Option<Node>> {
        loop {
            let rest = &self.text[self.position..];
            match rest.first() {
                // Go writes an empty list as `null`.
                Some(b']' | b'n') => return Ok(None),
                Some(b'[' | b',') => self.position += 1,
                _ => {
                    let mut values = serde_json::Deserializer::from_slice(rest).into_iter::<Node>();
                    match values.next() {
                        Some(Ok(node)) => {
                            self.position += values.byte_offset();
                            return Ok(Some(node));
                        }
                        Some(Err(error)) if !error.is_eof() => return Err(self.invalid(error)),
                        _ => self.read_more()?,
                    }
                }
            }
        }
    }

    /// At least doubles the unparsed text, since one node can list millions of chunks.
    fn read_more(&mut self) -> Result<()> {
        self.text.drain(..std::mem::take(&mut self.position));
        let wanted = PART.max(self.text.len()) as u64;
        match self.unread.by_ref().take(wanted).read_to_end(&mut self.text) {
            Ok(0) => Err(self.invalid("it ends early")),
            Ok(_) => Ok(()),
            Err(error) => Err(self.invalid(error)),
        }
    }

    fn invalid(&self, reason: impl std::fmt::Display) -> Error {
        damaged(format!("its tree {} is not valid: {reason}", self.id))
    }
}

impl Iterator for Nodes {
    type Item = Result<Node>;

    fn next(&mut self) -> Option<Result<Node>> {
        self.next_node().transpose()
    }
}

/// Downloads each tree below `roots` once, level by level, and passes it to `each`, which must read all of its nodes.
pub(crate) fn visit_trees(
    repository: &Repository<'_>,
    index: &Index,
    roots: impl IntoIterator<Item = Id>,
    mut each: impl FnMut(Sealed, &mut dyn Iterator<Item = Result<Node>>) -> Result<()>,
) -> Result<()> {
    let mut seen = HashSet::new();
    let mut pending: Vec<Id> = roots.into_iter().filter(|id| seen.insert(*id)).collect();
    while !pending.is_empty() {
        let (window, count) = fetch_window(repository, index, BlobKind::Tree, &pending)?;
        pending.drain(..count);
        for sealed in window.into_values() {
            let mut nodes = Nodes::open(repository, &sealed)?.inspect(|node| {
                pending.extend(node.iter().filter_map(|node| node.subtree).filter(|id| seen.insert(*id)));
            });
            each(sealed, &mut nodes)?;
        }
    }
    Ok(())
}

/// Passes the blobs that the trees `roots` need to `each`. Fails if one is missing, or if `check` does.
pub(crate) fn visit_blobs(
    repository: &Repository<'_>,
    index: &Index,
    roots: Vec<Id>,
    check: &dyn Fn() -> Result<()>,
    mut each: impl FnMut(BlobKind, Id),
) -> Result<()> {
    visit_trees(repository, index, roots, |sealed, nodes| {
        each(BlobKind::Tree, sealed.blob.id);
        for node in nodes {
            for id in node?.content.into_iter().flatten() {
                index.find(BlobKind::Data, id)?;
                each(BlobKind::Data, id);
            }
        }
        check()
    })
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
