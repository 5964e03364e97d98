//! Splits the input of `xargs` into items. It never waits for input beyond the end of an item, so each item is
//! available at once even if the producer is slow.

use std::io::{self, BufRead, Read as _};

use super::options::{Grouping, Options};

pub(super) struct Item {
    pub(super) text: Vec<u8>,
    /// Whether the item ends a line. A line with a trailing blank continues on the next line.
    pub(super) ends_line: bool,
}

pub(super) fn next(input: &mut impl BufRead, options: &Options) -> io::Result<Option<Item>> {
    let Some(delimiter) = options.delimiter else {
        return Ok(quoted(input, options)?.filter(|item| Some(&item.text) != options.end.as_ref()));
    };
    let mut text = Vec::new();
    let length = input.take(options.bytes as u64).read_until(delimiter, &mut text)?;
    if length == options.bytes {
        return Err(too_long(options));
    }
    text.pop_if(|last| *last == delimiter);
    Ok((length > 0).then_some(Item { text, ends_line: true }))
}

fn quoted(input: &mut impl BufRead, options: &Options) -> io::Result<Option<Item>> {
    let splits_at_blanks = !matches!(options.grouping, Grouping::Replace(_));
    let mut text = Vec::new();
    let mut has_begun = false;
    let mut quote = None;
    let mut bytes = input.bytes();
    while let Some(byte) = bytes.next().transpose()? {
        match byte {
            b' ' | b'\t'..=b'\r' if !has_begun => continue,
            b'\n' => break,
            _ if quote == Some(byte) => quote = None,
            _ if quote.is_some() => text.push(byte),
            b' ' | b'\t' if splits_at_blanks => return Ok(Some(Item { text, ends_line: false })),
            b'\'' | b'"' => quote = Some(byte),
            b'\\' => text.extend(bytes.next().transpose()?),
            _ => text.push(byte),
        }
        has_begun = true;
        if text.len() >= options.bytes {
            return Err(too_long(options));
        }
    }
    if quote.is_some() {
        return Err(io::Error::other(
            "a quote in the input is not closed; with -0 or -d, quotes are ordinary text",
        ));
    }
    Ok(has_begun.then_some(Item { text, ends_line: true }))
}

pub(super) fn too_long(options: &Options) -> io::Error {
    io::Error::other(format!("the command would be longer than {} bytes; -s sets this limit", options.bytes))
}
