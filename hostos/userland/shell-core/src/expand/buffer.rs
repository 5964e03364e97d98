//! The buffer that holds a word during expansion. It records the origin of each byte.

use std::ops::Range;

use crate::{Bytes, quote};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mark {
    /// A byte that is unquoted in the script, and may be a wildcard.
    Literal,
    /// A byte from an unquoted substitution, which may be a wildcard or a separator.
    Expanded,
    Quoted,
    /// A placeholder for empty quotes, which preserve an empty field.
    Empty,
    /// A placeholder for the boundary between two elements of `"$@"`.
    Boundary,
}

/// How the result of an expansion will be used.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Fields,
    /// A single string for use as a pattern, with a record of which bytes were quoted.
    Pattern,
    /// A single string, with no record of which bytes were quoted.
    Text,
}

pub(super) struct Buffer {
    pub(super) bytes: Bytes,
    pub(super) marks: Vec<Mark>,
    pub(super) purpose: Purpose,
}

impl Buffer {
    pub(super) fn new(purpose: Purpose) -> Self {
        Self { bytes: Bytes::new(), marks: Vec::new(), purpose }
    }

    pub(super) fn push(&mut self, text: &[u8], mark: Mark) {
        self.bytes.extend_from_slice(text);
        if self.purpose != Purpose::Text {
            self.marks.resize(self.bytes.len(), mark);
        }
    }

    /// Appends quoted text. Even empty quoted text creates a field.
    pub(super) fn push_quoted(&mut self, text: &[u8]) {
        match text.is_empty() && self.purpose == Purpose::Fields {
            true => self.push(&[0], Mark::Empty),
            false => self.push(text, Mark::Quoted),
        }
    }

    pub(super) fn field(&self, range: Range<usize>) -> Field<'_> {
        Field { bytes: &self.bytes[range.clone()], marks: &self.marks[range] }
    }

    pub(super) fn whole(&self) -> Field<'_> {
        self.field(0..self.bytes.len())
    }
}

#[derive(Clone, Copy)]
pub(super) struct Field<'a> {
    bytes: &'a [u8],
    marks: &'a [Mark],
}

impl<'a> Field<'a> {
    /// Each byte, and whether it is quoted.
    pub(super) fn iter(self) -> impl Iterator<Item = (&'a u8, bool)> {
        let present = self.bytes.iter().zip(self.marks).filter(|(_, mark)| **mark != Mark::Empty);
        present.map(|(byte, mark)| (byte, *mark == Mark::Quoted))
    }

    pub(super) fn text(self) -> Bytes {
        if self.bytes.contains(&0) {
            self.iter().map(|(byte, _)| *byte).collect()
        } else {
            self.bytes.to_vec()
        }
    }

    pub(super) fn pattern(self) -> Bytes {
        let mut pattern = Bytes::with_capacity(self.bytes.len());
        for (&byte, is_quoted) in self.iter() {
            if is_quoted && byte.is_ascii_punctuation() && byte != b'/' {
                pattern.push(b'\\');
            }
            pattern.push(byte);
        }
        pattern
    }

    /// Converts the field to a regular expression by escaping its quoted special characters. Nothing is escaped inside
    /// brackets, where a backslash is an ordinary character.
    pub(super) fn regex(self) -> Bytes {
        let mut regex = Bytes::new();
        let mut at = 0;
        while let rest @ [first, after @ ..] = &self.bytes[at..] {
            let is_quoted = self.marks[at] == Mark::Quoted;
            let length = match first {
                b'[' if !is_quoted => 1 + posix_regex::brackets_length(after).unwrap_or(0),
                b'\\' if !is_quoted => rest.len().min(2),
                _ => 1,
            };
            regex.extend(quote::escape(&rest[..length], if is_quoted { b".[\\()*+?{|^$" } else { b"" }));
            at += length;
        }
        regex
    }
}
