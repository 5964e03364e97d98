//! Splits a Dockerfile into logical lines, handling parser directives, comments and line continuations.

use std::ops::RangeInclusive;

use super::ParseError;
use super::heredoc::{self, Heredoc};

/// The text of one instruction, with its continuation lines joined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    pub text: String,
    /// The number of the first physical line, starting at 1.
    pub number: usize,
}

/// A Dockerfile split into logical lines, before its instructions are parsed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lines {
    pub lines: Vec<Line>,
    pub escape: char,
    /// Warnings for the user, each a complete line.
    pub warnings: Vec<String>,
}

/// Splits the text into logical lines. A here-document is an error, because a [`Line`] cannot represent it.
pub fn split(text: &str) -> Result<Lines, ParseError> {
    let Blocks { blocks, escape, warnings, .. } = blocks(text)?;
    let line = |block: Block| match block.heredocs.is_empty() {
        true => Ok(Line { text: block.text, number: *block.lines.start() }),
        false => Err(ParseError::at(*block.lines.start(), "here-documents are not supported here")),
    };
    Ok(Lines { lines: blocks.into_iter().map(line).collect::<Result<_, _>>()?, escape, warnings })
}

/// One instruction with its here-documents.
pub(super) struct Block {
    pub text: String,
    /// The range of physical lines, starting at 1.
    pub lines: RangeInclusive<usize>,
    pub heredocs: Vec<Heredoc>,
    /// Whether the instruction starts a here-document that never ends. The instruction is then parsed without
    /// here-documents.
    unterminated: bool,
}

pub(super) struct Blocks {
    pub blocks: Vec<Block>,
    pub escape: char,
    pub warnings: Vec<String>,
}

pub(super) fn blocks(text: &str) -> Result<Blocks, ParseError> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut directives = Directives { escape: '\\', seen: Vec::new(), open: true };
    let mut blocks = Vec::new();
    let mut warnings = Vec::new();
    let mut physical = text.lines().enumerate();
    while let Some((at, raw)) = physical.next() {
        directives.read(raw)?;
        let first = without_comment(raw.trim_start());
        let (mut joined, mut open) = continued(first, directives.escape);
        if joined.is_empty() && !open {
            continue;
        }
        let mut empty_continuation = false;
        let mut last = at;
        while open {
            let Some((at, raw)) = physical.next() else { break };
            last = at;
            if raw.trim_start().starts_with('#') {
                continue;
            }
            if raw.trim().is_empty() {
                empty_continuation = true;
                continue;
            }
            let (piece, more) = continued(raw, directives.escape);
            joined.push_str(&piece);
            open = more;
        }
        if empty_continuation {
            warnings.push(format!("[WARNING]: Empty continuation line found in:\n    {joined}"));
        }
        let text = joined.trim().to_owned();
        if text.is_empty() {
            continue;
        }
        let mut heredocs = heredoc::announced(&text);
        let mut unterminated = false;
        let mut ahead = physical.clone();
        let mut lines = ahead.by_ref().map(|(_, raw)| raw);
        match heredocs.iter_mut().map(|heredoc| heredoc.read(&mut lines)).sum::<Option<usize>>() {
            Some(count) => {
                physical = ahead;
                last += count;
            }
            None => unterminated = heredocs.drain(..).any(|heredoc| !heredoc.spaced),
        }
        blocks.push(Block { text, lines: at + 1..=last + 1, heredocs, unterminated });
    }
    if !warnings.is_empty() {
        warnings.push("[WARNING]: Empty continuation lines will become errors in a future release.".into());
    }
    if blocks.is_empty() {
        return Err(ParseError::whole("file with no instructions"));
    }
    Ok(Blocks { blocks, escape: directives.escape, warnings })
}

/// Returns the lines of the first instruction with an unterminated here-document. Only the classic builder accepts such
/// an instruction.
pub(crate) fn unterminated(text: &str) -> Option<RangeInclusive<usize>> {
    blocks(text).ok()?.blocks.into_iter().find(|block| block.unterminated).map(|block| block.lines)
}

