//! Reproduces the text formats of Go's standard library that Docker's output and file patterns depend on.

use std::fmt::Write;

pub(crate) use go_glob::matches_leniently as matches;

/// Formats a string as Go's `%q` does.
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

/// Formats a list of strings as Go's `%q` does: `["a" "b"]`.
pub(crate) fn quote_list(list: &[String]) -> String {
    let quoted: Vec<String> = list.iter().map(|text| quote(text)).collect();
    format!("[{}]", quoted.join(" "))
}

/// Formats a small number as Go's `%q` does, which treats it as a character.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes() {
        assert_eq!(quote_list(&["echo".into(), "a \"b\"".into()]), r#"["echo" "a \"b\""]"#);
        assert_eq!((quote_number(0), quote_number(3)), (r"'\x00'".to_owned(), r"'\x03'".to_owned()));
    }
}
