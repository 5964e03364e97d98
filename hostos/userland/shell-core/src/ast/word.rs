//! Words and their parts. Only [`crate::expand`] looks inside.

use super::List;
use crate::Bytes;

/// A word before expansion.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Word {
    /// The source text of the word.
    pub text: Bytes,
    pub(crate) parts: Vec<Part>,
    /// The offsets in `text` of each unquoted `{`, and of each unquoted `,` or `}` after the first `{`.
    pub(crate) braces: Vec<usize>,
    /// Whether the word has the form `NAME=…`.
    pub(crate) is_assignment: bool,
}

impl Word {
    /// Returns the word's text if it has no quotes and no substitutions.
    pub fn literal(&self) -> Option<&[u8]> {
        match &self.parts[..] {
            [Part::Literal(text)] => Some(text),
            _ => None,
        }
    }

    /// Returns whether the word names a builtin whose arguments are parsed as assignments.
    pub(crate) fn is_declaration(&self) -> bool {
        matches!(
            self.literal(),
            Some(b"declare" | b"typeset" | b"local" | b"export" | b"readonly" | b"alias")
        )
    }
}

/// `NAME=VALUE` before a command, or alone.
#[derive(Debug)]
#[non_exhaustive]
pub struct Assignment {
    /// The name of the variable.
    pub name: String,
    pub(crate) element: Element,
}

/// An array element of the form `[SUBSCRIPT]+=VALUE`. Only the value is required.
#[derive(Debug, Default)]
pub(crate) struct Element {
    pub(crate) subscript: Option<Word>,
    pub(crate) appends: bool,
    pub(crate) value: Word,
}

#[derive(Debug)]
pub(crate) enum Part {
    Literal(Bytes),
    /// Text that is in single quotes or follows a backslash.
    Quoted(Bytes),
    DoubleQuoted(Vec<Part>),
    Parameter(Box<Parameter>),
    Command(List),
    Backquoted(Bytes),
    Arithmetic(Word),
    Process {
        commands: List,
        is_written: bool,
    },
    /// The parentheses of `a=(…)`.
    Array(Vec<Element>),
    /// A malformed `${…}`, which causes an error only when it is expanded.
    Invalid(Bytes),
}

#[derive(Debug, Default)]
pub(crate) struct Parameter {
    pub(crate) name: String,
    pub(crate) subscript: Option<Word>,
    pub(crate) is_indirect: bool,
    pub(crate) operator: Operator,
}

/// What `${…}` does with a value.
#[derive(Debug, Default)]
pub(crate) enum Operator {
    #[default]
    None,
    /// Takes the length: `${#a}`.
    Length,
    /// Lists an array's keys: `${!a[@]}`.
    Keys,
    /// Lists variable names: `${!prefix@}` and `${!prefix*}`.
    Names { is_joined: bool },
    /// Handles an unset or empty value, as in `${a:-word}`.
    Fallback { kind: Fallback, if_empty: bool, word: Word },
    /// Removes a prefix or suffix: `${a#pattern}` and `${a%pattern}`.
    Trim { is_suffix: bool, is_longest: bool, pattern: Word },
    /// Replaces matches: `${a/pattern/replacement}`.
    Replace { occurrence: Occurrence, pattern: Word, replacement: Word },
    /// Changes the case of letters. `sign` is `^`, `,` or `~`.
    Case { sign: u8, is_all: bool, pattern: Word },
    /// Takes a slice: `${a:offset:length}`.
    Slice { offset: Word, length: Option<Word> },
    /// Applies a transformation: `${a@LETTER}`.
    Transform(u8),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fallback {
    Default,
    Assign,
    Error,
    Alternative,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occurrence {
    First,
    All,
    Prefix,
    Suffix,
}
