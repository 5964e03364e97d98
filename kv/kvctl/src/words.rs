//! Splits the input lines of `txn` and `watch -i` into words, as etcdctl does.

use std::{ffi::OsString, os::unix::ffi::OsStringExt as _};

/// Splits a line into words. A quote is special only at the start of a word, so JSON needs no quoting.
pub(crate) fn split(line: &str) -> Result<Vec<OsString>, &'static str> {
    let mut words = Vec::new();
    let mut rest = line.trim_ascii_start();
    while let Some(first) = rest.chars().next() {
        let quoted = match first {
            '"' => unquoted(rest),
            '\'' => rest[1..].split_once('\'').map(|(text, after)| (text.into(), after)),
            _ => Some((Vec::new(), rest)),
        };
        let (mut word, after) = quoted.ok_or("a quote is not closed, or has an invalid escape")?;
        let (plain, after) = after.split_once(|it: char| it.is_ascii_whitespace()).unwrap_or((after, ""));
        word.extend(plain.bytes());
        words.push(OsString::from_vec(word));
        rest = after.trim_ascii_start();
    }
    Ok(words)
}

/// Parses a quoted Go string at the start of `text`. Returns its bytes and the remaining text.
pub(crate) fn unquoted(text: &str) -> Option<(Vec<u8>, &str)> {
    let inner = text.strip_prefix('"')?;
    let mut out = Vec::new();
    let mut letters = inner.char_indices();
    while let Some((at, letter)) = letters.next() {
        match letter {
            '"' => return Some((out, &inner[at + 1..])),
            '\\' => {
                let (_, code) = letters.next()?;
                let digits = match code {
                    'x' | '0'..='3' => 2,
                    'u' => 4,
                    'U' => 8,
                    _ => 0,
                };
                if digits == 0 {
                    out.push(match code {
                        'n' => b'\n',
                        't' => b'\t',
                        'r' => b'\r',
                        'a' => 7,
                        'b' => 8,
                        'v' => 11,
                        'f' => 12,
                        '\\' | '"' | '\'' => code as u8,
                        _ => return None,
                    });
                    continue;
                }
                let number: String = letters.by_ref().take(digits).map(|(_, digit)| digit).collect();
                let number = match code.to_digit(8) {
                    Some(first) => first * 64 + u32::from_str_radix(&number, 8).ok()?,
                    None => u32::from_str_radix(&number, 16).ok()?,
                };
                if digits == 2 {
                    out.push(number as u8);
                } else {
                    out.extend(char::from_u32(number)?.encode_utf8(&mut [0; 4]).as_bytes());
                }
            }
            letter => out.extend(letter.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_may_be_quoted() {
        assert_eq!(
            split(r#"put "a b" "say \"x\"" "" 'c d'"#).unwrap(),
            ["put", "a b", "say \"x\"", "", "c d"]
        );
        assert_eq!(unquoted(r#""a\x00\u00fc" = "b""#), Some((b"a\0\xc3\xbc".to_vec(), " = \"b\"")));
        assert!([r#""open"#, "'open", r#""C:\data""#].iter().all(|line| split(line).is_err()));
    }

    #[test]
    fn no_byte_of_a_word_is_lost() {
        for word in [r#"{"host":"db"}"#, "it's", "10\u{a0}kg"] {
            assert_eq!(split(word).unwrap(), [word]);
        }
        assert_eq!(split(r#""\xff\303\251""#).unwrap(), [OsString::from_vec(vec![0xff, 0xc3, 0xa9])]);
    }
}
