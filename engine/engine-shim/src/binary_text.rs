//! Carries bytes that are not UTF-8 in the strings of a process's environment.
//!
//! A variable of a Kubernetes Secret may hold any bytes, but a spec is JSON. No variable can contain NUL, so NUL serves
//! as the escape: the character after it, from U+0000 to U+00FF, stands for the byte of that value.

const ESCAPE: char = '\0';

/// Converts bytes to a string. Text without NUL stays as it is.
#[must_use]
pub fn encode(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(&chunk.valid().replace(ESCAPE, "\0\0"));
        text.extend(chunk.invalid().iter().flat_map(|byte| [ESCAPE, char::from(*byte)]));
    }
    text
}

/// Reverses [`encode`]. A NUL that `encode` cannot have written stays in place, so that it is still refused later.
#[must_use]
pub fn decode(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((plain, escaped)) = rest.split_once(ESCAPE) {
        bytes.extend_from_slice(plain.as_bytes());
        let (byte, length) = match escaped.chars().next() {
            Some(next @ (ESCAPE | '\u{80}'..='\u{ff}')) => (next as u8, next.len_utf8()),
            _ => (0, 0),
        };
        bytes.push(byte);
        rest = &escaped[length..];
    }
    bytes.extend_from_slice(rest.as_bytes());
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bytes_come_back_and_text_is_unchanged() {
        for bytes in [b"a\xff\xfeb".as_slice(), b"\xc3", b"\0\xc3\xbf", b"\xe2\x82\0", b""] {
            assert_eq!(decode(&encode(bytes)), bytes);
        }
        assert_eq!(encode("A=ÿ€".as_bytes()), "A=ÿ€");
        assert_eq!(decode("A=\0b\0"), b"A=\0b\0");
    }
}
