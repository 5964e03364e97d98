//! Reads and writes JSON as jq does. This module uses serde_json only for JSON strings, because serde_json would round
//! long numbers.

use std::fmt::Write as _;
use std::io::{self, BufRead};

use crate::value::{Map, Value};

const DEEPEST: usize = 10_000;

/// Parses a text that contains exactly one value.
pub(crate) fn parse(text: &str) -> io::Result<Value> {
    let mut rest = text.as_bytes();
    match (read(&mut rest)?, read(&mut rest)?) {
        (Some(value), None) => Ok(value),
        _ => Err(invalid("expected one JSON value")),
    }
}

/// Reads the next value of a stream. Does not wait for further input after an array, object or string.
pub(crate) fn read(source: &mut dyn BufRead) -> io::Result<Option<Value>> {
    if source.fill_buf()?.starts_with(b"\xEF\xBB\xBF") {
        source.consume(3);
    }
    let mut reader = Reader { source };
    reader.peek()?.map(|_| reader.value(0)).transpose()
}

fn invalid(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("parse error: {problem}"))
}

struct Reader<'a> {
    source: &'a mut dyn BufRead,
}

impl Reader<'_> {
    fn value(&mut self, depth: usize) -> io::Result<Value> {
        if depth > DEEPEST {
            return Err(invalid(&format!("more than {DEEPEST} levels of nesting")));
        }
        if self.accept(b'[')? {
            let mut items = Vec::new();
            while self.has_more(b']', items.is_empty())? {
                items.push(self.value(depth + 1)?);
            }
            return Ok(items.into());
        }
        if self.accept(b'{')? {
            let mut fields = Map::new();
            while self.has_more(b'}', fields.is_empty())? {
                let key = self.string()?;
                self.expect(b':')?;
                fields.insert(key.into(), self.value(depth + 1)?);
            }
            return Ok(fields.into());
        }
        let Some(first) = self.peek()? else { return Err(invalid("the input ends inside a value")) };
        if first == b'"' {
            return self.string().map(Value::from);
        }
        let word = self.take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))?;
        match &*String::from_utf8_lossy(&word) {
            "null" => Ok(Value::Null),
            "true" => Ok(true.into()),
            "false" => Ok(false.into()),
            "" => Err(invalid(&format!("unexpected `{}`", first.escape_ascii()))),
            word => {
                Value::parse_number(word).ok_or_else(|| invalid(&format!("invalid literal `{word:.40}`")))
            }
        }
    }

    fn string(&mut self) -> io::Result<String> {
        self.expect(b'"')?;
        let mut is_escaped = false;
        let text = self.take_while(|byte| {
            let goes_on = is_escaped || byte != b'"';
            is_escaped = !is_escaped && byte == b'\\';
            goes_on
        })?;
        self.expect(b'"')?;
        let quoted = format!("\"{}\"", String::from_utf8_lossy(&text));
        serde_json::from_str(&quoted).map_err(|_| invalid(&format!("invalid string {quoted:.40}")))
    }

    fn has_more(&mut self, end: u8, is_first: bool) -> io::Result<bool> {
        match self.accept(end)? {
            false if !is_first => self.expect(b',').map(|()| true),
            has_ended => Ok(!has_ended),
        }
    }

    fn expect(&mut self, byte: u8) -> io::Result<()> {
        if self.accept(byte)? { Ok(()) } else { Err(invalid(&format!("expected `{}`", char::from(byte)))) }
    }

    fn accept(&mut self, byte: u8) -> io::Result<bool> {
        let is_next = self.peek()? == Some(byte);
        self.source.consume(is_next.into());
        Ok(is_next)
    }

    /// Returns the next byte that is not white space.
    fn peek(&mut self) -> io::Result<Option<u8>> {
        loop {
            match self.source.fill_buf()?.first().copied() {
                Some(byte) if byte.is_ascii_whitespace() => self.source.consume(1),
                next => return Ok(next),
            }
        }
    }

    fn take_while(&mut self, mut goes_on: impl FnMut(u8) -> bool) -> io::Result<Vec<u8>> {
        let mut taken = Vec::new();
        loop {
            let buffer = self.source.fill_buf()?;
            let end = buffer.iter().position(|byte| !goes_on(*byte));
            let length = end.unwrap_or(buffer.len());
            taken.extend_from_slice(&buffer[..length]);
            self.source.consume(length);
            if end.is_some() || length == 0 {
                return Ok(taken);
            }
        }
    }
}

/// How values are written. The default is one line.
#[derive(Default)]
pub(crate) struct Style {
    pub(crate) indent: String,
    pub(crate) sort_keys: bool,
    pub(crate) ascii: bool,
    pub(crate) color: bool,
}

impl Style {
    pub(crate) fn format(&self, value: &Value) -> String {
        let mut out = String::new();
        self.write(&mut out, value, 0);
        out
    }

    fn write(&self, out: &mut String, value: &Value, depth: usize) {
        let (open, close, mut entries): (char, char, Vec<(Option<&str>, &Value)>) = match value {
            Value::Null => return out.push_str("null"),
            Value::Bool(value) => return out.push_str(if *value { "true" } else { "false" }),
            Value::Number(_, Some(digits)) => return out.push_str(digits),
            Value::Number(value, None) => return out.push_str(&number(*value)),
            Value::String(text) => return self.string(out, text, "0;32"),
            Value::Array(items) => ('[', ']', items.iter().map(|item| (None, item)).collect()),
            Value::Object(fields) => ('{', '}', fields.iter().map(|(key, it)| (Some(&**key), it)).collect()),
        };
        if self.sort_keys {
            entries.sort_by_key(|(key, _)| *key);
        }
        out.push(open);
        for (index, (key, entry)) in entries.iter().enumerate() {
            out.extend((index > 0).then_some(','));
            self.new_line(out, depth + 1);
            if let Some(key) = key {
                self.string(out, key, "34;1");
                out.push_str(if self.indent.is_empty() { ":" } else { ": " });
            }
            self.write(out, entry, depth + 1);
        }
        if !entries.is_empty() {
            self.new_line(out, depth);
        }
        out.push(close);
    }

    fn new_line(&self, out: &mut String, depth: usize) {
        if !self.indent.is_empty() {
            out.push('\n');
            out.extend(std::iter::repeat_n(self.indent.as_str(), depth));
        }
    }

    fn string(&self, out: &mut String, text: &str, color: &str) {
        if self.color {
            let _ = write!(out, "\x1b[{color}m");
        }
        for character in serde_json::to_string(text).unwrap_or_default().chars() {
            if character == '\x7f' || self.ascii && !character.is_ascii() {
                for unit in character.encode_utf16(&mut [0; 2]) {
                    let _ = write!(out, "\\u{unit:04x}");
                }
            } else {
                out.push(character);
            }
        }
        if self.color {
            out.push_str("\x1b[0m");
        }
    }
}

/// Formats a number with the fewest digits that parse back to the same value. Uses an exponent if plain notation would
/// need more than 15 trailing zeros, or more than 3 zeros directly after the decimal point.
fn number(value: f64) -> String {
    if value.is_nan() {
        return "null".to_owned();
    }
    let value = value.clamp(f64::MIN, f64::MAX);
    let scientific = format!("{value:e}");
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    if (-4..digits + 15).contains(&exponent) {
        value.to_string()
    } else {
        format!("{mantissa}e{exponent:+03}")
    }
}
