//! The encodings of the keys and values in the ordered map. This module performs no reads or writes.
//!
//! The first byte of a key selects the table. Numbers are big endian, so that keys sort in numeric order.
//!
//! ```text
//! table  rest of the key                  contents
//! 0      name                             a metadata value (revision, compacted, applied …)
//! 1      space key                        `Generation`: the latest version of a live key
//! 2      revision sub                     `Record`: the write at this position in history
//! 3      space escaped(key) revision sub  `Generation`: a superseded version or a deletion, for reads at old revisions
//! 4      revision sub                     `Obsolete`: the data that this write made obsolete, for compaction
//! 5      lease                            the lease's granted and remaining TTL
//! 6      lease key                        a key that is attached to the lease
//! 7      alarm member                     an active alarm
//! 8      member                           a member of the cluster
//! 9      member                           the ID of a removed member, which is never reused
//! 10     name                             a user
//! 11     name                             a role
//! 12     hash                             an authentication token's expiry time and user
//!
//! `space` is the key space (v2 or v3). `sub` is the index of a write within its transaction.
//! ```

use std::io;

use bytes::{BufMut, Bytes, BytesMut};

pub(crate) const META: u8 = 0;
pub(crate) const CURRENT: u8 = 1;
pub(crate) const RECORD: u8 = 2;
pub(crate) const OLD: u8 = 3;
pub(crate) const OBSOLETE: u8 = 4;
pub(crate) const LEASE: u8 = 5;
pub(crate) const LEASE_KEY: u8 = 6;
pub(crate) const ALARM: u8 = 7;
pub(crate) const MEMBER: u8 = 8;
pub(crate) const REMOVED: u8 = 9;
pub(crate) const USER: u8 = 10;
pub(crate) const ROLE: u8 = 11;
pub(crate) const TOKEN: u8 = 12;

/// The terminator of an escaped key.
const KEY_END: [u8; 2] = [0, 1];

/// A key space. The v2 and v3 APIs share revisions but have separate keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Space {
    /// etcd v3's flat keys.
    V3 = 0,
    /// etcd v2's tree; a key is a path.
    V2 = 1,
}

impl Space {
    fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(Self::V3),
            1 => Some(Self::V2),
            _ => None,
        }
    }
}

/// The position of a write in history, given by its transaction's revision and its index within the transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(crate) struct At {
    pub(crate) main: i64,
    pub(crate) sub: u32,
}

impl At {
    pub(crate) const SIZE: usize = 12;

    fn put(self, out: &mut BytesMut) {
        out.put_i64(self.main);
        out.put_u32(self.sub);
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let main = i64::from_be_bytes(bytes.get(..8)?.try_into().ok()?);
        let sub = u32::from_be_bytes(bytes.get(8..12)?.try_into().ok()?);
        Some(Self { main, sub })
    }
}

/// The metadata of one version of a key, without its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Generation {
    pub(crate) at: At,
    pub(crate) created: i64,
    /// The key's version number. 0 marks a deletion.
    pub(crate) version: i64,
    pub(crate) lease: i64,
}

impl Generation {
    const SIZE: usize = At::SIZE + 24;

    pub(crate) fn is_deletion(&self) -> bool {
        self.version == 0
    }

    fn put(&self, out: &mut BytesMut) {
        self.at.put(out);
        out.put_i64(self.created);
        out.put_i64(self.version);
        out.put_i64(self.lease);
    }

    pub(crate) fn decode(bytes: &[u8]) -> io::Result<Self> {
        let number = |at: usize| Some(i64::from_be_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
        let read = || {
            Some(Self {
                at: At::read(bytes)?,
                created: number(12)?,
                version: number(20)?,
                lease: number(28)?,
            })
        };
        read().ok_or_else(|| damaged("generation"))
    }
}

/// One write with its value. Watches and reads at old revisions are served from records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) space: Space,
    pub(crate) generation: Generation,
    /// The position of the key's previous version, or the default position if the key was new.
    pub(crate) previous: At,
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
}

impl Record {
    const HEAD: usize = 1 + At::SIZE + 24 + 4;

    fn put(&self, out: &mut BytesMut) {
        out.put_u8(self.space as u8);
        self.previous.put(out);
        out.put_i64(self.generation.created);
        out.put_i64(self.generation.version);
        out.put_i64(self.generation.lease);
        out.put_u32(self.key.len() as u32);
        out.put_slice(&self.key);
        out.put_slice(&self.value);
    }

