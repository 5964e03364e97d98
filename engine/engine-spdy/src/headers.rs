//! Encodes and decodes SPDY's header blocks. All blocks sent in one direction form a single zlib stream, which is
//! flushed after each block.

use std::io;

use flate2::{Decompress, FlushDecompress};

use crate::dictionary::{self, dictionary};
use crate::invalid;

/// The maximum size of a decompressed header block. Kubernetes sends blocks of less than 100 bytes.
const LONGEST: usize = 16 * 1024;
/// The flag of a zlib header which says that a dictionary's id follows.
const HAS_DICTIONARY: u8 = 0x20;

/// The headers that Kubernetes sends when it opens a stream. An absent header is an empty string.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Headers {
    pub stream_type: String,
    pub port: String,
    pub request_id: String,
}

/// Decompresses the client's header blocks.
#[derive(Default)]
pub(crate) struct Decoder {
    inflater: Option<Decompress>,
}

impl Decoder {
    pub(crate) fn decode(&mut self, mut block: &[u8]) -> io::Result<Headers> {
        let inflater = match &mut self.inflater {
            Some(inflater) => inflater,
            None => {
                block = skip_zlib_header(block)
                    .ok_or_else(|| invalid("headers are not compressed as in SPDY/3"))?;
                let mut inflater = Decompress::new(false);
                inflater.set_dictionary(&dictionary())?;
                self.inflater.insert(inflater)
            }
        };
        let mut plain = Vec::with_capacity(LONGEST);
        inflater.decompress_vec(block, &mut plain, FlushDecompress::Sync)?;
        if plain.len() >= LONGEST {
            return Err(invalid("a header block is too long"));
        }
        parse(&plain).ok_or_else(|| invalid("a header block is truncated"))
    }
}

fn skip_zlib_header(block: &[u8]) -> Option<&[u8]> {
    let ([_, flags], rest) = block.split_first_chunk::<2>()?;
    if flags & HAS_DICTIONARY == 0 { Some(rest) } else { rest.strip_prefix(&dictionary::ID) }
}

fn parse(plain: &[u8]) -> Option<Headers> {
    let (count, mut rest) = plain.split_first_chunk::<4>()?;
    let mut text = || {
        let (length, after) = rest.split_first_chunk::<4>()?;
        let (text, after) = after.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        rest = after;
        Some(String::from_utf8_lossy(text).into_owned())
    };
    let mut headers = Headers::default();
    for _ in 0..u32::from_be_bytes(*count) {
        let name = text()?;
        let value = text()?;
        match name.as_str() {
            "streamtype" => headers.stream_type = value,
            "port" => headers.port = value,
            "requestid" => headers.request_id = value,
            _ => {}
        }
    }
    Some(headers)
}

/// Encodes an empty header block. The server sends no other kind, so it needs no compressor.
pub(crate) fn empty_block(is_first: bool) -> Vec<u8> {
    const ZLIB_HEADER: [u8; 2] = [0x78, 0xbb];
    const STORED_ZERO_COUNT: [u8; 9] = [0, 4, 0, 0xfb, 0xff, 0, 0, 0, 0];
    const FLUSH: [u8; 5] = [0, 0, 0, 0xff, 0xff];
    let parts: [&[u8]; 4] = [&ZLIB_HEADER, &dictionary::ID, &STORED_ZERO_COUNT, &FLUSH];
    parts[if is_first { 0 } else { 2 }..].concat()
}
