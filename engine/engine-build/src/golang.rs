//! Forms that Go's standard library gives texts, which Docker's outputs and file rules carry.

use std::fmt::Write;

/// `%q` of a string.
pub(crate) fn quote(text: &str) -> String {
    let mut quoted = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            '\n' => quoted.push_str("\\n"),
            '\t' => quoted.push_str("\\t"),
            '\r' => quoted.push_str("\\r"),
            c if (c as u32) < 0x20 || c as u32 == 0x7f => {
                let _ = write!(quoted, "\\x{:02x}", c as u32);
            }
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}

/// `%q` of a list of strings: `["a" "b"]`.
pub(crate) fn quote_list(list: &[String]) -> String {
    let quoted: Vec<String> = list.iter().map(|text| quote(text)).collect();
    format!("[{}]", quoted.join(" "))
}

/// `%q` of a small number, which Go takes for a character.
pub(crate) fn quote_number(number: i64) -> String {
    match u8::try_from(number) {
        Ok(byte) if byte.is_ascii_graphic() || byte == b' ' => format!("'{}'", byte as char),
        Ok(byte) if byte < 0x80 => match byte {
            7 => "'\\a'".into(),
            8 => "'\\b'".into(),
            9 => "'\\t'".into(),
            10 => "'\\n'".into(),
            11 => "'\\v'".into(),
            12 => "'\\f'".into(),
            13 => "'\\r'".into(),
            _ => format!("'\\x{byte:02x}'"),
        },
        _ => format!("'{}'", char::from_u32(u32::try_from(number).unwrap_or(0xfffd)).unwrap_or('\u{fffd}')),
    }
}

/// `filepath.Match`: `*` and `?` stop at slashes, `[a-z]`, `\` escapes. None for a malformed pattern.
pub(crate) fn matches(pattern: &str, name: &str) -> Option<bool> {
    let pattern: Vec<char> = pattern.chars().collect();
    let name: Vec<char> = name.chars().collect();
    let (mut at, mut taken) = (0, 0);
    // Behind the last `*`, and where the name then went on. Only that one needs to take more.
    let mut star: Option<(usize, usize)> = None;
    loop {
        let c = name.get(taken).copied();
        let (length, fits) = match pattern.get(at) {
            None if c.is_none() => return Some(true),
            None => (0, false),
            Some('*') => {
                at += 1;
                star = Some((at, taken));
                continue;
            }
            Some('?') => (1, c.is_some_and(|c| c != '/')),
            Some('[') => class(&pattern[at..], c)?,
            Some('\\') => (2, c == Some(*pattern.get(at + 1)?)),
            Some(plain) => (1, c == Some(*plain)),
        };
        (at, taken) = match &mut star {
            _ if fits => (at + length, taken + 1),
            Some((behind, from)) if name.get(*from).is_some_and(|c| *c != '/') => {
                *from += 1;
                (*behind, *from)
            }
            _ => return Some(false),
        };
    }
}

/// A bracket expression's length and whether the character is in it.
fn class(pattern: &[char], c: Option<char>) -> Option<(usize, bool)> {
    let negated = pattern.get(1) == Some(&'^');
    let mut at = if negated { 2 } else { 1 };
    let mut found = false;
    let start = at;
    loop {
        let mut low = *pattern.get(at)?;
        if low == ']' && at > start {
            break;
        }
        if low == '\\' {
            at += 1;
            low = *pattern.get(at)?;
        }
        at += 1;
        let mut high = low;
        if pattern.get(at) == Some(&'-') {
            high = *pattern.get(at + 1)?;
            at += 2;
        }
        found |= c.is_some_and(|c| low <= c && c <= high);
    }
    let fits = c.is_some_and(|c| c != '/') && found != negated;
    Some((at + 1, fits))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn globs() {
        let cases = [
            ("*.txt", "a.txt", true),
            ("*.txt", "d/a.txt", false),
            ("d/*", "d/a", true),
            ("a?c", "abc", true),
            ("[a-c]x", "bx", true),
            ("[^a]x", "ax", false),
            ("\\*", "*", true),
            ("*", "", true),
            ("a*b*c", "aXXbYYc", true),
        ];
        for (pattern, name, expected) in cases {
            assert_eq!(matches(pattern, name), Some(expected), "{pattern} {name}");
        }
        assert_eq!(matches("[a", "a"), None);
        assert_eq!(matches(&format!("{}b", "*a".repeat(40)), &"a".repeat(200)), Some(false));
    }

    #[test]
    fn quotes() {
        assert_eq!(quote_list(&["echo".into(), "a \"b\"".into()]), r#"["echo" "a \"b\""]"#);
        assert_eq!((quote_number(0), quote_number(3)), (r"'\x00'".to_owned(), r"'\x03'".to_owned()));
    }
}