    pub(crate) fn decode(at: At, bytes: &Bytes) -> io::Result<Self> {
        let number = |from: usize| Some(i64::from_be_bytes(bytes.get(from..from + 8)?.try_into().ok()?));
        let read = || {
            let space = Space::from_byte(*bytes.first()?)?;
            let previous = At::read(bytes.get(1..)?)?;
            let generation =
                Generation { at, created: number(13)?, version: number(21)?, lease: number(29)? };
            let length = u32::from_be_bytes(bytes.get(37..41)?.try_into().ok()?) as usize;
            let end = Self::HEAD.checked_add(length)?;
            bytes.get(Self::HEAD..end)?;
            let key = bytes.slice(Self::HEAD..end);
            let value = bytes.slice(end..);
            Some(Self { space, generation, previous, key, value })
        };
        read().ok_or_else(|| damaged("record"))
    }

    /// Returns the number of bytes that the record counts against the quota.
    pub(crate) fn weight(&self) -> i64 {
        (Self::HEAD + At::SIZE + 1 + self.key.len() + self.value.len()) as i64
    }
}

/// A record of the data that a write made obsolete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Obsolete {
    pub(crate) space: Space,
    pub(crate) key: Bytes,
    /// The version that the write replaced or deleted.
    pub(crate) previous: At,
    /// Whether the write is a deletion, whose own record is also removed when it is compacted.
    pub(crate) deletion: bool,
}

impl Obsolete {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(2 + At::SIZE + self.key.len());
        self.put(&mut out);
        out.freeze()
    }

    fn put(&self, out: &mut BytesMut) {
        out.put_u8(self.space as u8);
        out.put_u8(u8::from(self.deletion));
        self.previous.put(out);
        out.put_slice(&self.key);
    }

    pub(crate) fn decode(bytes: &Bytes) -> io::Result<Self> {
        let read = || {
            let space = Space::from_byte(*bytes.first()?)?;
            let deletion = *bytes.get(1)? == 1;
            let previous = At::read(bytes.get(2..)?)?;
            Some(Self { space, key: bytes.slice(2 + At::SIZE..), previous, deletion })
        };
        read().ok_or_else(|| damaged("obsolete"))
    }
}

/// A buffer that encodes the key-value pairs of one write into a single allocation. A write has at most four pairs.
pub(crate) struct Block {
    buffer: BytesMut,
}

impl Block {
    /// Allocates a block for one write of this key and value. `replaces` means that the key has an earlier version.
    pub(crate) fn new(key: &[u8], value: &[u8], replaces: bool) -> Self {
        let stamp = 1 + At::SIZE;
        let index = 4 + key.len() + At::SIZE + Generation::SIZE;
        let record = stamp + Record::HEAD + key.len() + value.len();
        let superseded = if replaces { index + stamp + 2 + At::SIZE + key.len() } else { 0 };
        Self { buffer: BytesMut::with_capacity(index + record + superseded) }
    }

    pub(crate) fn current(&mut self, space: Space, key: &[u8], generation: Generation) -> (Bytes, Bytes) {
        self.buffer.put_slice(&[CURRENT, space as u8]);
        self.buffer.put_slice(key);
        self.pair(|out| generation.put(out))
    }

    pub(crate) fn old(&mut self, space: Space, key: &[u8], generation: Generation) -> (Bytes, Bytes) {
        put_old_start(&mut self.buffer, space, key);
        self.buffer.put_slice(&KEY_END);
        generation.at.put(&mut self.buffer);
        self.pair(|out| generation.put(out))
    }

    pub(crate) fn obsolete(&mut self, at: At, obsolete: &Obsolete) -> (Bytes, Bytes) {
        self.buffer.put_u8(OBSOLETE);
        at.put(&mut self.buffer);
        self.pair(|out| obsolete.put(out))
    }

    pub(crate) fn record(&mut self, record: &Record) -> (Bytes, Bytes) {
        self.buffer.put_u8(RECORD);
        record.generation.at.put(&mut self.buffer);
        self.pair(|out| record.put(out))
    }

    /// Completes a pair from the key that was just encoded and the value that `put_value` appends.
    fn pair(&mut self, put_value: impl FnOnce(&mut BytesMut)) -> (Bytes, Bytes) {
        let key = self.buffer.split().freeze();
        put_value(&mut self.buffer);
        (key, self.buffer.split().freeze())
    }
}

pub(crate) fn meta(name: &str) -> Bytes {
    table(META, &[name.as_bytes()])
}

pub(crate) fn current(space: Space, key: &[u8]) -> Bytes {
    table(CURRENT, &[&[space as u8], key])
}

pub(crate) fn record(at: At) -> Bytes {
    stamped(RECORD, at)
}

pub(crate) fn obsolete(at: At) -> Bytes {
    stamped(OBSOLETE, at)
}

pub(crate) fn old(space: Space, key: &[u8], at: At) -> Bytes {
    let mut out = old_prefix(space, key);
    at.put(&mut out);
    out.freeze()
}

