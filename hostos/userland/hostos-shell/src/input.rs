//! The loop that reads and runs commands, and its input sources.

use std::io;

use shell_core::options::Flag;
use shell_core::parse::{Input, Reader};
use shell_core::{Bytes, Host as _};

use crate::execute::Turn;
use crate::flow::{Outcome, Unwind};
use crate::shell::Shell;
use crate::sys::{self, fd};

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

pub(crate) enum Source<'a> {
    Text(&'a [u8]),
    Script(Script),
    /// Standard input. The shell reads nothing beyond the current command, because that command may read the rest as
    /// its own input.
    Standard,
    /// Standard input, with prompts.
    User,
}

/// The part of the script file that has been read so far. The file is read incrementally, because a self-extracting
/// script may have a large archive after its commands.
pub(crate) struct Script {
    buffer: Bytes,
    is_crlf: bool,
}

impl Script {
    pub(crate) fn starting_with(start: &[u8]) -> Self {
        let first_line = start.split_inclusive(|&byte| byte == b'\n').next().unwrap_or_default();
        Self {
            buffer: start.strip_prefix(BYTE_ORDER_MARK).unwrap_or(start).to_vec(),
            is_crlf: first_line.ends_with(b"\r\n"),
        }
    }

    fn line(&mut self, file: i32) -> io::Result<Bytes> {
        let mut searched = 0;
        let length = loop {
            if let Some(at) = self.buffer[searched..].iter().position(|&byte| byte == b'\n') {
                break searched + at + 1;
            }
            searched = self.buffer.len();
            if fd::read(file, &mut self.buffer, 8192)? == 0 {
                break searched;
            }
        };
        let line: Bytes = self.buffer.drain(..length).collect();
        Ok(if self.is_crlf { with_lf(&line) } else { line })
    }
}

/// Removes a byte order mark, and converts line endings to LF if the first line ends in CRLF.
pub(crate) fn normalized(text: &[u8]) -> Bytes {
    let Script { buffer, is_crlf } = Script::starting_with(text);
    if is_crlf { buffer.split_inclusive(|&byte| byte == b'\n').flat_map(with_lf).collect() } else { buffer }
}

fn with_lf(line: &[u8]) -> Bytes {
    line.strip_suffix(b"\r\n").map_or_else(|| line.to_vec(), |text| [text, b"\n"].concat())
}

/// Reads a line from standard input. The result is empty at the end of input.
pub(crate) fn standard_line() -> io::Result<Bytes> {
    let mut line = Bytes::new();
    while !line.ends_with(b"\n") && fd::read(0, &mut line, 1)? > 0 {}
    Ok(line)
}

struct Feed<'a, 'b> {
    shell: &'a mut Shell,
    source: &'a mut Source<'b>,
    /// The reason why reading was interrupted. If set, the parsed commands must not run.
    interruption: Option<Unwind>,
}

impl Input for Feed<'_, '_> {
    fn line(&mut self, continues: bool) -> Option<Bytes> {
        let line = match self.source {
            Source::Text(text) => Ok(text.line(continues)?),
            Source::Script(script) => script.line(self.shell.descriptors.script?),
            Source::Standard => standard_line(),
            Source::User => {
                Ok(self.shell.prompt_user(continues).map_err(|it| self.interruption = Some(it)).ok()?)
            }
        };
        let line = line.unwrap_or_else(|error| {
            let by_signal = self.shell.handle_signals().err();
            self.warn(&sys::error("error reading input", error).message);
            self.interruption = by_signal.or(Some(Unwind::Exit(2)));
            Bytes::new()
        });
        if self.shell.is_on(Flag::Verbose) && !line.is_empty() {
            fd::report([line.strip_suffix(b"\n").unwrap_or(&line), b"\n"].concat());
        }
        if self.shell.is_on(Flag::History) && !matches!(self.source, Source::Text(_)) {
            self.shell.add_history(&line);
        }
        Some(line).filter(|line| !line.is_empty())
    }

    fn alias(&self, name: &[u8]) -> Option<Bytes> {
        self.shell.state.alias(name).cloned()
    }

    fn has_extglob(&self) -> bool {
        self.shell.is_on(Flag::ExtGlob)
    }

    fn warn(&self, message: &str) {
        self.shell.warn(message);
    }
}

impl Shell {
    /// Parses and runs `text` as shell commands, nested within the current command, as `eval` does.
    pub(crate) fn evaluate(&mut self, text: &[u8], first_line: usize) -> Outcome {
        let line = self.position.line;
        self.position.evaluations += 1;
        let outcome = self.run_source(Source::Text(text), first_line, Turn::Inner);
        self.position.evaluations -= 1;
        self.position.line = line;
        outcome
    }

    pub(crate) fn run_source(&mut self, source: Source<'_>, first_line: usize, turn: Turn) -> Outcome {
        let outer = std::mem::replace(&mut self.position.is_in_text, matches!(source, Source::Text(_)));
        let outcome = self.read_and_run(source, first_line, turn);
        self.position.is_in_text = outer;
        match outcome {
            Err(Unwind::Failed(status)) => Err(self.exit_after_failure(status)),
            other => other,
        }
    }

    fn read_and_run(&mut self, mut source: Source<'_>, first_line: usize, turn: Turn) -> Outcome {
        let is_user = matches!(source, Source::User);
        let mut reader = Reader::new(first_line);
        let mut status = 0;
        loop {
            let mut feed = Feed { shell: self, source: &mut source, interruption: None };
            let parsed = reader.read(&mut feed);
            let outcome = match (feed.interruption, parsed) {
                (Some(unwind), _) => Err(unwind),
                (None, Ok(None)) => return Ok(status),
                (None, Ok(Some(list))) if list.is_empty() => continue,
                (None, Ok(Some(list))) => {
                    let is_last = reader.is_drained()
                        && matches!(source, Source::Text(rest) if rest.trim_ascii().is_empty());
                    self.run_list(&list, if is_last { turn } else { Turn::Inner })
                }
                (None, Err(error)) => {
                    self.position.line = reader.line();
                    self.warn(&error.message);
                    if !is_user {
                        return Ok(error.status);
                    }
                    Ok(error.status)
                }
            };
            status = match self.reported(outcome) {
                Err(Unwind::Abandon(status)) if self.position.subshells == 0 => status,
                Err(Unwind::Interrupt) if is_user => {
                    fd::report("\n");
                    128 + libc::SIGINT
                }
                outcome => outcome?,
            };
            self.state.status = status;
            if self.is_on(Flag::OneCmd) && !matches!(source, Source::Text(_)) {
                return Ok(status);
            }
        }
    }
}