/// The frontend that `# syntax=` names, and the number of that line.
pub(crate) fn syntax(text: &str) -> Option<(&str, usize)> {
    let lines = text.strip_prefix('\u{feff}').unwrap_or(text).lines().zip(1..);
    lines
        .skip_while(|(line, number)| *number == 1 && line.starts_with("#!"))
        .map_while(|(line, number)| Some((directive(line)?, number)))
        .take_while(|((name, _), _)| DIRECTIVES.contains(&name.as_str()))
        .find(|((name, _), _)| name == "syntax")
        .and_then(|((_, value), number)| Some((value.split_whitespace().next()?, number)))
}

fn without_comment(line: &str) -> &str {
    if line.starts_with('#') { "" } else { line }
}

/// Returns the line without its continuation mark, and whether the line had such a mark.
fn continued(line: &str, escape: char) -> (String, bool) {
    let trimmed = line.trim_end_matches([' ', '\t', '\r']);
    match trimmed.strip_suffix(escape) {
        // A doubled escape character is a literal, and does not continue the line.
        Some(rest) if !rest.ends_with(escape) => (rest.to_owned(), true),
        _ => (line.trim_end_matches('\r').to_owned(), false),
    }
}

/// The parser directives allowed at the top of a Dockerfile, before any other comment. `check` configures BuildKit's
/// linter and has no effect here.
const DIRECTIVES: [&str; 3] = ["syntax", "escape", "check"];

struct Directives {
    escape: char,
    seen: Vec<String>,
    /// Whether directives are still accepted, which is the case only at the very top of the file.
    open: bool,
}

impl Directives {
    fn read(&mut self, line: &str) -> Result<(), ParseError> {
        if !self.open {
            return Ok(());
        }
        let Some((name, value)) = directive(line) else {
            self.open = false;
            return Ok(());
        };
        if !DIRECTIVES.contains(&name.as_str()) {
            self.open = false;
            return Ok(());
        }
        if self.seen.contains(&name) {
            return Err(ParseError::whole(format!("only one {name} parser directive can be used")));
        }
        if name == "escape" {
            self.escape = match value {
                "\\" => '\\',
                "`" => '`',
                other => {
                    let reason = format!("invalid escape token '{other}' does not match ` or \\");
                    return Err(ParseError::whole(reason));
                }
            };
        }
        self.seen.push(name);
        Ok(())
    }
}

/// Parses a line of the form `# name = value`.
fn directive(line: &str) -> Option<(String, &str)> {
    let (name, value) = line.trim().strip_prefix('#')?.split_once('=')?;
    let name = name.trim();
    let value = value.trim();
    let fits = name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric());
    (fits && !value.is_empty()).then(|| (name.to_ascii_lowercase(), value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(text: &str) -> Vec<String> {
        split(text).expect("parses").lines.into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn lines_join_as_dockers() {
        assert_eq!(texts("FROM a\nRUN echo a\\\n# c\n  b\n"), ["FROM a", "RUN echo a  b"]);
        assert_eq!(texts("# escape=`\nFROM a\nRUN dir c:\\`\n x"), ["FROM a", "RUN dir c:\\ x"]);
        assert_eq!(texts("\n  # x\n  FROM a \r\nCMD b"), ["FROM a", "CMD b"]);
        assert_eq!(texts("FROM a\nRUN dir c:\\\\\nCMD b"), ["FROM a", "RUN dir c:\\\\", "CMD b"]);
        assert_eq!(texts("FROM a\nCMD a \\\n\\\n b"), ["FROM a", "CMD a  b"]);
        assert_eq!(
            texts("# syntax=x\n# check=skip=all\n# escape=`\nFROM a\nRUN a `\n b"),
            ["FROM a", "RUN a  b"]
        );
        let odd = split("FROM bb\nCMD a \\\n\n b\n").expect("parses");
        assert_eq!(odd.lines[1].text, "CMD a  b");
        assert_eq!(odd.warnings[0], "[WARNING]: Empty continuation line found in:\n    CMD a  b");
    }

    #[test]
    fn what_cannot_be_is_refused() {
        assert!(split("# escape=x\nFROM a").is_err());
        assert!(split("# syntax=x\n# syntax=y\nFROM a").is_err());
        assert!(split("# other=x\n# escape=x\nFROM a").is_ok(), "a plain comment ends the directives");
        assert!(split("# nothing\n").is_err());
        assert!(split("FROM a\nRUN <<EOF\necho\nEOF\n").is_err());
        assert!(split("FROM a\nRUN cat <<EOF\n").is_ok());
    }
}
