//! Detects a stream's compression from its first bytes, and decompresses it.

use std::io::{self, BufRead, BufReader, Read as _};

/// How a stream is compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    None,
    Gzip,
    Zstd,
    Bzip2,
    Xz,
}

impl Compression {
    /// Detects the compression from the first bytes of a stream.
    pub fn of(start: &[u8]) -> Self {
        match start {
            [0x1f, 0x8b, ..] => Self::Gzip,
            // A zstd stream begins with either a data frame or a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Self::Zstd,
            [b'B', b'Z', b'h', ..] => Self::Bzip2,
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Self::Xz,
            _ => Self::None,
        }
    }
}

const BUFFER: usize = 256 * 1024;
/// The base-2 logarithm of the largest accepted zstd window. This is the window of `zstd --long=29`, which needs 512
/// MiB to unpack.
const ZSTD_WINDOW_LOG: u32 = 29;

/// A stream whose first bytes were read and put back.
pub(crate) type Peeked<R> = io::Chain<io::Cursor<Vec<u8>>, R>;

/// Detects the compression of a stream, even if the first read returns only a few bytes.
pub(crate) fn peek<R: BufRead>(mut inner: R) -> io::Result<(Compression, Peeked<R>)> {
    let mut start = Vec::new();
    inner.by_ref().take(6).read_to_end(&mut start)?;
    Ok((Compression::of(&start), io::Cursor::new(start).chain(inner)))
}

/// Returns the decompressed stream, detecting the compression automatically.
pub fn decompress<'a, R: BufRead + Send + 'a>(
    inner: R,
) -> io::Result<(Compression, Box<dyn BufRead + Send + 'a>)> {
    let (compression, inner) = peek(inner)?;
    let reader: Box<dyn BufRead + Send + 'a> = match compression {
        Compression::None => Box::new(inner),
        Compression::Gzip => {
            Box::new(BufReader::with_capacity(BUFFER, flate2::bufread::MultiGzDecoder::new(inner)))
        }
        Compression::Zstd => {
            let mut decoder = zstd::Decoder::with_buffer(inner)?;
            decoder.window_log_max(ZSTD_WINDOW_LOG)?;
            Box::new(BufReader::with_capacity(BUFFER, decoder))
        }
        Compression::Bzip2 => {
            Box::new(BufReader::with_capacity(BUFFER, bzip2::bufread::MultiBzDecoder::new(inner)))
        }
        Compression::Xz => Box::new(BufReader::with_capacity(BUFFER, lzma_rust2::XzReader::new(inner, true))),
    };
    Ok((compression, reader))
}

#[cfg(test)]
mod tests {
    use base64::Engine;

    use super::*;

    #[test]
    fn zstd_may_begin_with_a_skippable_frame_and_have_a_long_window() {
        let skippable = [0x5a, 0x2a, 0x4d, 0x18, 2, 0, 0, 0, 7, 7];
        for (window_log, expected) in [(28, Some("hello")), (30, None)] {
            // A frame with one uncompressed block.
            let head = [0x28, 0xb5, 0x2f, 0xfd, 0, (window_log - 10) << 3, 0x29, 0, 0];
            let packed = [&skippable[..], &head, b"hello"].concat();
            let (_, reader) = decompress(&packed[..]).expect("the head is fine");
            assert_eq!(io::read_to_string(reader).ok().as_deref(), expected);
        }
    }

    /// Checks decompression of concatenated streams, which parallel compressors produce. Each input consists of two
    /// separately compressed copies of `hello\n`.
    #[test]
    fn every_compression_is_undone() {
        for (packed, expected) in [
            ("QlpoOTFBWSZTWcHAgOIAAAFBAAAQAkSgADDNAMNGKZcXckU4UJDBwIDi", Compression::Bzip2),
            (
                "/Td6WFoAAATm1rRGAgAhARYAAAB0L+WjAQAFaGVsbG8KAAAApWCX8ZT2/eAAAR4GwS+kHR+2830BAAAAAARZWg==",
                Compression::Xz,
            ),
            ("H4sIAAAAAAAAA8tIzcnJ5wIAIDA6NgYAAAA=", Compression::Gzip),
            ("aGVsbG8K", Compression::None),
        ] {
            let packed = base64::engine::general_purpose::STANDARD.decode(packed).expect("base64");
            let twice = [&packed[..], &packed].concat();
            let (compression, mut reader) = decompress(&twice[..]).expect("the head is fine");
            let mut text = String::new();
            reader.read_to_string(&mut text).expect("undone");
            assert_eq!((text.as_str(), compression), ("hello\nhello\n", expected));
            drop(reader);
            if expected != Compression::None {
                let cut = &packed[..packed.len() - 3];
                let (_, mut reader) = decompress(cut).expect("the head is fine");
                assert!(reader.read_to_string(&mut text).is_err(), "{expected:?} truncated must fail");
            }
        }
    }
}
