//! A parsed script: a flat list of commands, in which blocks and labels have become jumps.

use std::path::PathBuf;

use posix_regex::Regex;

use crate::substitute::Substitution;

#[derive(Default)]
pub(crate) struct Script {
    pub(crate) commands: Vec<Command>,
    /// The files of `w`, `W` and `s///w`, each once. They are emptied before the first line is read.
    pub(crate) outputs: Vec<PathBuf>,
}

pub(crate) struct Command {
    pub(crate) first: Option<Address>,
    pub(crate) last: Option<RangeEnd>,
    pub(crate) is_negated: bool,
    pub(crate) action: Action,
}

/// None is `//`: the expression that was used last.
pub(crate) type Pattern = Option<Box<Regex>>;

pub(crate) enum Address {
    Line(u64),
    /// `first~step`
    Every {
        first: u64,
        step: u64,
    },
    /// `$`
    Last,
    Matching(Pattern),
}

pub(crate) enum RangeEnd {
    At(Address),
    /// `+count`
    After(u64),
    /// `~divisor`
    Multiple(u64),
}

pub(crate) enum Action {
    /// `{`, with the index of the command behind its `}`.
    Block(usize),
    /// `b`; or `t` and `T`, which jump if whether there was a substitution equals `when`.
    Jump { target: usize, when: Option<bool> },
    /// `a`. Texts end with their newline.
    Append(Vec<u8>),
    /// `i`
    Insert(Vec<u8>),
    /// `c`
    Change(Vec<u8>),
    /// `d`
    Delete,
    /// `D`
    DeleteFirstLine,
    /// `e`; without a command it runs the pattern space.
    Execute(Vec<u8>),
    /// `F`
    PrintFileName,
    /// `=`
    PrintLineNumber,
    /// `g` and `G`
    Get { appends: bool },
    /// `h` and `H`
    Hold { appends: bool },
    /// `x`
    Exchange,
    /// `l`
    List { width: usize },
    /// `n` and `N`
    Next { appends: bool },
    /// `p` and `P`; or `w` and `W`, with an index of [`Script::outputs`].
    Print { file: Option<usize>, first_line_only: bool },
    /// `q` and `Q`
    Quit { code: u8, prints: bool },
    /// `r`
    AppendFile(PathBuf),
    /// `0r`
    InsertFile(PathBuf),
    /// `R`
    AppendLine(PathBuf),
    /// `s`
    Substitute(Substitution),
    /// `y`
    Translate(Vec<(Vec<u8>, Vec<u8>)>),
    /// `z`
    Clear,
}
