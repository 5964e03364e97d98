//! The ways of splitting a text into fields.

use std::ops::Range;
use std::rc::Rc;

use posix_regex::{Encoding, Regex, SearchError};

#[derive(Clone)]
pub(crate) enum Splitter {
    /// Splits at runs of blanks and newlines, ignoring leading and trailing runs.
    Blanks,
    /// Splits at either of two bytes, which may be equal.
    Bytes(u8, u8),
    Characters,
    Separator(Rc<Regex>),
    /// Each match of `FPAT` is a field.
    Matches(Rc<Regex>),
    /// `FIELDWIDTHS`: for each field, how many characters to skip and how many to take.
    Widths(Rc<[(usize, usize)]>),
}

impl Splitter {
    /// Parses a value of `FIELDWIDTHS`, such as `2 1:3 *`.
    pub(crate) fn widths(list: &str) -> Option<Self> {
        let width = |word: &str| {
            let (skipped, taken) = word.split_once(':').unwrap_or(("0", word));
            Some((
                skipped.parse().ok()?,
                if taken == "*" { usize::MAX } else { taken.parse().ok().filter(|it| *it > 0)? },
            ))
        };
        list.split_whitespace().map(width).collect::<Option<_>>().map(Self::Widths)
    }

    /// Calls `field` with the byte range of each field. An empty text has no fields.
    pub(crate) fn split(
        &self,
        text: &[u8],
        encoding: Encoding,
        mut field: impl FnMut(Range<usize>),
    ) -> Result<(), SearchError> {
        let mut start = 0;
        let mut advance = |length: usize, gap: usize| {
            start += length + gap;
            start - length - gap..start - gap
        };
        match self {
            _ if text.is_empty() => {}
            Self::Blanks => {
                let parts = text.split(|byte| matches!(byte, b' ' | b'\t' | b'\n'));
                parts.map(|part| advance(part.len(), 1)).filter(|range| !range.is_empty()).for_each(field);
            }
            Self::Bytes(a, b) => {
                text.split(|byte| byte == a || byte == b).for_each(|part| field(advance(part.len(), 1)));
            }
            Self::Characters => encoding.chars(text).for_each(|part| field(advance(part.len(), 0))),
            Self::Separator(regex) => {
                while let Some(separator) = find_nonempty(regex, text, start)? {
                    field(start..separator.start);
                    start = separator.end;
                }
                field(start..text.len());
            }
            Self::Matches(regex) => {
                regex.captures_iter(text).try_for_each(|found| found.map(|found| field(found.whole())))?;
            }
            Self::Widths(widths) => {
                let length = |from: usize, count| {
                    encoding.chars(&text[from..]).take(count).map(<[u8]>::len).sum::<usize>()
                };
                for &(skipped, taken) in widths.iter() {
                    if start == text.len() {
                        break;
                    }
                    let first = start + length(start, skipped);
                    start = first + length(first, taken);
                    field(first..start);
                }
            }
        }
        Ok(())
    }
}

/// Finds the next non-empty match, because an empty match does not separate fields.
pub(crate) fn find_nonempty(
    regex: &Regex,
    text: &[u8],
    mut from: usize,
) -> Result<Option<Range<usize>>, SearchError> {
    loop {
        match regex.find_at(text, from)? {
            Some(found) if found.is_empty() => from = found.end + 1,
            found => return Ok(found),
        }
    }
}
