//! Reads one file line by line, and prints the selected lines with their context lines.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Seek as _, SeekFrom, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use posix_regex::Encoding;

use super::Grep;
use super::matcher::Matcher;

const LONGEST_LINE: usize = 1 << 30;

const MATCH_COLOUR: &str = "01;31";
const NAME_COLOUR: &str = "35";
const NUMBER_COLOUR: &str = "32";
const SEPARATOR_COLOUR: &str = "36";

/// An error during a search. After an input error, the remaining files are still searched.
pub(super) enum SearchError {
    Input(io::Error),
    Output(io::Error),
}

impl From<io::Error> for SearchError {
    fn from(error: io::Error) -> Self {
        Self::Input(error)
    }
}

#[derive(Clone, Default)]
struct Line {
    text: Vec<u8>,
    number: usize,
    offset: usize,
}

struct Lines {
    reader: BufReader<File>,
    end: u8,
    detects_binary: bool,
    /// Whether a NUL byte has been read while `detects_binary` is set. From then on NUL also ends a line, so that a
    /// disk image is not one long line.
    is_binary: bool,
    count: usize,
    offset: usize,
}

impl Lines {
    fn fill(&mut self) -> io::Result<()> {
        if self.reader.buffer().is_empty() {
            let bytes = self.reader.fill_buf()?;
            self.is_binary |= self.detects_binary && memchr::memchr(0, bytes).is_some();
        }
        Ok(())
    }

    fn consume(&mut self, length: usize) {
        self.reader.consume(length);
        self.offset += length;
    }

    /// Skips buffered lines up to the first line that may match.
    fn skip(&mut self, matcher: &Matcher) {
        let bytes = self.reader.buffer();
        if let Some(last) = memchr::memrchr(self.end, &bytes[..matcher.skippable(bytes)]) {
            self.count += memchr::memchr_iter(self.end, &bytes[..=last]).count();
            self.consume(last + 1);
        }
    }

    /// Reads the next line. Returns false at the end of the input.
    fn read(&mut self, line: &mut Line) -> io::Result<bool> {
        self.count += 1;
        line.number = self.count;
        line.offset = self.offset;
        line.text.clear();
        while line.text.len() <= LONGEST_LINE {
            self.fill()?;
            let bytes = self.reader.buffer();
            if bytes.is_empty() {
                return Ok(!line.text.is_empty());
            }
            let end = memchr::memchr2(self.end, if self.is_binary { 0 } else { self.end }, bytes);
            line.text.extend_from_slice(&bytes[..end.unwrap_or(bytes.len())]);
            self.consume(end.map_or(bytes.len(), |end| end + 1));
            if end.is_some() {
                return Ok(true);
            }
        }
        Err(io::Error::other("a line is longer than 1 GiB"))
    }
}

pub(super) struct Searcher<'a> {
    call: &'a Grep,
    matcher: Matcher,
    pub(super) out: BufWriter<File>,
    end: u8,
    has_colour: bool,
    has_printed: bool,
    /// The number of the line after the last printed line. If the next line to be printed has a different number, it
    /// starts a new group of context lines.
    adjacent: Option<usize>,
    /// Whether a line of this file was suppressed because it is not text.
    has_withheld: bool,
}

impl<'a> Searcher<'a> {
    pub(super) fn new(call: &'a Grep, matcher: Matcher, out: BufWriter<File>) -> Self {
        let end = if call.null_data { 0 } else { b'\n' };
        let has_colour = call.has_colour();
        Self { call, matcher, out, end, has_colour, has_printed: false, adjacent: None, has_withheld: false }
    }

    /// Searches a file, and returns whether any line was selected.
    pub(super) fn search(&mut self, file: File, name: &Path, shows_name: bool) -> Result<bool, SearchError> {
        self.adjacent = None;
        self.has_withheld = false;
        let mut lines = Lines {
            reader: BufReader::with_capacity(96 * 1024, file),
            end: self.end,
            detects_binary: !self.call.text && !self.call.null_data,
            is_binary: false,
            count: 0,
            offset: 0,
        };
        let count = self.select(&mut lines, shows_name.then_some(name))?;
        if self.call.max_count.is_some() {
            // Seek back, so that the next reader of standard input continues after the last line that was consumed.
            // This fails harmlessly on a pipe.
            let _ = lines.reader.stream_position().and_then(|at| lines.reader.seek(SeekFrom::Start(at)));
        }
        self.summarize(name, shows_name, count).map_err(SearchError::Output)?;
        Ok(count > 0)
    }

