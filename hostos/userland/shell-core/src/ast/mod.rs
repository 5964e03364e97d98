//! Commands as the parser returns them.

mod word;

use std::cell::OnceCell;
use std::rc::Rc;

pub use word::{Assignment, Word};
pub(crate) use word::{Element, Fallback, Occurrence, Operator, Parameter, Part};

use crate::Bytes;

/// Commands that are separated by `;`, `&` or line breaks.
pub type List = Vec<Chain>;

/// Pipelines that are joined by `&&` and `||`.
#[derive(Debug)]
#[non_exhaustive]
pub struct Chain {
    /// At least one.
    pub pipelines: Vec<Pipeline>,
    /// It ends with `&`.
    pub is_background: bool,
}

/// Commands that are joined by `|`.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Pipeline {
    /// None after a lone `!` or `time`.
    pub commands: Vec<Rc<Command>>,
    /// True after `&&`, and false after `||`.
    pub needs_success: Option<bool>,
    /// It starts with `!`.
    pub is_negated: bool,
    /// It starts with `time`.
    pub is_timed: bool,
    /// It starts with `time -p`.
    pub has_posix_times: bool,
}

/// A simple or compound command.
#[derive(Debug)]
#[non_exhaustive]
pub struct Command {
    /// What it does.
    pub kind: Kind,
    /// In the order in which they apply.
    pub redirects: Vec<Redirect>,
    /// For `LINENO` and messages.
    pub line: usize,
}

/// The forms of a command.
#[derive(Debug)]
#[non_exhaustive]
pub enum Kind {
    /// `A=1 program argument`.
    Simple { assignments: Vec<Assignment>, words: Vec<Word> },
    /// `{ …; }`.
    Group(List),
    /// `( … )`.
    Subshell(List),
    /// Each branch is a condition and a body.
    If { branches: Vec<(List, List)>, otherwise: Option<List> },
    /// `while` or `until`.
    While { is_until: bool, condition: List, body: List },
    /// `for` or `select`.
    For { is_select: bool, name: Bytes, words: Vec<Word>, body: List },
    /// `for ((start; condition; step))`.
    ArithmeticFor { clauses: Box<[Word; 3]>, body: List },
    /// `case … esac`.
    Case { subject: Word, arms: Vec<Arm> },
    /// `(( … ))`.
    Arithmetic(Word),
    /// `[[ … ]]`.
    Test(Condition),
    /// The definition of a function.
    Function { name: Word, body: Rc<Command> },
    /// `coproc`.
    Coprocess { name: String, body: Rc<Command> },
}

/// An alternative of `case`.
#[derive(Debug)]
#[non_exhaustive]
pub struct Arm {
    /// One of them must match.
    pub patterns: Vec<Word>,
    /// May be empty.
    pub body: List,
    /// `;;`, `;&` or `;;&`.
    pub terminator: &'static str,
}

/// An expression of `[[ … ]]`.
#[derive(Debug)]
#[non_exhaustive]
pub enum Condition {
    /// `-LETTER WORD`.
    Unary(u8, Word),
    /// A comparison.
    Binary(Word, &'static str, Word),
    /// `!`.
    Not(Box<Condition>),
    /// In parentheses.
    Group(Box<Condition>),
    /// `&&`.
    All(Vec<Condition>),
    /// `||`.
    Any(Vec<Condition>),
}

/// A redirection.
#[derive(Debug)]
#[non_exhaustive]
pub struct Redirect {
    /// The descriptor that changes, unless there is a `variable`.
    pub descriptor: i32,
    /// The name in `{name}>file`.
    pub variable: Option<Bytes>,
    /// As it is written, such as `>>`.
    pub operator: &'static str,
    /// The word after the operator.
    pub target: Word,
    /// Of `<<` and `<<-`.
    pub document: Option<Rc<Document>>,
}

/// A here-document.
#[derive(Debug)]
#[non_exhaustive]
pub struct Document {
    pub(crate) delimiter: Bytes,
    pub(crate) is_quoted: bool,
    pub(crate) strips_tabs: bool,
    /// Set when the parser reaches the end of the line.
    pub(crate) body: OnceCell<Bytes>,
}
