//! The syntax tree of an awk program, in which names have been resolved to indices.

use std::rc::Rc;

use posix_regex::Regex;

use crate::value::{Text, Value};

#[derive(Default)]
pub(crate) struct Program {
    pub(crate) begin: Block,
    pub(crate) begin_file: Block,
    pub(crate) rules: Vec<Rule>,
    pub(crate) end_file: Block,
    pub(crate) end: Block,
    /// Whether the program reads input. False if it has only `BEGIN` rules.
    pub(crate) reads_input: bool,
    pub(crate) functions: Vec<Function>,
    /// The names of the global variables, starting with the [`Special`] variables.
    pub(crate) globals: indexmap::IndexSet<String>,
}

/// Declares the enum [`Special`] and the list of its variables' names, in the same order.
macro_rules! special {
    ($($variant:ident $name:literal)*) => {
        /// The variables that awk itself reads or sets.
        #[derive(Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Special { $($variant),* }
        pub(crate) const SPECIAL: &[(Special, &str)] = &[$((Special::$variant, $name)),*];
    };
}

special! {
    Argc "ARGC" Argind "ARGIND" Argv "ARGV" Convfmt "CONVFMT" Environ "ENVIRON" Errno "ERRNO"
    Fieldwidths "FIELDWIDTHS" Filename "FILENAME" Fnr "FNR" Fpat "FPAT" Fs "FS" Ignorecase "IGNORECASE" Nf "NF" Nr "NR"
    Ofmt "OFMT" Ofs "OFS" Ors "ORS" Procinfo "PROCINFO" Rlength "RLENGTH" Rs "RS" Rstart "RSTART" Rt "RT"
    Subsep "SUBSEP"
}

#[derive(Default)]
pub(crate) struct Function {
    pub(crate) parameters: Vec<String>,
    pub(crate) body: Block,
}

pub(crate) struct Rule {
    pub(crate) line: usize,
    pub(crate) first: Option<Expression>,
    /// The second pattern of a range.
    pub(crate) last: Option<Expression>,
    pub(crate) action: Block,
}

/// A list of statements, each with its line number.
pub(crate) type Block = Vec<(Statement, usize)>;

pub(crate) enum Statement {
    Expression(Expression),
    Print {
        is_formatted: bool,
        values: Vec<Expression>,
        target: Option<(Redirection, Expression)>,
    },
    If(Expression, Block, Block),
    /// A `while`, `do` or `for` loop.
    Loop {
        condition: Option<Expression>,
        tests_first: bool,
        body: Block,
        step: Block,
    },
    ForIn(Variable, Variable, Block),
    /// A `switch` statement. The case without a value is `default`.
    Switch(Expression, Vec<(Option<Expression>, Block)>),
    /// A `delete` statement. Without subscripts, it deletes all elements.
    Delete(Variable, Vec<Expression>),
    Break,
    Continue,
    Next,
    NextFile,
    Exit(Option<Expression>),
    Return(Option<Expression>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Redirection {
    Truncate,
    Append,
    Pipe,
}

#[derive(Clone, Copy)]
pub(crate) enum Variable {
    Global(usize),
    Local(usize),
}

/// The target of an assignment.
pub(crate) enum Target {
    Variable(Variable),
    Field(Box<Expression>),
    Element(Variable, Vec<Expression>),
}

pub(crate) enum Expression {
    Constant(Value),
    /// A compiled regular expression and its source text.
    Regex(Rc<Regex>, Text),
    Target(Target),
    Assign(Target, Box<Expression>),
    /// A compound assignment such as `+=`, `++` or `--`.
    Update {
        target: Target,
        operator: Arithmetic,
        operand: Box<Expression>,
        yields_old: bool,
    },
    Binary(Operator, Box<Expression>, Box<Expression>),
    Concatenate(Vec<Expression>),
    Not(Box<Expression>),
    Conditional(Box<[Expression; 3]>),
    In(Vec<Expression>, Variable),
    Call(usize, Vec<Expression>),
    Builtin(Builtin, Vec<Expression>),
    Getline(Source, Option<Target>),
}

pub(crate) enum Source {
    Main,
    File(Box<Expression>),
    Command(Box<Expression>),
}

#[derive(Clone, Copy)]
pub(crate) enum Operator {
    Or,
    And,
    Matches(bool),
    /// A comparison. The three values are its results when the left side is less than, equal to, and greater than the
    /// right side.
    Compare([bool; 3]),
    Arithmetic(Arithmetic),
}

#[derive(Clone, Copy)]
pub(crate) enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Power,
}

#[derive(Clone, Copy)]
pub(crate) enum Builtin {
    /// A numeric function without side effects.
    Math(fn(&[f64]) -> f64),
    /// A bitwise function of non-negative integers.
    Bits(fn(u64, u64) -> u64),
    Close,
    Fflush,
    Gensub,
    Index,
    IsArray,
    Length,
    Match,
    Mktime,
    Rand,
    Sort {
        by_index: bool,
    },
    Split {
        by_matches: bool,
    },
    Sprintf,
    Srand,
    Strftime,
    Strtonum,
    Sub {
        is_global: bool,
    },
    Substr,
    System,
    ToLower,
    ToUpper,
    TypeOf,
}
