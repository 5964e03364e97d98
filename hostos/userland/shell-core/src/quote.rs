//! Quoting a value so that the shell reads it back unchanged, in the styles that bash prints.

use crate::{Bytes, Encoding, escapes};

/// Wraps text in single quotes, as `alias` and `trap` do.
pub fn single(text: &[u8]) -> Bytes {
    if text == b"'" {
        return b"\\'".to_vec();
    }
    let pieces: Vec<&[u8]> = text.split(|&byte| byte == b'\'').collect();
    [b"'", &pieces.join(&b"'\\''"[..])[..], b"'"].concat()
}

/// Quotes text as `${a@Q}` does.
pub(crate) fn always(text: &[u8], encoding: Encoding) -> Bytes {
    unprintable(text, encoding).unwrap_or_else(|| single(text))
}

/// Quotes text only if necessary, as `set` does.
pub(crate) fn if_needed(text: &[u8], encoding: Encoding) -> Bytes {
    unprintable(text, encoding)
        .unwrap_or_else(|| if has_special(text) { single(text) } else { text.to_vec() })
}

/// Quotes text as `set -x` does.
pub fn traced(text: &[u8], encoding: Encoding) -> Bytes {
    if text.is_empty() || has_special(text) { single(text) } else { if_needed(text, encoding) }
}

/// Quotes text as `declare -p` does.
pub(crate) fn double(text: &[u8], encoding: Encoding) -> Bytes {
    unprintable(text, encoding).unwrap_or_else(|| [b"\"", &escape(text, b"\"\\$`")[..], b"\""].concat())
}

/// Quotes text as `printf %q` does.
pub fn backslashes(text: &[u8], encoding: Encoding) -> Bytes {
    if text.is_empty() {
        return single(text);
    }
    unprintable(text, encoding)
        .unwrap_or_else(|| escape_where(text, |at| is_special(text, at) || text[at] == b','))
}

/// Puts a backslash before each of the `special` bytes.
pub fn escape(text: &[u8], special: &[u8]) -> Bytes {
    escape_where(text, |at| special.contains(&text[at]))
}

pub(crate) fn escape_where(text: &[u8], is_special: impl Fn(usize) -> bool) -> Bytes {
    let mut out = Bytes::with_capacity(text.len());
    for (at, &byte) in text.iter().enumerate() {
        if is_special(at) {
            out.push(b'\\');
        }
        out.push(byte);
    }
    out
}

/// Removes quotes and backslashes, and expands nothing.
pub fn remove(text: &[u8]) -> Bytes {
    let mut out = Bytes::new();
    let mut open = None;
    let mut bytes = text.iter().copied().peekable();
    while let Some(byte) = bytes.next() {
        match (byte, open) {
            _ if open == Some(byte) => open = None,
            (b'\'' | b'"', None) => open = Some(byte),
            (b'\\', None) => out.extend(bytes.next()),
            (b'\\', Some(b'"')) => out.push(bytes.next_if(|next| b"\"\\$`".contains(next)).unwrap_or(byte)),
            _ => out.push(byte),
        }
    }
    out
}

pub(crate) fn has_special(text: &[u8]) -> bool {
    (0..text.len()).any(|at| is_special(text, at))
}

fn is_special(text: &[u8], at: usize) -> bool {
    match text[at] {
        b'#' => at == 0,
        b'~' => at == 0 || b"=:".contains(&text[at - 1]),
        byte => b" \t\n'\"\\|&;()<>!{}*[?]^$`".contains(&byte),
    }
}

/// Returns the text as `$'…'`, if it has a character that cannot be printed.
fn unprintable(text: &[u8], encoding: Encoding) -> Option<Bytes> {
    let is_printable =
        |character: &[u8]| str::from_utf8(character).is_ok_and(|it| !it.contains(char::is_control));
    if encoding.chars(text).all(is_printable) {
        return None;
    }
    let mut out = b"$'".to_vec();
    for character in encoding.chars(text) {
        match escapes::LETTERS.iter().find(|(_, code)| character == [*code]) {
            Some(&(letter, _)) => out.extend([b'\\', letter]),
            None if is_printable(character) => out.extend(escape(character, b"'\\")),
            None => out.extend(character.iter().flat_map(|byte| format!("\\{byte:03o}").into_bytes())),
        }
    }
    out.push(b'\'');
    Some(out)
}
