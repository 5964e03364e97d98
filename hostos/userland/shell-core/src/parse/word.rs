//! Parses words outside of double quotes.

use super::Parser;
use super::cursor::{is_delimiter, unclosed};
use crate::ast::{List, Part, Word};
use crate::{Result, text};

/// What ends a word.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// A blank or an operator.
    Delimiter,
    /// A blank or an operator other than `|`, outside parentheses.
    Regex,
    /// The `]` of a subscript.
    Bracket,
    /// One of these bytes, in `${…}`.
    OneOf(&'static [u8]),
    Input,
}

pub(super) fn push_literal(parts: &mut Vec<Part>, byte: u8) {
    match parts.last_mut() {
        Some(Part::Literal(text)) => text.push(byte),
        _ => parts.push(Part::Literal(vec![byte])),
    }
}

impl Parser<'_> {
    pub(super) fn word(&mut self) -> Result<Word> {
        self.optional_word()?.ok_or_else(|| self.unexpected())
    }

    pub(super) fn optional_word(&mut self) -> Result<Option<Word>> {
        self.skip_blanks();
        let mut word = self.word_until(End::Delimiter)?;
        word.is_assignment = text::assignment(&word.text).is_some();
        Ok(Some(word).filter(|word| !word.parts.is_empty()))
    }

    pub(super) fn subscript(&mut self) -> Result<Option<Word>> {
        if !self.eat("[") {
            return Ok(None);
        }
        let subscript = self.word_until(End::Bracket)?;
        if self.eat("]") { Ok(Some(subscript)) } else { Err(unclosed(b']')) }
    }

    pub(super) fn word_until(&mut self, end: End) -> Result<Word> {
        let start = self.reader.at;
        let mut word = Word::default();
        let closer = if end == End::Bracket { b']' } else { b')' };
        let mut depth = 0_usize;
        while let Some(byte) = self.peek() {
            let may_be_process = matches!(end, End::Delimiter | End::Input) && depth == 0;
            if may_be_process && matches!((byte, self.ahead(1)), (b'<' | b'>', Some(b'('))) {
                self.advance();
                word.parts.push(Part::Process { commands: self.substitution()?, is_written: byte == b'>' });
                continue;
            }
            let (opens, ends) = match end {
                End::Delimiter => {
                    (byte == b'(' && (depth > 0 || self.starts_group(&word)), is_delimiter(byte))
                }
                End::Regex => (byte == b'(', is_delimiter(byte) && byte != b'|'),
                End::Bracket => (byte == b'[', byte == b']'),
                End::OneOf(bytes) => (false, bytes.contains(&byte)),
                End::Input => (false, false),
            };
            match depth {
                _ if opens => depth += 1,
                0 if ends => break,
                1.. if byte == closer => depth -= 1,
                _ => {}
            }
            if byte == b'{' || (matches!(byte, b',' | b'}') && !word.braces.is_empty()) {
                word.braces.push(self.reader.at - start);
            }
            self.unquoted_part(byte, &mut word.parts)?;
        }
        if depth > 0 {
            return Err(unclosed(closer));
        }
        word.text = self.text_since(start);
        Ok(word)
    }

    /// Returns whether a parenthesis after the partial `word` opens a pattern group.
    fn starts_group(&self, word: &Word) -> bool {
        let Some(Part::Literal(text)) = word.parts.last() else { return false };
        self.has_extglob && text.last().is_some_and(|sign| b"?*+@!".contains(sign))
    }

    fn unquoted_part(&mut self, first: u8, parts: &mut Vec<Part>) -> Result<()> {
        self.advance();
        match first {
            b'\\' => parts.push(Part::Quoted(vec![self.take_raw().unwrap_or(b'\\')])),
            b'\'' => parts.push(self.single_quoted()?),
            b'"' => parts.push(self.double_quoted()?),
            b'`' => parts.push(self.backquoted(false)?),
            b'$' if self.eat("'") => parts.push(self.dollar_quoted()?),
            b'$' if self.eat("\"") => parts.push(self.double_quoted()?),
            b'$' => self.dollar(parts, false)?,
            _ => push_literal(parts, first),
        }
        Ok(())
    }

    /// Parses parenthesised commands inside a word, as in `$(…)`. Here-documents that the enclosing line has started
    /// stay pending, so a line break inside the parentheses does not begin their text.
    pub(super) fn substitution(&mut self) -> Result<List> {
        self.expect("(")?;
        let outer_documents = std::mem::take(&mut self.documents);
        let was_inside = std::mem::replace(&mut self.is_in_substitution, true);
        let commands = self.list()?;
        self.is_in_substitution = was_inside;
        self.documents.splice(..0, outer_documents);
        self.peek().ok_or_else(|| unclosed(b')'))?;
        self.expect(")")?;
        Ok(commands)
    }
}
