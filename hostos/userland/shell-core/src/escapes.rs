//! Backslash escapes such as `\n` and `\x41`.

use crate::{Bytes, Encoding};

/// The contexts in which escapes are decoded. They differ in how they treat octal numbers, quotes and `\c`.
#[derive(Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Dialect {
    /// A `$'…'` string.
    Quotes,
    /// The format of `printf`.
    Format,
    /// An argument for `%b`.
    Argument,
    /// An argument of `echo -e`.
    Echo,
}

/// Appends the decoded text, and returns whether `\c` has ended all output.
pub fn decode(mut text: &[u8], dialect: Dialect, out: &mut Bytes) -> bool {
    while let Some(&byte) = text.split_off_first() {
        match byte {
            b'\\' if text.starts_with(b"c") && matches!(dialect, Dialect::Argument | Dialect::Echo) => {
                return true;
            }
            b'\\' => decode_one(&mut text, dialect, out),
            _ => out.push(byte),
        }
    }
    false
}

/// The letters that stand for control characters.
pub(crate) const LETTERS: [(u8, u8); 9] =
    [(b'a', 7), (b'b', 8), (b'E', 27), (b'e', 27), (b'f', 12), (b'n', 10), (b'r', 13), (b't', 9), (b'v', 11)];

/// Decodes the text after a backslash. If it is not a valid escape, only the backslash is appended.
pub(crate) fn decode_one(text: &mut &[u8], dialect: Dialect, out: &mut Bytes) {
    let Some((&letter, mut rest)) = text.split_first() else { return out.push(b'\\') };
    let is_like_c = matches!(dialect, Dialect::Quotes | Dialect::Format);
    let code = match letter {
        b'\\' => Some(letter.into()),
        b'\'' | b'"' | b'?' if is_like_c => Some(letter.into()),
        b'0' if !is_like_c => digits(&mut rest, 8, 3).or(Some(0)),
        b'0'..=b'7' if dialect != Dialect::Echo => {
            rest = text;
            digits(&mut rest, 8, 3)
        }
        b'x' => digits(&mut rest, 16, 2),
        b'u' => digits(&mut rest, 16, 4),
        b'U' => digits(&mut rest, 16, 8),
        b'c' if dialect == Dialect::Quotes => {
            rest.split_off_first().map(|&key| if key == b'?' { 0x7f } else { u32::from(key & 0x1f) })
        }
        _ => LETTERS.iter().find(|(known, _)| *known == letter).map(|(_, code)| u32::from(*code)),
    };
    match code {
        None => return out.push(b'\\'),
        Some(code @ 0x80..) if matches!(letter, b'u' | b'U') => push_multibyte(code, out),
        Some(code) => Encoding::Bytes.push(code, out),
    }
    *text = rest;
}

/// Appends a code point in the original form of UTF-8, which allows any 31-bit value. A `char` cannot be used, because
/// scripts that decode JSON pass surrogates.
fn push_multibyte(code: u32, out: &mut Bytes) {
    let Some(following) = (1..=5_u32).find(|count| code >> (6 + 5 * count) == 0) else { return };
    out.push((0xff_u8 << (7 - following)) | (code >> (6 * following)) as u8);
    out.extend((0..following).rev().map(|index| 0x80 | ((code >> (6 * index)) as u8 & 0x3f)));
}

fn digits(text: &mut &[u8], radix: u32, max_digits: usize) -> Option<u32> {
    let count = text.iter().take(max_digits).take_while(|&&byte| char::from(byte).is_digit(radix)).count();
    u32::from_str_radix(str::from_utf8(text.split_off(..count)?).ok()?, radix).ok()
}
