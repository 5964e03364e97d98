//! Compares two texts, and writes the differences in the normal or the unified format. It supports the `diff` options
//! that ignore some differences.

use std::ops::Range;

use posix_regex::{Encoding, Regex};
use similar::{Algorithm, DiffTag};

/// The kinds of differences to ignore.
#[derive(Debug, Default)]
pub(super) struct Ignored {
    pub(super) case: bool,
    pub(super) all_space: bool,
    pub(super) space_change: bool,
    pub(super) trailing_space: bool,
    pub(super) carriage_return: bool,
    pub(super) blank_lines: bool,
    pub(super) patterns: Vec<Regex>,
}

impl Ignored {
    pub(super) fn is_any(&self) -> bool {
        self.case || self.is_space() || self.carriage_return || self.blank_lines || !self.patterns.is_empty()
    }

    fn is_space(&self) -> bool {
        self.all_space || self.space_change || self.trailing_space
    }

    /// Normalizes a line for comparison.
    fn key(&self, line: &[u8]) -> Vec<u8> {
        let line = if self.is_space() { line.trim_ascii_end() } else { line };
        let mut key = if self.case { Encoding::Bytes.to_lower(line) } else { line.to_vec() };
        if self.all_space {
            key.retain(|byte| !byte.is_ascii_whitespace());
        } else if self.space_change {
            key.iter_mut().filter(|byte| byte.is_ascii_whitespace()).for_each(|byte| *byte = b' ');
            key.dedup_by(|a, b| *a == b' ' && *b == b' ');
        }
        key
    }

    fn lines(&self, text: &[u8]) -> Vec<Vec<u8>> {
        let line = |line: &[u8]| match line.strip_suffix(b"\r\n") {
            Some(text) if self.carriage_return => [text, b"\n"].concat(),
            _ => line.to_vec(),
        };
        text.split_inclusive(|byte| *byte == b'\n').map(line).collect()
    }

    fn covers(&self, line: &[u8]) -> bool {
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        self.blank_lines && self.key(line).is_empty()
            || self.patterns.iter().any(|it| it.is_match(line) == Ok(true))
    }
}

struct Change {
    old: Range<usize>,
    new: Range<usize>,
    counts: bool,
}

pub(super) struct Difference {
    old: Vec<Vec<u8>>,
    new: Vec<Vec<u8>>,
    changes: Vec<Change>,
}

impl Difference {
    /// Compares two texts. Returns `None` if they are equal apart from ignored differences.
    pub(super) fn of(old: &[u8], new: &[u8], ignored: &Ignored) -> Option<Self> {
        let old = ignored.lines(old);
        let new = ignored.lines(new);
        let keys = |lines: &[Vec<u8>]| lines.iter().map(|line| ignored.key(line)).collect::<Vec<_>>();
        let steps = similar::capture_diff_slices(Algorithm::Myers, &keys(&old), &keys(&new));
        let mut changes = Vec::new();
        // Positions are counted here: the crate's are not reliable for the side that a step does not touch.
        let mut from = 0..0;
        let mut to = 0..0;
        for run in steps.chunk_by(|a, b| a.tag() != DiffTag::Equal && b.tag() != DiffTag::Equal) {
            from = from.end..from.end + run.iter().map(|step| step.old_range().len()).sum::<usize>();
            to = to.end..to.end + run.iter().map(|step| step.new_range().len()).sum::<usize>();
            if run[0].tag() != DiffTag::Equal {
                let counts =
                    !old[from.clone()].iter().chain(&new[to.clone()]).all(|line| ignored.covers(line));
                changes.push(Change { old: from.clone(), new: to.clone(), counts });
            }
        }
        changes.iter().any(|change| change.counts).then_some(Self { old, new, changes })
    }

    pub(super) fn normal(&self) -> Vec<u8> {
        let span = |lines: &Range<usize>| match lines.len() {
            0 | 1 => lines.end.to_string(),
            _ => format!("{},{}", lines.start + 1, lines.end),
        };
        let mut out = Vec::new();
        for Change { old, new, .. } in self.changes.iter().filter(|change| change.counts) {
            let (letter, divider) = match (old.len(), new.len()) {
                (0, _) => ('a', ""),
                (_, 0) => ('d', ""),
                _ => ('c', "---\n"),
            };
            out.extend(format!("{}{letter}{}\n", span(old), span(new)).bytes());
            write(&mut out, "< ", &self.old[old.clone()]);
            out.extend(divider.bytes());
            write(&mut out, "> ", &self.new[new.clone()]);
        }
        out
    }

    /// Formats a unified diff, without the two header lines that name the files.
    pub(super) fn unified(&self, context: usize) -> Vec<u8> {
        let span = |start: usize, end: usize| match end - start {
            0 => format!("{start},0"),
            1 => end.to_string(),
            length => format!("{},{length}", start + 1),
        };
        let mut out = Vec::new();
        let hunks = self.changes.chunk_by(|a, b| b.old.start - a.old.end <= context.saturating_mul(2));
        for hunk in hunks.filter(|hunk| hunk.iter().any(|change| change.counts)) {
            let first = &hunk[0];
            let last = &hunk[hunk.len() - 1];
            let before = context.min(first.old.start);
            let after = context.min(self.old.len() - last.old.end);
            let mut at = first.old.start - before;
            let new = span(first.new.start - before, last.new.end + after);
            out.extend(format!("@@ -{} +{new} @@\n", span(at, last.old.end + after)).bytes());
            for change in hunk {
                write(&mut out, " ", &self.old[at..change.old.start]);
                write(&mut out, "-", &self.old[change.old.clone()]);
                write(&mut out, "+", &self.new[change.new.clone()]);
                at = change.old.end;
            }
            write(&mut out, " ", &self.old[at..at + after]);
        }
        out
    }
}

fn write(out: &mut Vec<u8>, prefix: &str, lines: &[Vec<u8>]) {
    for line in lines {
        out.extend(prefix.bytes());
        out.extend(line);
        if !line.ends_with(b"\n") {
            out.extend(b"\n\\ No newline at end of file\n");
        }
    }
}
