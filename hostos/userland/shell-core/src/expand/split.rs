//! Splits fields according to `IFS`. A run of `IFS` whitespace counts as one separator. Every other `IFS` character
//! ends a field, even if the field is empty.

use std::ops::Range;

use super::buffer::{Buffer, Mark, Purpose};
use crate::{Bytes, Encoding, State};

pub(super) fn fields(state: &State, buffer: &Buffer) -> Vec<Range<usize>> {
    Splitter::new(state, buffer).collect()
}

/// Splits a line for `read` into at most `max_fields` fields, the last of which takes the rest. `escaped` lists the
/// offsets of the bytes that were escaped, and therefore cannot be separators.
pub fn split_line(state: &State, line: &[u8], escaped: &[usize], max_fields: usize) -> Vec<Bytes> {
    let mut buffer = Buffer::new(Purpose::Fields);
    buffer.push(line, Mark::Expanded);
    escaped.iter().for_each(|&at| buffer.marks[at] = Mark::Quoted);
    let mut splitter = Splitter::new(state, &buffer);
    let mut ranges: Vec<_> = splitter.by_ref().take(max_fields).collect();
    if splitter.at < line.len()
        && let Some(last) = ranges.last_mut()
    {
        last.end = (last.end..line.len()).rfind(|&at| !splitter.is_blank(at)).map_or(last.end, |at| at + 1);
    }
    ranges.into_iter().map(|range| line[range].to_vec()).collect()
}

struct Splitter<'a> {
    buffer: &'a Buffer,
    separators: &'a [u8],
    encoding: Encoding,
    at: usize,
}

impl<'a> Splitter<'a> {
    fn new(state: &'a State, buffer: &'a Buffer) -> Self {
        let separators = state.separators();
        let encoding = if separators.is_ascii() { Encoding::Bytes } else { state.encoding() };
        let mut splitter = Self { buffer, separators, encoding, at: 0 };
        splitter.skip_blanks();
        splitter
    }

    /// Returns the length of the separator at this position.
    fn separator(&self, at: usize) -> Option<usize> {
        let rest = &self.buffer.bytes[at..];
        match (self.buffer.marks.get(at)?, self.encoding) {
            (Mark::Boundary, _) => Some(1),
            (Mark::Expanded, Encoding::Bytes) => self.separators.contains(&rest[0]).then_some(1),
            (Mark::Expanded, encoding) => {
                encoding.chars(self.separators).find(|it| rest.starts_with(it)).map(<[u8]>::len)
            }
            (Mark::Literal | Mark::Quoted | Mark::Empty, _) => None,
        }
    }

    fn is_blank(&self, at: usize) -> bool {
        matches!(self.buffer.bytes.get(at), Some(b' ' | b'\t'..=b'\r')) && self.separator(at).is_some()
    }

    fn skip_blanks(&mut self) {
        while self.is_blank(self.at) {
            self.at += 1;
        }
    }
}

impl Iterator for Splitter<'_> {
    type Item = Range<usize>;

    fn next(&mut self) -> Option<Range<usize>> {
        let start = self.at;
        let length = self.buffer.bytes.len();
        let end = (start..length).find(|&at| self.separator(at).is_some()).unwrap_or(length);
        self.at = end;
        self.skip_blanks();
        self.at += self.separator(self.at).unwrap_or(0);
        self.skip_blanks();
        (start < length).then_some(start..end)
    }
}
