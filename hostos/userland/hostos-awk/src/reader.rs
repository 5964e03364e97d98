//! Reads records. Each record is returned as soon as it is complete, so that awk can follow a pipe.

use std::fs::File;
use std::io::{self, Read as _};
use std::ops::Range;
use std::rc::Rc;

use posix_regex::Regex;

use crate::split::find_nonempty;

const CHUNK: usize = 64 << 10;

/// The record terminator that `RS` selects.
#[derive(Clone)]
pub(crate) enum Terminator {
    Byte(u8),
    /// Records are separated by empty lines.
    Paragraph,
    Matching(Rc<Regex>),
}

pub(crate) struct Reader {
    file: File,
    buffer: Vec<u8>,
    /// The offset of the next record in `buffer`. The byte before it stays in the buffer, so that a `^` in `RS` matches
    /// only at the start of the file.
    start: usize,
    is_at_end: bool,
}

impl Reader {
    pub(crate) fn new(file: File) -> Self {
        Self { file, buffer: Vec::new(), start: 0, is_at_end: false }
    }

    /// Returns whether the next read may have to wait.
    pub(crate) fn is_drained(&self) -> bool {
        self.start == self.buffer.len()
    }

    /// Returns the next record, and the text that ended it.
    pub(crate) fn next(&mut self, terminator: &Terminator) -> io::Result<Option<(&[u8], &[u8])>> {
        let mut searched = 0;
        let end = loop {
            if matches!(terminator, Terminator::Paragraph) {
                self.start += newlines(&self.buffer[self.start..]);
            }
            if let Some(end) = self.find(terminator, self.start + searched)? {
                break end;
            }
            if self.is_at_end {
                if self.is_drained() {
                    return Ok(None);
                }
                let has_newline = matches!(terminator, Terminator::Paragraph) && self.buffer.ends_with(b"\n");
                break self.buffer.len() - usize::from(has_newline)..self.buffer.len();
            }
            searched = self.buffer.len() - self.start;
            self.fill()?;
        };
        let start = std::mem::replace(&mut self.start, end.end);
        Ok(Some((&self.buffer[start..end.start], &self.buffer[end])))
    }

    /// Finds the next terminator. The search for a single-byte terminator starts at `from`.
    fn find(&self, terminator: &Terminator, from: usize) -> io::Result<Option<Range<usize>>> {
        let buffer = &self.buffer[..];
        let found = match terminator {
            Terminator::Byte(byte) => {
                return Ok(buffer[from..]
                    .iter()
                    .position(|it| it == byte)
                    .map(|at| from + at..from + at + 1));
            }
            Terminator::Paragraph => {
                let at = buffer[self.start..]
                    .windows(2)
                    .position(|pair| pair == b"\n\n")
                    .map(|at| self.start + at);
                at.map(|at| at..at + newlines(&buffer[at..]))
            }
            Terminator::Matching(regex) => {
                find_nonempty(regex, buffer, self.start).map_err(io::Error::other)?
            }
        };
        // A terminator that reaches the end of the buffer may continue in the next read.
        Ok(found.filter(|found| self.is_at_end || found.end < buffer.len()))
    }

    fn fill(&mut self) -> io::Result<()> {
        self.buffer.drain(..self.start.saturating_sub(1));
        self.start = self.start.min(1);
        let length = self.buffer.len();
        self.buffer.resize(length + CHUNK, 0);
        let read = self.file.read(&mut self.buffer[length..]);
        self.buffer.truncate(length + read.as_ref().map_or(0, |count| *count));
        self.is_at_end = read? == 0;
        Ok(())
    }
}

fn newlines(text: &[u8]) -> usize {
    text.iter().take_while(|byte| **byte == b'\n').count()
}
