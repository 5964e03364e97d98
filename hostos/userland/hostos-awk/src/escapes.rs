//! Escapes that stand for a byte, such as `\t` and `\101`, in strings and in regular expressions.

use posix_regex::{Encoding, Options, Regex, Syntax};

use crate::{shown, warn};

/// Decodes the escapes in a string. As in gawk, the backslash of an unknown escape is dropped with a warning.
pub(crate) fn in_text(mut rest: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(rest.len());
    while let Some(&byte) = rest.split_off_first() {
        if byte != b'\\' {
            out.push(byte);
        } else if let Some(byte) = take(&mut rest) {
            out.push(byte);
        } else {
            match rest.split_off_first().copied().unwrap_or(b'\\') {
                b'\n' => {}
                b'\r' if rest.starts_with(b"\n") => rest = &rest[1..],
                byte @ (b'\\' | b'"' | b'/') => out.push(byte),
                byte => {
                    warn(&format!("escape sequence `\\{0}` treated as plain `{0}`", shown(&[byte])));
                    out.push(byte);
                }
            }
        }
    }
    out
}

/// Decodes the byte escapes in a regular expression, and compiles it. The expression may come from the program's text
/// or from a value at run time.
pub(crate) fn regex(source: &[u8], encoding: Encoding, ignore_case: bool) -> Result<Regex, String> {
    let mut rest = source;
    let mut pattern = Vec::with_capacity(source.len());
    while let Some(&byte) = rest.split_off_first() {
        if byte != b'\\' {
            pattern.push(byte);
            continue;
        }
        match take(&mut rest) {
            Some(b'\\') => pattern.extend(b"\\\\"),
            Some(byte) => pattern.push(byte),
            None => pattern.extend([b'\\', rest.split_off_first().copied().unwrap_or(b'\\')]),
        }
    }
    let mut options = Options::new(Syntax::Awk, encoding);
    options.ignore_case = ignore_case;
    Regex::new(&pattern, options).map_err(|error| format!("in /{}/: {error}", shown(source)))
}

/// Consumes the escape that follows a backslash, and returns its byte.
fn take(rest: &mut &[u8]) -> Option<u8> {
    let number = |start: usize, radix: u32, max_digits: usize| {
        let digits =
            rest[start..].iter().take(max_digits).map_while(|digit| char::from(*digit).to_digit(radix));
        let (value, count) = digits.fold((0, 0), |(value, count), digit| (value * radix + digit, count + 1));
        (count > 0).then_some((value as u8, start + count))
    };
    let (byte, length) = match rest.first()? {
        b'0'..=b'7' => number(0, 8, 3)?,
        b'x' => number(1, 16, 2)?,
        // The control characters 7 to 13, in order.
        letter => (7 + b"abtnvfr".iter().position(|it| it == letter)? as u8, 1),
    };
    *rest = &rest[length..];
    Some(byte)
}
