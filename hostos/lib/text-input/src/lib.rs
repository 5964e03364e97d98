//! Decodes text files in the forms in which people save them: with a byte order mark, as UTF-16 (which `>>` in Windows
//! PowerShell writes), or with CRLF. All forms give the same text as a plain UTF-8 file with LF. Every configuration
//! file that a user writes is read through this crate. It never guesses a legacy code page: the error gives the line of
//! the invalid byte instead.

mod spelling;

use std::borrow::Cow;

pub use spelling::nearest;

/// The reason why bytes could not be decoded as text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The text is not UTF-8. It most likely uses a legacy code page, such as Windows-1252.
    #[error("line {line}: byte 0x{byte:02x} is not valid UTF-8; save the file as UTF-8")]
    NotUtf8 {
        /// The line number, counted from 1.
        line: usize,
        /// The first invalid byte.
        byte: u8,
    },
    /// The UTF-16 text has half a character or a lone surrogate.
    #[error("line {line}: the file is {encoding}, but damaged; save it as UTF-8")]
    DamagedUtf16 {
        /// The line number, counted from 1.
        line: usize,
        /// The encoding's name: `UTF-16LE` or `UTF-16BE`.
        encoding: &'static str,
    },
    /// The byte order mark indicates an unsupported encoding.
    #[error("the file is {encoding}; save it as UTF-8")]
    Unsupported {
        /// The encoding's name.
        encoding: &'static str,
    },
    /// The file has NUL bytes but is not UTF-16. This happens when `>>` in Windows PowerShell appends UTF-16 to a file
    /// in another encoding.
    #[error("line {line}: NUL bytes; a part of the file is UTF-16, or it is not text: save it as UTF-8")]
    Binary {
        /// The line number, counted from 1.
        line: usize,
    },
}

/// The text of a file, without a byte order mark and with LF at the end of each line.
///
/// ```
/// assert_eq!(text_input::decode(b"\xef\xbb\xbfa\r\nb").unwrap(), "a\nb");
/// assert_eq!(text_input::decode(b"\xff\xfea\0\r\0\n\0").unwrap(), "a\n");
/// ```
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, DecodeError> {
    let text = match Encoding::of(bytes)? {
        Encoding::Utf8(text) => Cow::Borrowed(utf8(text)?),
        Encoding::Utf16Le(units) => Cow::Owned(utf16(units, "UTF-16LE", u16::from_le_bytes)?),
        Encoding::Utf16Be(units) => Cow::Owned(utf16(units, "UTF-16BE", u16::from_be_bytes)?),
    };
    if let Some(at) = text.find('\0') {
        return Err(DecodeError::Binary { line: line_at(&text.as_bytes()[..at]) });
    }
    Ok(if text.contains("\r\n") { Cow::Owned(text.replace("\r\n", "\n")) } else { text })
}

/// Reads a file through [`decode`], as a replacement for [`std::fs::read_to_string`]. A wrong encoding gives
/// [`std::io::ErrorKind::InvalidData`] with the message of [`DecodeError`].
pub fn read(path: impl AsRef<std::path::Path>) -> std::io::Result<String> {
    let bytes = std::fs::read(path)?;
    decode(&bytes)
        .map(Cow::into_owned)
        .map_err(|error| std::io::Error::new(std::io::ErrorKind::InvalidData, error))
}

/// A detected encoding, with the bytes that follow the byte order mark.
enum Encoding<'a> {
    Utf8(&'a [u8]),
    Utf16Le(&'a [u8]),
    Utf16Be(&'a [u8]),
}

impl<'a> Encoding<'a> {
    fn of(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        Ok(match bytes {
            [0xef, 0xbb, 0xbf, text @ ..] => Self::Utf8(text),
            [0xff, 0xfe, 0, 0, ..] => return Err(DecodeError::Unsupported { encoding: "UTF-32LE" }),
            [0, 0, 0xfe, 0xff, ..] => return Err(DecodeError::Unsupported { encoding: "UTF-32BE" }),
            [0xff, 0xfe, units @ ..] => Self::Utf16Le(units),
            [0xfe, 0xff, units @ ..] => Self::Utf16Be(units),
            // A configuration file begins with an ASCII character, so its first two bytes reveal UTF-16 even without a
            // byte order mark.
            [1..=0x7f, 0, ..] => Self::Utf16Le(bytes),
            [0, 1..=0x7f, ..] => Self::Utf16Be(bytes),
            _ => Self::Utf8(bytes),
        })
    }
}

fn utf8(bytes: &[u8]) -> Result<&str, DecodeError> {
    std::str::from_utf8(bytes).map_err(|error| {
        let at = error.valid_up_to();
        DecodeError::NotUtf8 { line: line_at(&bytes[..at]), byte: bytes[at] }
    })
}

/// Decodes UTF-16. If a program appended an ASCII line to the file, that line cannot be mistaken for a setting. It has
/// no NUL bytes, so each pair of its bytes decodes to a non-ASCII character that no setting contains.
fn utf16(bytes: &[u8], encoding: &'static str, unit: fn([u8; 2]) -> u16) -> Result<String, DecodeError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(bytes.len() / 2);
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        match character {
            Ok(character) => text.push(character),
            Err(_) => return Err(DecodeError::DamagedUtf16 { line: line_at(text.as_bytes()), encoding }),
        }
    }
    if !rest.is_empty() {
        return Err(DecodeError::DamagedUtf16 { line: line_at(text.as_bytes()), encoding });
    }
    Ok(text)
}

fn line_at(before: &[u8]) -> usize {
    before.iter().filter(|byte| **byte == b'\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes the same file in every encoding that editors and shells produce.
    #[test]
    fn every_form_of_a_file_gives_the_same_text() {
        let clean = "10.0.0.1:2379\n# Büro\n10.0.0.2:2379\n";
        let crlf = clean.replace('\n', "\r\n");
        for text in [clean, &crlf] {
            let le: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let be: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            let forms = [
                text.as_bytes().to_vec(),
                [b"\xef\xbb\xbf", text.as_bytes()].concat(),
                [b"\xff\xfe".as_slice(), &le].concat(),
                [b"\xfe\xff".as_slice(), &be].concat(),
                le,
                be,
            ];
            for form in forms {
                assert_eq!(decode(&form).as_deref(), Ok(clean), "{form:x?}");
            }
        }
    }

    #[test]
    fn an_empty_file_is_empty_text() {
        for empty in [&b""[..], b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"] {
            assert_eq!(decode(empty).as_deref(), Ok(""), "{empty:x?}");
        }
    }

    #[test]
    fn what_is_no_text_is_refused_with_its_line() {
        let cases: [(&[u8], &str); 6] = [
            (b"a\nB\xfcro\n", "line 2: byte 0xfc is not valid UTF-8; save the file as UTF-8"),
            (
                b"a\nb\0c",
                "line 2: NUL bytes; a part of the file is UTF-16, or it is not text: save it as UTF-8",
            ),
            (b"\xff\xfea\0\n\0b", "line 2: the file is UTF-16LE, but damaged; save it as UTF-8"),
            (b"\xff\xfe\0\xd8a\0", "line 1: the file is UTF-16LE, but damaged; save it as UTF-8"),
            (b"\xff\xfe\0\0a\0\0\0", "the file is UTF-32LE; save it as UTF-8"),
            (b"\0\0\xfe\xff\0\0\0a", "the file is UTF-32BE; save it as UTF-8"),
        ];
        for (bytes, expected) in cases {
            assert_eq!(decode(bytes).unwrap_err().to_string(), expected, "{bytes:x?}");
        }
    }
}
