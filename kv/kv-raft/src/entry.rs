//! The postcard encoding of stored and transmitted values. The protocol and file formats carry the version.

use std::io;

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

pub(crate) fn encode<T: Serialize>(value: &T) -> io::Result<Bytes> {
    postcard::to_vec(value).map(Bytes::from).map_err(io::Error::other)
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    postcard::from_bytes(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Decodes a value and also returns the trailing bytes, which [`decode`] ignores.
pub(crate) fn decode_with_trailer<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<(T, &[u8])> {
    postcard::take_from_bytes(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

pub(crate) fn encode_with_trailer<T: Serialize>(value: &T, trailer: &[u8]) -> io::Result<Bytes> {
    let mut bytes = postcard::to_vec(value).map_err(io::Error::other)?;
    bytes.extend_from_slice(trailer);
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_releases_skip_a_trailer() {
        let bytes = encode_with_trailer(&(7_u64, "x"), b"more").expect("encodes");
        assert_eq!(decode::<(u64, String)>(&bytes).expect("decodes"), (7, "x".into()));
        assert_eq!(decode_with_trailer::<(u64, String)>(&bytes).expect("decodes").1, b"more");
    }
}
