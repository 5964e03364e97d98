//! Encodes the state as an etcd snapshot file, which consists of bbolt pages followed by their SHA-256.

use std::io;

use bytes::{Bytes, BytesMut};
use kv_bolt::Bucket;
use kv_core::{TABLES, View};
use sha2::{Digest as _, Sha256};

/// The length in bytes of the checksum at the end of a snapshot.
const CHECKSUM: u64 = 32;
/// The approximate number of bytes of a snapshot that are sent at a time.
const BLOB: usize = 256 << 10;

/// Encodes the snapshot file and passes it to `send` in pieces, each with the number of bytes that remain after that
/// piece. The tables in `omit` stay empty.
///
/// # Errors
/// Fails if the storage or `send` fails.
pub fn write(
    view: &View,
    omit: &[&str],
    mut send: impl FnMut(Bytes, u64) -> io::Result<()>,
) -> io::Result<()> {
    let bucket = |name| Bucket {
        name,
        pairs: Box::new(move || {
            if omit.contains(&name) { Ok(Box::new(std::iter::empty())) } else { view.table(name) }
        }),
    };
    let buckets = TABLES.map(bucket);
    let (mut left, pieces) = kv_bolt::pages(&buckets)?;
    let mut hash = Sha256::new();
    let mut blob = BytesMut::new();
    for piece in pieces {
        blob.extend_from_slice(&piece?);
        if blob.len() < BLOB && (blob.len() as u64) < left {
            continue;
        }
        hash.update(&blob);
        left -= blob.len() as u64;
        send(blob.split().freeze(), left + CHECKSUM)?;
    }
    send(Bytes::copy_from_slice(&hash.finalize()), 0)
}

/// Returns whether `file` ends with the checksum of all its other bytes, as a complete snapshot does.
#[must_use]
pub fn is_intact(file: &[u8]) -> bool {
    file.split_last_chunk::<{ CHECKSUM as usize }>()
        .is_some_and(|(body, checksum)| !body.is_empty() && Sha256::digest(body)[..] == checksum[..])
}
