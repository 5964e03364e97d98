//! The syntax tree of shell commands, as returned by the parser.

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
    /// The pipelines of the chain. Never empty.
    pub pipelines: Vec<Pipeline>,
    /// Whether the chain ends with `&`.
    pub is_background: bool,
}

/// Commands that are joined by `|`.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Pipeline {
    /// The commands of the pipeline. Empty after a lone `!` or `time`.
    pub commands: Vec<Rc<Command>>,
    /// The result that the previous pipeline must have: true after `&&`, and false after `||`.
    pub needs_success: Option<bool>,
    /// Whether the pipeline starts with `!`.
    pub is_negated: bool,
    /// Whether the pipeline starts with `time`.
    pub is_timed: bool,
    /// Whether the pipeline starts with `time -p`.
    pub has_posix_times: bool,
}

/// A simple or compound command.
#[derive(Debug)]
#[non_exhaustive]
pub struct Command {
    /// The kind of command, with its contents.
    pub kind: Kind,
    /// The redirections, in the order in which they apply.
    pub redirects: Vec<Redirect>,
    /// The line number, for `LINENO` and error messages.
    pub line: usize,
}

/// The forms of a command.
#[derive(Debug)]
#[non_exhaustive]
pub enum Kind {
    /// A simple command: `A=1 program argument`.
    Simple { assignments: Vec<Assignment>, words: Vec<Word> },
    /// A command group: `{ …; }`.
    Group(List),
    /// A subshell: `( … )`.
    Subshell(List),
    /// An `if` command. Each branch is a condition and a body.
    If { branches: Vec<(List, List)>, otherwise: Option<List> },
    /// A `while` or `until` loop.
    While { is_until: bool, condition: List, body: List },
    /// A `for` or `select` loop.
    For { is_select: bool, name: Bytes, words: Vec<Word>, body: List },
    /// An arithmetic loop: `for ((start; condition; step))`.
    ArithmeticFor { clauses: Box<[Word; 3]>, body: List },
    /// A `case … esac` command.
    Case { subject: Word, arms: Vec<Arm> },
    /// An arithmetic command: `(( … ))`.
    Arithmetic(Word),
    /// A conditional command: `[[ … ]]`.
    Test(Condition),
    /// The definition of a function.
    Function { name: Word, body: Rc<Command> },
    /// A `coproc` command.
    Coprocess { name: String, body: Rc<Command> },
}

/// An alternative of `case`.
#[derive(Debug)]
#[non_exhaustive]
pub struct Arm {
    /// The patterns, of which one must match.
    pub patterns: Vec<Word>,
    /// The commands to run. May be empty.
    pub body: List,
    /// The operator that ends the arm: `;;`, `;&` or `;;&`.
    pub terminator: &'static str,
}

/// An expression of `[[ … ]]`.
#[derive(Debug)]
#[non_exhaustive]
pub enum Condition {
    /// A unary test: `-LETTER WORD`.
    Unary(u8, Word),
    /// A comparison.
    Binary(Word, &'static str, Word),
    /// A negation with `!`.
    Not(Box<Condition>),
    /// A condition in parentheses.
    Group(Box<Condition>),
    /// Conditions joined by `&&`.
    All(Vec<Condition>),
    /// Conditions joined by `||`.
    Any(Vec<Condition>),
}

/// A redirection.
#[derive(Debug)]
#[non_exhaustive]
pub struct Redirect {
    /// The descriptor to redirect. Unused if `variable` is set.
    pub descriptor: i32,
    /// The name in `{name}>file`.
    pub variable: Option<Bytes>,
    /// The operator as written, such as `>>`.
    pub operator: &'static str,
    /// The word after the operator.
    pub target: Word,
    /// The here-document of `<<` or `<<-`.
    pub document: Option<Rc<Document>>,
}

/// A here-document.
#[derive(Debug)]
#[non_exhaustive]
pub struct Document {
    pub(crate) delimiter: Bytes,
    pub(crate) is_quoted: bool,
    pub(crate) strips_tabs: bool,
    /// The document's text, which is set when the parser reaches the end of the line.
    pub(crate) body: OnceCell<Bytes>,
}
