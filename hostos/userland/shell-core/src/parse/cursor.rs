//! The parser's primitives for consuming bytes, blanks, operators and reserved words.

use super::{KEYWORDS, Parser};
use crate::text::show;
use crate::{Bytes, Error, Result};

/// How deep commands and substitutions may be nested.
const MAX_DEPTH: usize = 200;

/// Returns whether a byte ends a word unless it is quoted.
pub(super) fn is_delimiter(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b';' | b'&' | b'|' | b'(' | b')' | b'<' | b'>')
}

pub(super) fn unclosed(closer: u8) -> Error {
    Error::new(format!("unexpected EOF while looking for matching `{}'", char::from(closer))).usage()
}

impl Parser<'_> {
    /// Returns the next byte, even if it is a backslash that joins two lines.
    pub(super) fn peek_raw(&mut self) -> Option<u8> {
        while self.reader.is_drained() && !self.is_at_end {
            match self.input.line(!self.reader.text.is_empty()) {
                Some(mut line) => {
                    line.retain(|&byte| byte != 0);
                    self.reader.line_starts.push(self.reader.text.len());
                    self.reader.text.append(&mut line);
                }
                None => self.is_at_end = true,
            }
        }
        self.ahead(0)
    }

    pub(super) fn peek(&mut self) -> Option<u8> {
        loop {
            let byte = self.peek_raw()?;
            if byte != b'\\' || self.ahead(1) != Some(b'\n') {
                return Some(byte);
            }
            self.reader.at += 2;
        }
    }

    /// Returns the byte `distance` ahead, without reading further lines.
    pub(super) fn ahead(&self, distance: usize) -> Option<u8> {
        self.reader.text.get(self.reader.at + distance).copied()
    }

    pub(super) fn advance(&mut self) {
        self.reader.at += 1;
    }

    pub(super) fn take_raw(&mut self) -> Option<u8> {
        self.peek_raw().inspect(|_| self.advance())
    }

    pub(super) fn take_if(&mut self, wanted: impl Fn(u8) -> bool) -> Option<u8> {
        self.peek().filter(|&byte| wanted(byte)).inspect(|_| self.advance())
    }

    pub(super) fn take_while(&mut self, wanted: impl Fn(u8) -> bool) -> Bytes {
        std::iter::from_fn(|| self.take_if(&wanted)).collect()
    }

    /// Moves past `text` if that comes next.
    pub(super) fn eat(&mut self, text: &str) -> bool {
        let start = self.reader.at;
        let is_next = text.bytes().all(|wanted| self.take_if(|byte| byte == wanted).is_some());
        if !is_next {
            self.reader.at = start;
        }
        is_next
    }

    pub(super) fn sees(&mut self, text: &str) -> bool {
        self.look_ahead(|parser| parser.eat(text))
    }

    pub(super) fn expect(&mut self, text: &str) -> Result<()> {
        self.skip_blanks();
        if self.eat(text) { Ok(()) } else { Err(self.unexpected()) }
    }

    pub(super) fn look_ahead<T>(&mut self, look: impl FnOnce(&mut Self) -> T) -> T {
        let start = self.reader.at;
        let seen = look(self);
        self.reader.at = start;
        seen
    }

    pub(super) fn text_since(&self, start: usize) -> Bytes {
        let text = &self.reader.text[start..self.reader.at];
        text.strip_suffix(b"\\\n").unwrap_or(text).to_vec()
    }

    /// Skips blanks and a comment, but not the line break.
    pub(super) fn skip_blanks(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t')) {
            self.advance();
        }
        if self.peek() == Some(b'#') {
            while self.peek_raw().is_some_and(|byte| byte != b'\n') {
                self.advance();
            }
        }
    }

    pub(super) fn skip_lines(&mut self) {
        self.skip_blanks();
        while self.eat("\n") {
            self.read_documents();
            self.skip_blanks();
        }
    }

    /// Returns the bytes up to the next delimiter, without moving past them.
    pub(super) fn token(&mut self) -> Bytes {
        self.skip_blanks();
        self.look_ahead(|parser| parser.take_while(|byte| !is_delimiter(byte)))
    }

    pub(super) fn keyword(&mut self) -> Option<&'static str> {
        let token = self.token();
        KEYWORDS.iter().copied().find(|keyword| keyword.as_bytes() == token)
    }

    /// Moves past `word` if that comes next, unquoted and whole.
    pub(super) fn eat_word(&mut self, word: &str) -> bool {
        self.skip_blanks();
        self.look_ahead(|parser| parser.eat(word) && parser.peek().is_none_or(is_delimiter)) && self.eat(word)
    }

    pub(super) fn expect_word(&mut self, word: &str) -> Result<()> {
        if self.eat_word(word) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Tries one way to parse ambiguous text, and backtracks if it fails. Failures are remembered, since nested
    /// attempts would otherwise take exponential time.
    pub(super) fn attempt<T>(
        &mut self,
        rule: impl FnOnce(&mut Self) -> Result<Option<T>>,
    ) -> Result<Option<T>> {
        let start = self.reader.at;
        if self.failed_attempts.contains(&start) {
            return Ok(None);
        }
        let parsed = rule(self)?;
        if parsed.is_none() {
            self.failed_attempts.insert(start);
            self.reader.at = start;
        }
        Ok(parsed)
    }

    pub(super) fn nested<T>(&mut self, rule: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.depth == MAX_DEPTH {
            return Err(Error::new(format!("syntax error: nested more than {MAX_DEPTH} levels deep")).usage());
        }
        self.depth += 1;
        let parsed = rule(self);
        self.depth -= 1;
        parsed
    }

    pub(super) fn unexpected(&mut self) -> Error {
        let token = self.token();
        let near = |token: &[u8]| {
            format!("syntax error near unexpected token `{}'", show(token).replace('\r', "\\r"))
        };
        let mut message = match self.peek() {
            None => {
                // The end counts as a line of its own, with or without a final line break.
                self.reader.line_starts.push(self.reader.text.len());
                "syntax error: unexpected end of file".to_owned()
            }
            Some(b'\n') => near(b"newline"),
            Some(byte @ (b';' | b'&' | b'|')) if self.ahead(1) == Some(byte) => near(&[byte, byte]),
            Some(byte) if token.is_empty() => near(&[byte]),
            Some(_) => near(&token),
        };
        if self.reader.text.ends_with(b"\r\n") {
            message.push_str("; its lines end in CRLF, convert them to LF");
        }
        Error::new(message).usage()
    }
}
