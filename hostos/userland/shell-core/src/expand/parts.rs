//! Fills a buffer from the parts of a word, and expands tildes on the way.

use super::buffer::{Buffer, Mark, Purpose};
use crate::ast::{Element, Part};
use crate::text::decimal;
use crate::{Bytes, Error, Host, Result};

/// The positions in a word at which a tilde is expanded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tildes {
    None,
    Start,
    /// A tilde is expanded at the start and after each colon.
    Value,
    /// A tilde is expanded after the first `=` and after each later colon.
    Assignment,
}

pub(super) struct Expander<'a> {
    pub(super) host: &'a mut dyn Host,
    pub(super) out: Buffer,
    tildes: Tildes,
    /// Whether the current double quotes contain an empty `$@`, in which case the quotes alone create no field.
    pub(super) saw_empty_list: bool,
}

impl<'a> Expander<'a> {
    pub(super) fn new(host: &'a mut dyn Host, purpose: Purpose, tildes: Tildes) -> Self {
        Self { host, out: Buffer::new(purpose), tildes, saw_empty_list: false }
    }

    /// Appends the parts of a word, and marks their literal text with the mark `literal`.
    pub(super) fn parts(&mut self, parts: &[Part], literal: Mark) -> Result<()> {
        let mark = if literal == Mark::Quoted { Mark::Quoted } else { Mark::Expanded };
        for (index, part) in parts.iter().enumerate() {
            match part {
                Part::Literal(text) if literal != Mark::Quoted && text.contains(&b'~') => {
                    self.with_tildes(text, literal, index == 0, index + 1 == parts.len())
                }
                Part::Literal(text) => self.out.push(text, literal),
                Part::Quoted(text) => self.out.push_quoted(text),
                Part::DoubleQuoted(parts) => self.double_quoted(parts)?,
                Part::Parameter(parameter) => self.parameter(parameter, mark)?,
                Part::Command(commands) => self.out.push(&self.host.capture(commands)?, mark),
                Part::Backquoted(text) => self.out.push(&self.host.capture_text(text)?, mark),
                Part::Arithmetic(word) => self.out.push(&decimal(super::number(self.host, word)?), mark),
                Part::Process { commands, is_written } => {
                    self.out.push_quoted(&self.host.pipe_path(commands, *is_written)?)
                }
                Part::Array(elements) => self.array_as_text(elements)?,
                Part::Invalid(text) => return Err(Error::about(text, "bad substitution")),
            }
        }
        Ok(())
    }

    fn double_quoted(&mut self, parts: &[Part]) -> Result<()> {
        let length = self.out.bytes.len();
        let outer = std::mem::take(&mut self.saw_empty_list);
        self.parts(parts, Mark::Quoted)?;
        if self.out.bytes.len() == length && !self.saw_empty_list {
            self.out.push_quoted(b"");
        }
        self.saw_empty_list = outer;
        Ok(())
    }

    fn with_tildes(&mut self, text: &[u8], mark: Mark, starts_word: bool, ends_word: bool) {
        let mut at = 0;
        while let Some(&byte) = text.get(at) {
            let may_start = match (&text[..at], self.tildes) {
                _ if byte != b'~' => false,
                (_, Tildes::None) => false,
                ([], _) => starts_word,
                ([.., b':'], Tildes::Value | Tildes::Assignment) => true,
                ([name @ .., b'='], Tildes::Assignment) => starts_word && !name.contains(&b'='),
                _ => false,
            };
            match may_start.then(|| self.directory(&text[at..], ends_word)).flatten() {
                Some((directory, length)) => {
                    self.out.push_quoted(&directory);
                    at += length;
                }
                None => {
                    self.out.push(&[byte], mark);
                    at += 1;
                }
            }
        }
    }

    /// Returns the directory for a leading `~name`, and the length of that prefix.
    fn directory(&self, text: &[u8], ends_word: bool) -> Option<(Bytes, usize)> {
        let length = text.iter().position(|byte| b"/:".contains(byte)).or(ends_word.then_some(text.len()))?;
        Some((self.host.tilde(&text[1..length])?, length))
    }

    /// Expands an array literal to plain text. This is for a literal that is an ordinary argument instead of an
    /// assignment, as in `eval a=($b)`.
    fn array_as_text(&mut self, elements: &[Element]) -> Result<()> {
        self.out.push_quoted(b"(");
        for (index, element) in elements.iter().enumerate() {
            if index > 0 {
                self.out.push_quoted(b" ");
            }
            if let Some(subscript) = &element.subscript {
                self.out.push_quoted(b"[");
                self.parts(&subscript.parts, Mark::Quoted)?;
                self.out.push_quoted(if element.appends { b"]+=" } else { b"]=" });
            }
            self.parts(&element.value.parts, Mark::Quoted)?;
        }
        self.out.push_quoted(b")");
        Ok(())
    }
}