    fn select(&mut self, lines: &mut Lines, name: Option<&Path>) -> Result<u64, SearchError> {
        let call = self.call;
        let limit = call.max_count.and_then(|limit| u64::try_from(limit).ok()).unwrap_or(u64::MAX);
        let lines_before = call.before_context.unwrap_or(0);
        let mut before = VecDeque::new();
        let mut after = 0;
        let mut count = 0;
        let mut line = Line::default();
        while count < limit || after > 0 {
            if !call.invert_match && lines_before == 0 && after == 0 {
                lines.skip(&self.matcher);
            }
            if !lines.read(&mut line)? {
                break;
            }
            if lines.is_binary && call.skip_binary {
                return Ok(0);
            }
            if count < limit && self.matcher.is_match(&line.text)? != call.invert_match {
                count += 1;
                if call.needs_one_match() {
                    break;
                } else if call.count {
                    continue;
                } else if lines.is_binary {
                    self.has_withheld = true;
                    break;
                }
                for earlier in before.drain(..) {
                    self.print(&earlier, name, false).map_err(SearchError::Output)?;
                }
                self.print(&line, name, true).map_err(SearchError::Output)?;
                after = call.after_context.unwrap_or(0);
            } else if after > 0 {
                after -= 1;
                self.print(&line, name, false).map_err(SearchError::Output)?;
            } else if lines_before > 0 {
                if before.len() == lines_before {
                    before.pop_front();
                }
                before.push_back(line.clone());
            }
        }
        Ok(count)
    }

    fn summarize(&mut self, name: &Path, shows_name: bool, count: u64) -> io::Result<()> {
        let call = self.call;
        if call.needs_one_match() {
            if !call.quiet && call.files_with_matches == (count > 0) {
                self.paint(NAME_COLOUR, name.as_os_str().as_bytes())?;
                self.out.write_all(if call.null { b"\0" } else { b"\n" })?;
            }
        } else if call.count {
            if shows_name {
                self.print_name(name, b":")?;
            }
            writeln!(self.out, "{count}")?;
        }
        self.out.flush()?;
        if self.has_withheld && !call.skip_binary {
            eprintln!("grep: {}: binary file matches", name.display());
        }
        Ok(())
    }

    fn print(&mut self, line: &Line, name: Option<&Path>, is_selected: bool) -> io::Result<()> {
        let call = self.call;
        let must_be_utf8 = !call.text && !call.only_matching && self.matcher.encoding == Encoding::Utf8;
        if must_be_utf8 && str::from_utf8(&line.text).is_err() {
            self.has_withheld = true;
            return Ok(());
        }
        let has_groups = call.before_context.or(call.after_context).is_some() && !call.no_group_separator;
        if has_groups && self.has_printed && self.adjacent != Some(line.number) {
            self.paint(SEPARATOR_COLOUR, call.group_separator.as_bytes())?;
            self.out.write_all(b"\n")?;
        }
        self.has_printed = true;
        self.adjacent = Some(line.number + 1);
        let separator = if is_selected { b":" } else { b"-" };
        let shows_matches = (call.only_matching || self.has_colour) && is_selected != call.invert_match;
        let matches = if shows_matches { self.matcher.matches(&line.text)? } else { Vec::new() };
        if call.only_matching {
            for found in matches {
                self.print_prefix(name, line.number, line.offset + found.start, separator)?;
                self.paint(MATCH_COLOUR, &line.text[found])?;
                self.out.write_all(&[self.end])?;
            }
        } else {
            self.print_prefix(name, line.number, line.offset, separator)?;
            let mut printed = 0;
            for found in matches {
                self.out.write_all(&line.text[printed..found.start])?;
                printed = found.end;
                self.paint(MATCH_COLOUR, &line.text[found])?;
            }
            self.out.write_all(&line.text[printed..])?;
            self.out.write_all(&[self.end])?;
        }
        if call.line_buffered { self.out.flush() } else { Ok(()) }
    }

    fn print_prefix(
        &mut self,
        name: Option<&Path>,
        number: usize,
        offset: usize,
        separator: &[u8],
    ) -> io::Result<()> {
        let call = self.call;
        if let Some(name) = name {
            self.print_name(name, separator)?;
        }
        for value in
            [call.line_number.then_some(number), call.byte_offset.then_some(offset)].into_iter().flatten()
        {
            self.paint(NUMBER_COLOUR, value.to_string().as_bytes())?;
            self.paint(SEPARATOR_COLOUR, separator)?;
        }
        let has_prefix = name.is_some() || call.line_number || call.byte_offset;
        if has_prefix && call.initial_tab { self.out.write_all(b"\t") } else { Ok(()) }
    }

    fn print_name(&mut self, name: &Path, separator: &[u8]) -> io::Result<()> {
        self.paint(NAME_COLOUR, name.as_os_str().as_bytes())?;
        if self.call.null { self.out.write_all(b"\0") } else { self.paint(SEPARATOR_COLOUR, separator) }
    }

    fn paint(&mut self, colour: &str, text: &[u8]) -> io::Result<()> {
        if !self.has_colour {
            return self.out.write_all(text);
        }
        write!(self.out, "\x1b[{colour}m\x1b[K")?;
        self.out.write_all(text)?;
        self.out.write_all(b"\x1b[m\x1b[K")
    }
}
