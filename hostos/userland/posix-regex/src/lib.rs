//! POSIX regular expressions with GNU's extensions, for `sed`, `awk` and the shell's `=~`.
//!
//! Perl-style engines read brackets differently and stop at the first alternative that matches. This engine finds the
//! leftmost-longest match. If several matches are equally long, groups are filled greedily from the left, as in glibc.
//! Patterns and texts are bytes, which need not be valid UTF-8.
//!
//! A pattern is parsed (`parse`), compiled to instructions (`compile`) and run (`search`). Without back-references, a
//! search takes time proportional to the text's length times the pattern's length. The caller must decode escapes such
//! as `\n` before compiling a pattern.

mod compile;
mod encoding;
mod parse;
mod search;
mod set;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::ops::Range;

pub use encoding::Encoding;

/// The dialect of a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Syntax {
    /// Basic regular expressions such as `\(a\|b\)\{2\}`, as in `sed`.
    Basic,
    /// Extended regular expressions such as `(a|b){2}`, as in `sed -E`.
    Extended,
    /// awk's variant of the extended syntax: a backslash also escapes in brackets, `\y` is a word boundary, there are
    /// no back-references, and a misplaced operator is a literal.
    Awk,
}

/// How to read a pattern.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Options {
    /// The dialect of the pattern.
    pub syntax: Syntax,
    /// The encoding of the pattern and of the searched text.
    pub encoding: Encoding,
    /// Whether letters also match in the other case.
    pub ignore_case: bool,
    /// The byte that separates lines in multi-line matching. `^` also matches after this byte, and `$` before it. `.`
    /// and negated sets such as `[^a]` do not match it.
    pub line_separator: Option<u8>,
}

impl Options {
    /// Creates options for case-sensitive matching that treats the text as one line.
    pub fn new(syntax: Syntax, encoding: Encoding) -> Self {
        Self { syntax, encoding, ignore_case: false, line_separator: None }
    }
}

/// Why a pattern is not valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PatternError {
    #[error("unmatched `{0}`")]
    Unmatched(char),
    #[error("trailing backslash")]
    TrailingBackslash,
    #[error("a repetition has nothing to repeat")]
    NothingToRepeat,
    #[error("invalid count in braces; write MIN,MAX, both up to {}", parse::MAX_COUNT)]
    Count,
    #[error("invalid range in brackets")]
    Range,
    #[error("unknown character class or collating element `{0}`")]
    Class(String),
    #[error("character class syntax is [[:space:]], not [:space:]")]
    BareClass,
    #[error("back-reference \\{0} has no group")]
    BackReference(usize),
    #[error("nested more than {} levels deep", parse::MAX_DEPTH)]
    TooDeep,
    #[error("too large: more than {} steps with its repetitions written out", compile::MAX_STEPS)]
    TooLarge,
}

/// A search was given up, because it would have used more memory than its limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the regular expression needs too much memory for this text; simplify its repeated groups")]
#[non_exhaustive]
pub struct SearchError;

/// A compiled pattern.
#[derive(Debug)]
pub struct Regex {
    program: compile::Program,
    scratch: RefCell<search::Scratch>,
}

impl Regex {
    /// Compiles `pattern`.
    pub fn new(pattern: &[u8], options: Options) -> Result<Self, PatternError> {
        let (node, groups) = parse::parse(pattern, options)?;
        Ok(Self { program: compile::compile(&node, groups, options)?, scratch: RefCell::default() })
    }

    /// Returns the number of groups in parentheses.
    pub fn groups(&self) -> usize {
        self.program.groups
    }

    /// Returns whether the pattern matches. This is faster than finding the match, because any match ends the search.
    pub fn is_match(&self, text: &[u8]) -> Result<bool, SearchError> {
        search::search(&self.program, &mut self.scratch.borrow_mut(), text, 0, search::Goal::Any)
    }

    /// Returns the first match that starts at or after `from`. Anchors see the whole text.
    pub fn find_at(&self, text: &[u8], from: usize) -> Result<Option<Range<usize>>, SearchError> {
        let mut scratch = self.scratch.borrow_mut();
        let found = search::search(&self.program, &mut scratch, text, from, search::Goal::Longest)?;
        Ok(found.then(|| scratch.best[0]..scratch.best[1]))
    }

    /// Finds the first match at or after `from`, together with its groups.
    pub fn captures_at(&self, text: &[u8], from: usize) -> Result<Option<Captures>, SearchError> {
        Ok(self.find_at(text, from)?.map(|_| Captures { offsets: self.scratch.borrow().best.clone() }))
    }

    /// Returns the matches that a global substitution replaces. The matches do not overlap, and an empty match never
    /// directly follows another match.
    pub fn captures_iter(&self, text: &[u8]) -> impl Iterator<Item = Result<Captures, SearchError>> {
        let mut from = 0;
        let mut last_end = None;
        std::iter::from_fn(move || {
            while from <= text.len() {
                let start = std::mem::replace(&mut from, usize::MAX);
                let captures = match self.captures_at(text, start) {
                    Ok(found) => found?,
                    Err(error) => return Some(Err(error)),
                };
                let whole = captures.whole();
                from = whole.end;
                if whole.is_empty() {
                    from +=
                        self.program.options.encoding.first(&text[from..]).map_or(1, |(_, length)| length);
                }
                if last_end.replace(whole.end) != Some(whole.end) {
                    return Some(Ok(captures));
                }
            }
            None
        })
    }
}

/// Where a match and its groups are in the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Captures {
    offsets: Vec<usize>,
}

impl Captures {
    /// Returns the match itself, which is also group 0.
    pub fn whole(&self) -> Range<usize> {
        self.offsets[0]..self.offsets[1]
    }

    /// Returns the range of a group, or `None` if the group did not take part in the match.
    pub fn get(&self, group: usize) -> Option<Range<usize>> {
        search::group(&self.offsets, group)
    }
}

/// Returns the length of a bracket expression, or `None` if it is not closed. `text` starts after the opening bracket,
/// and the length includes the closing bracket. Callers use this to find the end of a pattern or to quote parts of it.
pub fn brackets_length(text: &[u8]) -> Option<usize> {
    let mut at = usize::from(text.starts_with(b"^"));
    at += usize::from(text[at..].starts_with(b"]"));
    loop {
        at += match &text[at..] {
            [] => return None,
            [b']', ..] => return Some(at + 1),
            [b'[', kind @ (b':' | b'.' | b'='), inner @ ..] => {
                4 + inner.windows(2).position(|pair| pair == [*kind, b']'])?
            }
            _ => 1,
        };
    }
}

/// Returns the predicate for a character class such as `alpha`. This is for other pattern languages that also support
/// `[[:alpha:]]`.
pub fn character_class(name: &[u8]) -> Option<fn(char) -> bool> {
    set::class(name)
}
