//! The image's `awk`: POSIX awk with gawk's common extensions. Where awks differ, it gives the results of gawk 5.2.
//!
//! A program is split into tokens (`lexer`), parsed (`parse`) into a tree (`ast`) and run by `interpreter`. Text is
//! stored as bytes, and the locale decides whether the bytes are read as UTF-8. Using an unsupported extension causes
//! an error that names the extension. The tests are the cases in `tests/it`.

mod array;
mod ast;
mod escapes;
mod format;
mod interpreter;
mod lexer;
mod options;
mod parse;
mod reader;
mod split;
mod streams;
mod time;
mod value;

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::process::ExitCode;

use options::Request;
use posix_regex::Encoding;

/// gawk's exit code for an invalid command line or program.
const INVALID: u8 = 1;
const FAILED: u8 = 2;
/// The exit code of a process killed by SIGPIPE.
const BROKEN_PIPE: u8 = 141;

/// The stack size of the thread that runs the program. Only the pages that are used take memory.
const STACK_SIZE: usize = 128 << 20;

#[derive(Debug, thiserror::Error)]
enum Error {
    /// The command line or the program text is invalid.
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Failed(String),
    #[error("standard output has no reader")]
    BrokenPipe,
}

impl From<posix_regex::SearchError> for Error {
    fn from(error: posix_regex::SearchError) -> Self {
        Self::Failed(error.to_string())
    }
}

/// Runs `awk`. The arguments start with the program's name.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let thread = std::thread::Builder::new().stack_size(STACK_SIZE).spawn(|| execute(args));
    let result = match thread {
        Ok(thread) => thread.join().unwrap_or(Ok(FAILED)),
        Err(error) => Err(Error::Failed(format!("cannot allocate a stack: {error}"))),
    };
    ExitCode::from(match result {
        Ok(code) => code,
        Err(Error::BrokenPipe) => BROKEN_PIPE,
        Err(error) => {
            let _ = writeln!(io::stderr(), "awk: {error}");
            if matches!(error, Error::Invalid(_)) { INVALID } else { FAILED }
        }
    })
}

fn execute(args: Vec<OsString>) -> Result<u8, Error> {
    match options::parse(args)? {
        Request::Print(text) => {
            io::stdout().write_all(text.as_bytes()).map(|()| 0).map_err(|_| Error::BrokenPipe)
        }
        Request::Run(options) => {
            let encoding = if options.characters_as_bytes { Encoding::Bytes } else { Encoding::from_env() };
            let program = parse::parse(&options.program, encoding)?;
            interpreter::run(&program, &options, encoding)
        }
    }
}

fn warn(message: &str) {
    let _ = writeln!(io::stderr(), "awk: warning: {message}");
}

/// Converts bytes to text for a message.
fn shown(text: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(text)
}
