//! `bc`: POSIX's calculator with GNU's extensions, except `read()`, `void` and arrays as parameters.
//!
//! As in GNU bc, an error ends only the current statement. Unlike in GNU bc, an error also makes the final exit code 1.

mod machine;
mod number;
mod parse;

use std::ffi::OsString;
use std::io::{self, BufRead, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;

use machine::{Machine, Stop};
use parse::ParseError;

/// A stack size that suffices for the deepest nesting that the parser and the interpreter allow.
const STACK: usize = 256 << 20;

/// Calculate with arbitrary precision
#[derive(Debug, Parser)]
#[command(name = "bc", version, args_override_self = true)]
struct Call {
    /// Define the math functions s, c, a, l and e, and set the scale to 20
    #[arg(short = 'l', long)]
    mathlib: bool,
    /// Ignored: no welcome banner is printed
    #[arg(short, long)]
    quiet: bool,
    /// Program files to run before reading standard input
    files: Vec<PathBuf>,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    crate::with_options(args, |call: Call| {
        let thread = std::thread::Builder::new().stack_size(STACK).spawn(move || execute(&call))?;
        thread.join().unwrap_or(Ok(1))
    })
}

fn execute(call: &Call) -> io::Result<u8> {
    let line_length = std::env::var("BC_LINE_LENGTH").ok().and_then(|text| text.parse().ok());
    let mut session = Session { machine: Machine::new(line_length.unwrap_or(70)), has_failed: false };
    if call.mathlib {
        session.interpret(Path::new("-l"), include_str!("library.bc").as_bytes())?;
    }
    for path in call.files.iter().map(PathBuf::as_path).chain([Path::new("-")]) {
        if !session.interpret(path, crate::open_input(path)?)? {
            break;
        }
    }
    io::stdout().flush().map(|()| session.has_failed.into())
}

struct Session {
    machine: Machine,
    has_failed: bool,
}

impl Session {
    /// Runs each line as soon as its statements are complete. Returns whether the next file is to be read.
    fn interpret(&mut self, name: &Path, input: impl BufRead) -> io::Result<bool> {
        let name = if name == Path::new("-") { Path::new("(standard_in)") } else { name }.display();
        let mut text = String::new();
        for (index, line) in input.lines().enumerate() {
            text += &line?;
            if text.ends_with('\\') {
                text.pop();
                continue;
            }
            text.push('\n');
            let outcome = match parse::parse(&text) {
                Ok(statements) => self.machine.run_all(&statements),
                Err(ParseError::Incomplete) => continue,
                Err(ParseError::Invalid(problem)) => Err(Stop::Error(problem)),
            };
            text.clear();
            let problem = match outcome {
                Ok(()) => continue,
                Err(Stop::Halt) => return Ok(false),
                Err(Stop::Error(problem)) => problem,
                Err(Stop::Break | Stop::Continue | Stop::Return(_)) => {
                    "there is no loop or function to leave".into()
                }
            };
            eprintln!("{name} {}: {problem}", index + 1);
            self.has_failed = true;
        }
        if text.is_empty() {
            Ok(true)
        } else {
            Err(io::Error::other(format!("{name}: syntax error at the end")))
        }
    }
}
