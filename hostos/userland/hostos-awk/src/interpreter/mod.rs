//! Runs a program by walking its syntax tree. This file holds the interpreter's state and its main sequence, which runs
//! `BEGIN`, processes each record, and runs `END`.

mod builtins;
mod expression;
mod input;
mod record;
mod statement;
mod strings;
mod variables;

use std::collections::HashMap;
use std::rc::Rc;

use posix_regex::{Encoding, Regex};

use crate::ast::{Block, Program, Rule};
use crate::options::Options;
use crate::reader::Terminator;
use crate::split::Splitter;
use crate::streams::Streams;
use crate::value::Text;
use crate::{Error, STACK_SIZE};
use input::MainInput;
use record::Record;
use variables::Cell;

/// The stack space that must remain free at a function call, so that the function's deepest expression can be
/// evaluated.
const STACK_RESERVE: usize = 16 << 20;

/// Why evaluation is abandoned.
enum Stop {
    Next,
    NextFile,
    Exit,
    Error(Box<Error>),
}

impl<E: Into<Error>> From<E> for Stop {
    fn from(error: E) -> Self {
        Self::Error(Box::new(error.into()))
    }
}

type Result<T, E = Stop> = std::result::Result<T, E>;

fn fail<T>(problem: String) -> Result<T> {
    Err(Error::Failed(problem).into())
}

struct Interpreter<'a> {
    program: &'a Program,
    encoding: Encoding,
    globals: Vec<Cell>,
    /// The parameters of all active functions. The innermost function's parameters start at `frame`.
    locals: Vec<Cell>,
    frame: usize,
    parameter_names: &'a [String],
    record: Record,
    splitter: Splitter,
    terminator: Terminator,
    ignore_case: bool,
    /// The cache of regular expressions compiled from strings.
    regexes: HashMap<Text, Rc<Regex>>,
    input: MainInput,
    streams: Streams,
    random: builtins::Random,
    exit_code: u8,
    /// The current line number, for error messages.
    line: usize,
    stack_start: usize,
}

/// Runs the program and returns its exit code.
pub(crate) fn run(program: &Program, options: &Options, encoding: Encoding) -> Result<u8, Error> {
    let mut interpreter = Interpreter {
        program,
        encoding,
        globals: vec![Cell::default(); program.globals.len()],
        locals: Vec::new(),
        frame: 0,
        parameter_names: &[],
        record: Record::default(),
        splitter: Splitter::Blanks,
        terminator: Terminator::Byte(b'\n'),
        ignore_case: false,
        regexes: HashMap::new(),
        input: MainInput::default(),
        streams: Streams::new()
            .map_err(|error| Error::Failed(format!("cannot use the standard streams: {error}")))?,
        random: builtins::Random::new(1.0),
        exit_code: 0,
        line: 0,
        stack_start: stack_position(),
    };
    let result = interpreter.run(options);
    let Interpreter { streams, line, exit_code, .. } = interpreter;
    let closed = streams.close_all();
    match result {
        Ok(()) | Err(Stop::Exit) => closed.map(|()| exit_code),
        Err(Stop::Next | Stop::NextFile) => {
            Err(Error::Invalid(format!("line {line}: there is no record to skip here")))
        }
        Err(Stop::Error(error)) => Err(match *error {
            Error::Failed(problem) if line > 0 => Error::Failed(format!("line {line}: {problem}")),
            other => other,
        }),
    }
}

#[inline(never)]
fn stack_position() -> usize {
    let marker = 0_u8;
    std::ptr::from_ref(std::hint::black_box(&marker)).addr()
}

impl<'a> Interpreter<'a> {
    fn run(&mut self, options: &Options) -> Result<()> {
        self.initialize(options)?;
        match self.action(&self.program.begin).and_then(|()| self.records()) {
            Ok(()) | Err(Stop::Exit) => self.action(&self.program.end),
            other => other,
        }
    }

    fn records(&mut self) -> Result<()> {
        let program = self.program;
        let mut in_range = vec![false; program.rules.len()];
        while program.reads_input
            && let Some(text) = self.next_record()?
        {
            self.record.replace(text);
            match program
                .rules
                .iter()
                .zip(&mut in_range)
                .try_for_each(|(rule, in_range)| self.apply(rule, in_range))
            {
                Ok(()) | Err(Stop::Next) => {}
                Err(Stop::NextFile) => self.end_file()?,
                other => return other,
            }
        }
        Ok(())
    }

    fn apply(&mut self, rule: &'a Rule, in_range: &mut bool) -> Result<()> {
        self.line = rule.line;
        if let Some(first) = &rule.first
            && !*in_range
            && !self.is_true(first)?
        {
            return Ok(());
        }
        if let Some(last) = &rule.last {
            *in_range = !self.is_true(last)?;
        }
        self.action(&rule.action)
    }

    fn action(&mut self, block: &'a Block) -> Result<()> {
        self.execute(block).map(drop)
    }

    fn check_stack(&self) -> Result<()> {
        if self.stack_start.abs_diff(stack_position()) > STACK_SIZE - STACK_RESERVE {
            return fail(format!(
                "function calls are nested too deeply for {} MiB of stack",
                STACK_SIZE >> 20
            ));
        }
        Ok(())
    }
}
