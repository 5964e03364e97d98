//! The image's `sed`, which gives the results of GNU sed 4.9.
//!
//! The command line (`options`) yields a script (`parse`, `script`), which `editor` runs on each line of `input`. Text
//! is stored as bytes, and the locale decides whether the bytes are read as UTF-8. The tests are the cases in
//! `tests/it`.

mod editor;
mod escapes;
mod in_place;
mod input;
mod options;
mod output;
mod parse;
mod script;
mod substitute;

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;

use editor::Editor;
use in_place::Replacement;
use input::Input;
use options::{Options, Request};

/// GNU sed's exit code for an invalid command line or script.
const INVALID: u8 = 1;
const UNREADABLE_INPUT: u8 = 2;
const FAILED: u8 = 4;
/// The exit code of a process killed by SIGPIPE.
const BROKEN_PIPE: u8 = 141;

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("{0}\nTry `sed --help`.")]
    Usage(String),
    #[error("{0}")]
    Script(String),
    #[error("couldn't {action} {object}: {cause}")]
    Io { action: &'static str, object: String, cause: io::Error },
    #[error(transparent)]
    Search(#[from] posix_regex::SearchError),
}

impl Error {
    /// Returns a closure for `map_err` that adds the action and path to an I/O error.
    fn io(action: &'static str, object: &Path) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self::Io { action, object: object.display().to_string(), cause }
    }
}

/// Runs `sed`. The arguments start with the program's name.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let result = options::parse(args).and_then(|request| match request {
        Request::Edit(options) => edit(&options),
        Request::Print(text) => io::stdout()
            .write_all(text.as_bytes())
            .map(|()| 0)
            .map_err(Error::io("write", Path::new("stdout"))),
    });
    ExitCode::from(match result {
        Ok(code) => code,
        Err(Error::Io { cause, .. }) if cause.kind() == io::ErrorKind::BrokenPipe => BROKEN_PIPE,
        Err(error) => {
            report(&error);
            if matches!(error, Error::Usage(_) | Error::Script(_)) { INVALID } else { FAILED }
        }
    })
}

fn report(error: &Error) {
    let _ = writeln!(io::stderr(), "sed: {error}");
}

fn edit(options: &Options) -> Result<u8, Error> {
    let script = parse::parse(options)?;
    let mut editor = Editor::new(&script, options)?;
    let mut quit = None;
    let mut has_skipped = false;
    for files in options.files.chunks(if options.separate { 1 } else { options.files.len() }) {
        let mut input = Input::new(files, options);
        quit = match &options.in_place {
            None => editor.run(&mut input, None)?,
            Some(_) if !input.is_editable()? => None,
            Some(suffix) => {
                let (replacement, output) = Replacement::begin(&files[0], options)?;
                let quit = editor.run(&mut input, Some(output))?;
                replacement.finish(suffix)?;
                quit
            }
        };
        has_skipped |= input.has_skipped;
        if quit.is_some() {
            break;
        }
    }
    Ok(if has_skipped { UNREADABLE_INPUT } else { quit.unwrap_or(0) })
}