/// Returns the common prefix of all superseded versions of a key.
pub(crate) fn old_prefix(space: Space, key: &[u8]) -> BytesMut {
    let mut out = old_start(space, key);
    out.put_slice(&KEY_END);
    out
}

/// Returns the position (a storage key) in the table of superseded versions where the entries for `key` begin. The
/// entries for all greater keys come later in the table.
pub(crate) fn old_start(space: Space, key: &[u8]) -> BytesMut {
    let mut out = BytesMut::with_capacity(key.len() + 4 + At::SIZE);
    put_old_start(&mut out, space, key);
    out
}

fn put_old_start(out: &mut BytesMut, space: Space, key: &[u8]) {
    out.put_slice(&[OLD, space as u8]);
    for part in key.split_inclusive(|byte| *byte == 0) {
        out.put_slice(part);
        if part.ends_with(&[0]) {
            out.put_u8(0xff);
        }
    }
}

/// Parses an entry of the table of superseded versions into its key and position.
pub(crate) fn parse_old(entry: &[u8]) -> io::Result<(Bytes, At)> {
    let split =
        entry.len().checked_sub(At::SIZE + 2).filter(|at| *at >= 2).ok_or_else(|| damaged("old key"))?;
    let at = At::read(&entry[split + 2..]).ok_or_else(|| damaged("old key"))?;
    let mut key = BytesMut::with_capacity(split - 2);
    let mut escaped = entry[2..split].iter();
    while let Some(byte) = escaped.next() {
        key.put_u8(*byte);
        if *byte == 0 {
            escaped.next();
        }
    }
    Ok((key.freeze(), at))
}

pub(crate) fn parse_stamp(entry: &[u8]) -> io::Result<At> {
    At::read(entry.get(1..).unwrap_or_default()).ok_or_else(|| damaged("revision key"))
}

pub(crate) fn numbered(kind: u8, number: i64) -> Bytes {
    table(kind, &[&number.to_be_bytes()])
}

pub(crate) fn lease_key(lease: i64, key: &[u8]) -> Bytes {
    table(LEASE_KEY, &[&lease.to_be_bytes(), key])
}

pub(crate) fn alarm(kind: i32, member: u64) -> Bytes {
    table(ALARM, &[&kind.to_be_bytes(), &member.to_be_bytes()])
}

pub(crate) fn table(kind: u8, parts: &[&[u8]]) -> Bytes {
    let mut out = BytesMut::with_capacity(1 + parts.iter().map(|p| p.len()).sum::<usize>());
    out.put_u8(kind);
    for part in parts {
        out.put_slice(part);
    }
    out.freeze()
}

fn stamped(kind: u8, at: At) -> Bytes {
    let mut out = BytesMut::with_capacity(1 + At::SIZE);
    out.put_u8(kind);
    at.put(&mut out);
    out.freeze()
}

pub(crate) fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the state holds a damaged {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_entries_sort_by_key_then_time_whatever_the_key_holds() {
        let keys: [&[u8]; 6] = [b"", b"\0", b"\0\xff", b"a", b"a\0", b"ab"];
        let mut entries = Vec::new();
        for key in keys {
            for main in [1, 2, 300] {
                entries.push(old(Space::V3, key, At { main, sub: 1 }));
            }
        }
        assert!(entries.is_sorted());
        for entry in &entries {
            let (key, at) = parse_old(entry).expect("own encoding");
            assert_eq!(&old(Space::V3, &key, at), entry);
        }
    }

    #[test]
    fn records_come_back() {
        let at = At { main: 7, sub: 2 };
        let generation = Generation { at, created: 3, version: 4, lease: 5 };
        let record = Record {
            space: Space::V2,
            generation,
            previous: At { main: 6, sub: 0 },
            key: "key".into(),
            value: "value".into(),
        };
        let mut block = Block::new(&record.key, &record.value, true);
        let (key, encoded) = block.record(&record);
        assert_eq!(key, super::record(at));
        assert_eq!(Record::decode(at, &encoded).expect("own encoding"), record);
        for cut in 0..Record::HEAD + 3 {
            assert!(Record::decode(at, &encoded.slice(..cut)).is_err(), "{cut}");
        }
        let (key, encoded) = block.current(Space::V2, b"key", generation);
        assert_eq!(key, current(Space::V2, b"key"));
        assert_eq!(Generation::decode(&encoded).expect("own encoding"), generation);
        let (key, again) = block.old(Space::V2, b"\0k\0", generation);
        assert_eq!(key[..9], *b"\x03\x01\0\xffk\0\xff\0\x01");
        assert_eq!((key, again), (old(Space::V2, b"\0k\0", at), encoded));
        let gone = Obsolete { space: Space::V2, key: record.key, previous: record.previous, deletion: true };
        assert_eq!(block.obsolete(at, &gone), (obsolete(at), gone.encode()));
    }
}
