//! Parses quoted strings, as well as here-documents and arithmetic, which are read as if they were in double quotes.

use super::Parser;
use super::cursor::unclosed;
use super::word::push_literal;
use crate::ast::{Part, Word};
use crate::escapes::{self, Dialect};
use crate::{Bytes, Result};

impl Parser<'_> {
    pub(super) fn single_quoted(&mut self) -> Result<Part> {
        let mut text = Bytes::new();
        loop {
            match self.take_raw().ok_or_else(|| unclosed(b'\''))? {
                b'\'' => return Ok(Part::Quoted(text)),
                byte => text.push(byte),
            }
        }
    }

    /// Parses the rest of a `$'…'` string.
    pub(super) fn dollar_quoted(&mut self) -> Result<Part> {
        let mut text = Bytes::new();
        escapes::decode(&self.escaped_until(b'\'', b"")?, Dialect::Quotes, &mut text);
        Ok(Part::Quoted(text.into_iter().take_while(|&byte| byte != 0).collect()))
    }

    pub(super) fn backquoted(&mut self, is_in_quotes: bool) -> Result<Part> {
        self.escaped_until(b'`', if is_in_quotes { b"$`\\\"" } else { b"$`\\" }).map(Part::Backquoted)
    }

    /// Reads text up to an unescaped `closer`, removing the backslash before any byte in `unescaped`.
    fn escaped_until(&mut self, closer: u8, unescaped: &[u8]) -> Result<Bytes> {
        let mut text = Bytes::new();
        loop {
            match self.take_raw().ok_or_else(|| unclosed(closer))? {
                byte if byte == closer => return Ok(text),
                b'\\' => match self.take_raw().ok_or_else(|| unclosed(closer))? {
                    byte if unescaped.contains(&byte) => text.push(byte),
                    byte => text.extend([b'\\', byte]),
                },
                byte => text.push(byte),
            }
        }
    }

    pub(super) fn double_quoted(&mut self) -> Result<Part> {
        self.double_quoted_with(b"\"")
    }

    fn double_quoted_with(&mut self, escapable: &[u8]) -> Result<Part> {
        let mut parts = Vec::new();
        while !self.eat("\"") {
            self.peek().ok_or_else(|| unclosed(b'"'))?;
            self.quoted_part(&mut parts, escapable)?;
        }
        Ok(Part::DoubleQuoted(parts))
    }

    pub(super) fn template(&mut self) -> Result<Vec<Part>> {
        let mut parts = Vec::new();
        while self.peek().is_some() {
            self.quoted_part(&mut parts, b"")?;
        }
        Ok(parts)
    }

    /// Parses the word in `"${a:-word}"`. Single quotes are kept, but a brace between them does not end the word.
    pub(super) fn quoted_fallback(&mut self) -> Result<Word> {
        let mut parts = Vec::new();
        let mut is_in_pair = false;
        loop {
            match self.peek().ok_or_else(|| unclosed(b'}'))? {
                b'}' if !is_in_pair => {
                    return Ok(Word { parts: vec![Part::DoubleQuoted(parts)], ..Word::default() });
                }
                b'"' if is_in_pair => self.advance(),
                _ if self.eat("\"") || self.eat("$\"") => parts.push(self.double_quoted_with(b"\"}")?),
                b'$' if !is_in_pair && self.eat("$'") => parts.push(self.dollar_quoted()?),
                byte => {
                    self.quoted_part(&mut parts, b"\"}")?;
                    if byte == b'\'' {
                        is_in_pair = !is_in_pair && self.reader.text[self.reader.at..].contains(&b'\'');
                    }
                }
            }
        }
    }

    /// Parses `((…))`. Returns `None` if the text turns out to be nested subshells.
    pub(super) fn double_parentheses(&mut self) -> Result<Option<Word>> {
        if !self.sees("((") {
            return Ok(None);
        }
        self.attempt(|parser| {
            parser.eat("((");
            let expression = parser.arithmetic(b")")?;
            Ok(parser.eat("))").then_some(expression))
        })
    }

    /// Parses an expression up to one of `closers`, skipping closers that belong to an inner parenthesis, bracket or
    /// `?`.
    pub(super) fn arithmetic(&mut self, closers: &[u8]) -> Result<Word> {
        let start = self.reader.at;
        let mut parts = Vec::new();
        let mut awaited = Bytes::new();
        loop {
            match self.peek().ok_or_else(|| unclosed(closers[0]))? {
                byte if awaited.last() == Some(&byte) => _ = awaited.pop(),
                byte if closers.contains(&byte) && (awaited.is_empty() || byte == b'}') => break,
                b'(' => awaited.push(b')'),
                b'[' if closers.contains(&b']') => awaited.push(b']'),
                b'?' if closers.contains(&b':') => awaited.push(b':'),
                _ => {}
            }
            match self.eat("\"") {
                true => parts.push(self.double_quoted()?),
                false => self.quoted_part(&mut parts, b"\"")?,
            }
        }
        Ok(Word { parts, text: self.text_since(start), ..Word::default() })
    }

    /// Parses one part of quoted text. A backslash escapes `$`, a backquote, a backslash and the bytes in `escapable`,
    /// and is otherwise literal.
    fn quoted_part(&mut self, parts: &mut Vec<Part>, escapable: &[u8]) -> Result<()> {
        match self.take_raw() {
            Some(b'\\') => match self.take_raw() {
                Some(byte) if b"$`\\".contains(&byte) || escapable.contains(&byte) => {
                    parts.push(Part::Quoted(vec![byte]))
                }
                other => std::iter::once(b'\\').chain(other).for_each(|byte| push_literal(parts, byte)),
            },
            Some(b'$') => self.dollar(parts, true)?,
            Some(b'`') => parts.push(self.backquoted(escapable.contains(&b'"'))?),
            Some(byte) => push_literal(parts, byte),
            None => {}
        }
        Ok(())
    }
}
