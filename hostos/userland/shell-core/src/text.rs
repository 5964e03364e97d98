//! Names, numbers and assignments in byte strings.

use std::borrow::Cow;

use crate::Bytes;

/// Converts bytes to text, replacing invalid UTF-8. Use this only for messages.
pub fn show(text: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(text)
}

/// Formats a number as decimal bytes.
pub fn decimal(number: impl ToString) -> Bytes {
    number.to_string().into_bytes()
}

/// Parses a decimal number, ignoring surrounding blanks.
pub fn number<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text.trim_ascii_start()).ok()?.trim_end_matches([' ', '\t']).parse().ok()
}

/// Returns whether the text is one or more digits.
pub fn is_digits(text: &[u8]) -> bool {
    !text.is_empty() && text.iter().all(u8::is_ascii_digit)
}

/// Returns the text before and after the first `separator`.
pub fn split_once(text: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let at = text.iter().position(|&byte| byte == separator)?;
    Some((&text[..at], &text[at + 1..]))
}

/// Returns the text as a string if it is a valid variable name.
pub fn name(text: &[u8]) -> Option<&str> {
    leading_name(text).filter(|name| name.len() == text.len())
}

pub(crate) fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// Removes the leading bytes that are `wanted` from `text`, and returns them.
pub(crate) fn take_while<'a>(text: &mut &'a [u8], wanted: impl Fn(u8) -> bool) -> &'a [u8] {
    let (taken, rest) = text.split_at(text.iter().take_while(|&&byte| wanted(byte)).count());
    *text = rest;
    taken
}

fn leading_name(mut text: &[u8]) -> Option<&str> {
    let name = take_while(&mut text, is_name_byte);
    if name.first()?.is_ascii_digit() { None } else { str::from_utf8(name).ok() }
}

/// `NAME` or `NAME[SUBSCRIPT]`, not yet expanded.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Reference<'a> {
    /// The name of the variable.
    pub name: &'a str,
    /// The subscript, without its brackets.
    pub subscript: Option<&'a [u8]>,
}

impl<'a> Reference<'a> {
    /// Parses a text that consists of exactly one reference.
    pub fn whole(text: &'a [u8]) -> Option<Self> {
        let name = leading_name(text)?;
        match &text[name.len()..] {
            [] => Some(Self { name, subscript: None }),
            [b'[', subscript @ .., b']'] if !subscript.is_empty() => {
                Some(Self { name, subscript: Some(subscript) })
            }
            _ => None,
        }
    }

    /// Parses the reference at the start of `text`. Returns the reference and the remaining text.
    pub(crate) fn leading(text: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let name = leading_name(text)?;
        let rest = &text[name.len()..];
        if rest.first() != Some(&b'[') {
            return Some((Self { name, subscript: None }, rest));
        }
        let end = closing_bracket(rest)?;
        Some((Self { name, subscript: Some(&rest[1..end]) }, &rest[end + 1..]))
    }
}

/// Splits `TARGET=VALUE` or `TARGET+=VALUE`. The returned flag is true for `+=`.
pub fn assignment(text: &[u8]) -> Option<(Reference<'_>, bool, &[u8])> {
    match Reference::leading(text)? {
        (target, [b'=', value @ ..]) => Some((target, false, value)),
        (target, [b'+', b'=', value @ ..]) => Some((target, true, value)),
        _ => None,
    }
}

fn closing_bracket(text: &[u8]) -> Option<usize> {
    let mut depth = 0;
    let mut bytes = text.iter().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'[' => depth += 1,
            b']' if depth == 1 => return Some(at),
            b']' => depth -= 1,
            b'\\' => _ = bytes.next(),
            b'\'' | b'"' => _ = bytes.find(|(_, other)| *other == byte),
            _ => {}
        }
    }
    None
}
