//! Which compression a stream has, detected by its first bytes, and the stream without it.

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
    /// Looks at the beginning of a stream.
    pub fn of(start: &[u8]) -> Self {
        match start {
            [0x1f, 0x8b, ..] => Self::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Self::Zstd,
            [b'B', b'Z', b'h', ..] => Self::Bzip2,
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Self::Xz,
            _ => Self::None,
        }
    }
}

const BUFFER: usize = 256 * 1024;

/// The stream again after a look at its first bytes.
pub(crate) type Peeked<R> = io::Chain<io::Cursor<Vec<u8>>, R>;

/// Detects the compression of a stream, however small its first buffer is.
pub(crate) fn peek<R: BufRead>(mut inner: R) -> io::Result<(Compression, Peeked<R>)> {
    let mut start = Vec::new();
    inner.by_ref().take(6).read_to_end(&mut start)?;
    Ok((Compression::of(&start), io::Cursor::new(start).chain(inner)))
}

/// The uncompressed stream, whatever the compression was.
pub fn decompress<'a, R: BufRead + Send + 'a>(
    inner: R,
) -> io::Result<(Compression, Box<dyn BufRead + Send + 'a>)> {
    let (compression, inner) = peek(inner)?;
    let reader: Box<dyn BufRead + Send + 'a> = match compression {
        Compression::None => Box::new(inner),
        Compression::Gzip => {
            Box::new(BufReader::with_capacity(BUFFER, flate2::bufread::MultiGzDecoder::new(inner)))
        }
        Compression::Zstd => Box::new(BufReader::with_capacity(BUFFER, zstd::Decoder::with_buffer(inner)?)),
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

    /// `hello\n` twice, each packed alone and one behind the other, as parallel compressors write.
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
