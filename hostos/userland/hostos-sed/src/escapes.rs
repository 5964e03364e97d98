//! Escapes that stand for a byte, such as `\t` and `\x41`: reading them in scripts, and writing them for `l`.

const NAMED: [(u8, u8); 6] = [(b'a', 7), (b'f', 12), (b'n', b'\n'), (b'r', b'\r'), (b't', b'\t'), (b'v', 11)];

/// Consumes the escape that follows a backslash, and returns its byte.
pub(crate) fn take(rest: &mut &[u8]) -> Option<u8> {
    let number = |digits: &[u8], radix: u32, max_digits: usize| {
        let digits = digits.iter().take(max_digits).map_while(|digit| char::from(*digit).to_digit(radix));
        let (value, count) = digits.fold((0, 0), |(value, count), digit| (value * radix + digit, count + 1));
        (count > 0).then_some((value as u8, count + 1))
    };
    let (byte, length) = match *rest {
        [b'd', digits @ ..] => number(digits, 10, 3)?,
        [b'o', digits @ ..] => number(digits, 8, 3)?,
        [b'x', digits @ ..] => number(digits, 16, 2)?,
        [b'c', b'\\', b'\\', ..] => (0x1C, 3),
        [b'c', letter, ..] => (letter.to_ascii_uppercase() ^ 0x40, 2),
        [letter, ..] => (NAMED.iter().find(|named| named.0 == *letter)?.1, 1),
        [] => return None,
    };
    *rest = &rest[length..];
    Some(byte)
}

/// Decodes the byte escapes in a regular expression, and keeps all other escapes.
pub(crate) fn in_pattern(text: &[u8]) -> Vec<u8> {
    replace(text, true)
}

/// Decodes the byte escapes in a text. A backslash before any other character is dropped.
pub(crate) fn in_text(text: &[u8]) -> Vec<u8> {
    replace(text, false)
}

fn replace(mut rest: &[u8], keeps_others: bool) -> Vec<u8> {
    let mut out = Vec::with_capacity(rest.len());
    while let Some(&byte) = rest.split_off_first() {
        if byte != b'\\' {
            out.push(byte);
        } else if let Some(byte) = take(&mut rest) {
            out.push(byte);
        } else {
            out.extend(keeps_others.then_some(b'\\'));
            out.extend(rest.split_off_first());
        }
    }
    out
}

/// Formats text for the `l` command. A width of 0 disables wrapping.
pub(crate) fn listed(text: &[u8], width: usize) -> Vec<u8> {
    let mut out = Vec::new();
    let mut column = 0;
    for &byte in text {
        let shown = match (byte, NAMED.iter().find(|named| named.1 == byte)) {
            (_, Some((letter, _))) => vec![b'\\', *letter],
            (8, _) => b"\\b".to_vec(),
            (b'\\', _) => b"\\\\".to_vec(),
            (b' '..=b'~', _) => vec![byte],
            _ => format!("\\{byte:03o}").into_bytes(),
        };
        if width > 0 && column + shown.len() >= width {
            out.extend(b"\\\n");
            column = 0;
        }
        column += shown.len();
        out.extend(shown);
    }
    out.extend(b"$\n");
    out
}
