//! Parses text into commands, by recursive descent over bytes.
//!
//! There is no separate tokenizer, because the meaning of a byte depends on the grammatical context. The parser
//! requests another line only if the command is incomplete. It must not read ahead, because the rest of the input may
//! be data for that command, or an archive.

mod alias;
mod compound;
mod condition;
mod cursor;
mod list;
mod parameter;
mod quoted;
mod redirect;
mod simple;
mod word;

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::ast::{Document, Element, List, Part, Word};
use crate::options::Flag;
use crate::{Bytes, Error, Result, State};

/// The reserved words.
pub const KEYWORDS: &[&str] = &[
    "if", "then", "else", "elif", "fi", "case", "esac", "for", "select", "while", "until", "do", "done",
    "in", "function", "time", "{", "}", "!", "[[", "]]", "coproc",
];

/// Where a script's lines come from, and the settings that affect how they are read.
pub trait Input {
    /// Returns the next line with its line break, or `None` at the end of input. `continues` is true if the line
    /// continues an unfinished command.
    fn line(&mut self, continues: bool) -> Option<Bytes>;

    /// Returns the replacement for a word at the start of a command.
    fn alias(&self, _name: &[u8]) -> Option<Bytes> {
        None
    }

    /// Returns whether extended patterns such as `@(…)` are allowed in words.
    fn has_extglob(&self) -> bool {
        true
    }

    /// Reports a problem after which reading continues.
    fn warn(&self, _message: &str) {}
}

impl Input for &[u8] {
    fn line(&mut self, _continues: bool) -> Option<Bytes> {
        let length = self.split_inclusive(|&byte| byte == b'\n').next()?.len();
        self.split_off(..length).map(<[u8]>::to_vec)
    }
}

/// The position in a script, between its commands.
#[derive(Default)]
#[non_exhaustive]
pub struct Reader {
    /// The lines of the current command, with aliases replaced.
    text: Bytes,
    at: usize,
    /// Where each line from the input starts in `text`.
    line_starts: Vec<usize>,
    earlier_lines: usize,
    aliases: Vec<alias::Replacement>,
}

impl Reader {
    /// A reader whose first line has this number.
    pub fn new(line: usize) -> Self {
        Self { earlier_lines: line.saturating_sub(1), ..Self::default() }
    }

    /// Parses commands up to the next line break that ends a command. Returns `None` at the end of the input.
    pub fn read(&mut self, input: &mut dyn Input) -> Result<Option<List>> {
        if self.is_drained() {
            *self = Self::new(self.earlier_lines + self.line_starts.len() + 1);
        }
        let commands = Parser::new(self, input).line();
        if commands.is_err() {
            self.at = self.text.len();
        }
        commands
    }

    /// Returns the current line number.
    pub fn line(&self) -> usize {
        self.earlier_lines + self.line_starts.partition_point(|&start| start <= self.at)
    }

    /// Returns whether all text taken from the input has been parsed.
    pub fn is_drained(&self) -> bool {
        self.at >= self.text.len()
    }
}

struct Parser<'a> {
    reader: &'a mut Reader,
    input: &'a mut dyn Input,
    is_at_end: bool,
    has_extglob: bool,
    is_in_substitution: bool,
    depth: usize,
    /// Here-documents whose text starts on the next line.
    documents: Vec<Rc<Document>>,
    failed_attempts: BTreeSet<usize>,
}

impl<'a> Parser<'a> {
    fn new(reader: &'a mut Reader, input: &'a mut dyn Input) -> Self {
        Self {
            has_extglob: input.has_extglob(),
            reader,
            input,
            is_at_end: false,
            is_in_substitution: false,
            depth: 0,
            documents: Vec::new(),
            failed_attempts: BTreeSet::new(),
        }
    }
}

/// Parses a whole text at once, without aliases.
pub fn script(text: &[u8]) -> Result<List> {
    whole(text, |parser| parser.list())
}

/// Parses a text as one word, in which blanks and operators are ordinary characters.
pub(crate) fn word(text: &[u8]) -> Result<Word> {
    whole(text, |parser| parser.word_until(word::End::Input))
}

/// Parses an array subscript as one word. In a subscript, `<(` is a comparison, not a process substitution.
pub(crate) fn subscript(text: &[u8]) -> Result<Word> {
    whole(text, |parser| parser.word_until(word::End::OneOf(b"")))
}

/// Parses a text in which only `$`, backquotes and backslashes are special.
pub(crate) fn template(text: &[u8], state: &State) -> Result<Vec<Part>> {
    whole(WithAliases { text, state }, |parser| parser.template())
}

struct WithAliases<'a> {
    text: &'a [u8],
    state: &'a State,
}

impl Input for WithAliases<'_> {
    fn line(&mut self, continues: bool) -> Option<Bytes> {
        self.text.line(continues)
    }

    fn alias(&self, name: &[u8]) -> Option<Bytes> {
        self.state.alias(name).cloned()
    }

    fn has_extglob(&self) -> bool {
        self.state.options.is_on(Flag::ExtGlob)
    }
}

/// Parses an array literal such as `(a b [k]=c)`.
pub(crate) fn array(text: &[u8]) -> Result<Vec<Element>> {
    whole(text, |parser| parser.array())
}

fn whole<T>(mut text: impl Input, rule: impl FnOnce(&mut Parser<'_>) -> Result<T>) -> Result<T> {
    let mut reader = Reader::default();
    let mut parser = Parser::new(&mut reader, &mut text);
    let parsed = rule(&mut parser).and_then(|parsed| match parser.peek() {
        None => Ok(parsed),
        Some(_) => Err(parser.unexpected()),
    });
    // The script around this text is well-formed, so the status is not that of a syntax error.
    parsed.map_err(|error| Error::new(error.message))
}
