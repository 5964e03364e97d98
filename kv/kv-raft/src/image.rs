//! Encodes a snapshot as chunks of pairs that each fit into memory. The transport adds checksums.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kv_core::View;

/// The approximate size of one chunk.
const PIECE_BYTES: usize = 256 << 10;

/// Encodes the state as a sequence of chunks.
///
/// # Errors
/// Fails if the storage fails.
pub fn pieces(view: &View) -> io::Result<impl Iterator<Item = io::Result<Bytes>> + '_> {
    let mut pairs = view.pairs()?;
    Ok(std::iter::from_fn(move || {
        let mut piece = BytesMut::new();
        while piece.len() < PIECE_BYTES {
            match pairs.next() {
                None => break,
                Some(Err(error)) => return Some(Err(error)),
                Some(Ok((key, value))) => put_pair(&mut piece, &key, &value),
            }
        }
        (!piece.is_empty()).then(|| Ok(piece.freeze()))
    }))
}

/// Passes the same pieces as [`pieces`] to `take`, with fewer copies.
///
/// # Errors
/// Fails if the storage or `take` fails.
pub fn each_piece(view: &View, take: &mut dyn FnMut(Bytes) -> io::Result<()>) -> io::Result<()> {
    let empty = || BytesMut::with_capacity(PIECE_BYTES + PIECE_BYTES / 16);
    let mut piece = empty();
    view.each_pair(&mut |key, value| {
        put_pair(&mut piece, key, value);
        if piece.len() < PIECE_BYTES { Ok(()) } else { take(std::mem::replace(&mut piece, empty()).freeze()) }
    })?;
    if piece.is_empty() { Ok(()) } else { take(piece.freeze()) }
}

fn put_pair(piece: &mut BytesMut, key: &[u8], value: &[u8]) {
    piece.put_u32_le(key.len() as u32);
    piece.put_u32_le(value.len() as u32);
    piece.put_slice(key);
    piece.put_slice(value);
}

/// Decodes the pairs in a chunk.
///
/// # Errors
/// Fails if the chunk is truncated.
pub fn pairs(mut piece: Bytes) -> io::Result<Vec<(Bytes, Bytes)>> {
    let mut pairs = Vec::new();
    while piece.has_remaining() {
        let cut_short = |_| io::Error::from(io::ErrorKind::UnexpectedEof);
        let key = piece.try_get_u32_le().map_err(cut_short)? as usize;
        let value = piece.try_get_u32_le().map_err(cut_short)? as usize;
        if key.checked_add(value).is_none_or(|both| both > piece.len()) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let key = piece.split_to(key);
        let value = piece.split_to(value);
        pairs.push((key, value));
    }
    Ok(pairs)
}
