//! A parsed script: a flat list of commands, in which blocks and labels have become jumps.

use std::path::PathBuf;

use posix_regex::Regex;

use crate::substitute::Substitution;

#[derive(Default)]
pub(crate) struct Script {
    pub(crate) commands: Vec<Command>,
    /// The output files of `w`, `W` and `s///w`, without duplicates. They are truncated before the first line is read.
    pub(crate) outputs: Vec<PathBuf>,
}

pub(crate) struct Command {
    pub(crate) first: Option<Address>,
    pub(crate) last: Option<RangeEnd>,
    pub(crate) is_negated: bool,
    pub(crate) action: Action,
}

/// A regular expression. `None` stands for `//`, which reuses the last expression.
pub(crate) type Pattern = Option<Box<Regex>>;

pub(crate) enum Address {
    Line(u64),
    /// `first~step`: every `step`th line, starting at `first`.
    Every {
        first: u64,
        step: u64,
    },
    /// `$`: the last line.
    Last,
    Matching(Pattern),
}

pub(crate) enum RangeEnd {
    At(Address),
    /// `+count`: the range ends `count` lines after its start.
    After(u64),
    /// `~divisor`: the range ends at a line number that is a multiple of `divisor`.
    Multiple(u64),
}

pub(crate) enum Action {
    /// `{` starts a block. Holds the index of the command after the matching `}`.
    Block(usize),
    /// A jump. `when` is `None` for `b`, true for `t` (jump after a substitution), and false for `T`.
    Jump { target: usize, when: Option<bool> },
    /// `a` appends text, which includes its final newline.
    Append(Vec<u8>),
    /// `i` inserts text before the line.
    Insert(Vec<u8>),
    /// `c` replaces the selected lines with text.
    Change(Vec<u8>),
    /// `d` deletes the pattern space.
    Delete,
    /// `D` deletes the first line of the pattern space.
    DeleteFirstLine,
    /// `e` runs a shell command, or the pattern space if the command is empty.
    Execute(Vec<u8>),
    /// `F` prints the name of the input file.
    PrintFileName,
    /// `=` prints the line number.
    PrintLineNumber,
    /// `g` copies the hold space to the pattern space. `G` appends instead of replacing.
    Get { appends: bool },
    /// `h` copies the pattern space to the hold space. `H` appends instead of replacing.
    Hold { appends: bool },
    /// `x` swaps the pattern space and the hold space.
    Exchange,
    /// `l` prints the pattern space with escapes.
    List { width: usize },
    /// `n` reads the next line into the pattern space, and `N` appends it.
    Next { appends: bool },
    /// `p` and `P` print the pattern space. `w` and `W` write it to `file`, an index into [`Script::outputs`].
    Print { file: Option<usize>, first_line_only: bool },
    /// `q` prints the pattern space and exits, and `Q` exits without printing.
    Quit { code: u8, prints: bool },
    /// `r` appends the contents of a file.
    AppendFile(PathBuf),
    /// `0r` inserts a file before the first line.
    InsertFile(PathBuf),
    /// `R` appends the next line of a file.
    AppendLine(PathBuf),
    /// `s` replaces matches of a regular expression.
    Substitute(Substitution),
    /// `y` translates characters.
    Translate(Vec<(Vec<u8>, Vec<u8>)>),
    /// `z` empties the pattern space.
    Clear,
}
