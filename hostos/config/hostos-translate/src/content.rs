//! Encodings of file contents, and file modes.

use std::io::{Read as _, Write as _};

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;

use crate::MAX_SIZE;
use crate::yaml::{Place, Result};

/// The minimum size, in bytes, of contents that are compressed.
const COMPRESS_FROM: usize = 1024;

/// Decodes base64 that may be wrapped or lack its padding.
pub(crate) fn base64(text: &[u8], at: &Place) -> Result<Vec<u8>> {
    let config = GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    let text: Vec<u8> = text.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let decoded = GeneralPurpose::new(&STANDARD, config).decode(text);
    decoded.map_err(|error| at.error(format!("invalid base64: {error}")))
}

pub(crate) fn is_gzip(bytes: &[u8]) -> bool {
    bytes.starts_with(&[0x1f, 0x8b])
}

pub(crate) fn gunzip(bytes: &[u8], at: &Place) -> Result<Vec<u8>> {
    let mut plain = Vec::new();
    match MultiGzDecoder::new(bytes).take(MAX_SIZE as u64 + 1).read_to_end(&mut plain) {
        Ok(size) if size > MAX_SIZE => {
            Err(at.error(format!("the gzip data expands to more than {} MiB", MAX_SIZE >> 20)))
        }
        Ok(_) => Ok(plain),
        Err(error) => Err(at.error(format!("invalid gzip data: {error}"))),
    }
}

pub(crate) fn gzip_if_worthwhile(bytes: &[u8]) -> Option<Vec<u8>> {
    if bytes.len() < COMPRESS_FROM {
        return None;
    }
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes).ok()?;
    encoder.finish().ok().filter(|packed| packed.len() < bytes.len())
}

/// Returns whether a mode looks intentional. In particular, the owner must be able to read, the group must have no
/// permission that the owner lacks, and others must have no permission that the group lacks.
pub(crate) fn is_usual_mode(mode: i64) -> bool {
    let [user, group, other] = [6, 3, 0].map(|shift| (mode >> shift) & 7);
    let is_usual = |class: i64| !matches!(class, 2 | 3);
    mode <= 0o777
        && user >= 4
        && group & !user == 0
        && other & !group == 0
        && is_usual(group)
        && is_usual(other)
}
