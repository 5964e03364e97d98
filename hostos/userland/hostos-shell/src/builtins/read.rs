//! The `read` builtin.

use std::os::fd::RawFd;
use std::time::{Duration, Instant};

use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, Termios, tcgetattr, tcsetattr};
use shell_core::text::number;
use shell_core::{Bytes, Encoding, Error, assign, expand};

use super::Flags;
use super::stream::Stream;
use crate::flow::Outcome;
use crate::shell::Shell;
use crate::sys::fd;

#[derive(Default)]
struct Line {
    text: Bytes,
    /// The offsets of the bytes that were escaped with a backslash.
    escaped: Vec<usize>,
    is_complete: bool,
}

pub(crate) fn read(shell: &mut Shell, words: &[Bytes]) -> Outcome {
    let (flags, names) = Flags::parse(words, "a:d:ei:n:N:p:rst:u:")?;
    let mut stream = Stream::open(shell, &flags)?;
    let limit = flags.number(b'N')?.or(flags.number(b'n')?);
    match timeout(shell, &flags)? {
        Some(Duration::ZERO) => {
            return Ok((!fd::is_readable(stream.fd, Duration::ZERO).unwrap_or(false)).into());
        }
        timeout => stream.deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout)),
    }
    if flags.last_of(b"denNps").is_some() && fd::is_terminal(stream.fd) {
        let prompt = flags.value(b'p').unwrap_or_default();
        if flags.has(b'e') && flags.last_of(b"dnNstu").is_none() {
            stream.buffer = shell.edit_line(prompt, flags.value(b'i').unwrap_or_default(), true)?;
            if stream.buffer.is_empty() {
                return store(shell, &flags, names, Line::default()).map(|()| 1);
            }
        } else {
            shell.changed_terminal = ChangedTerminal::new(stream.fd, &flags);
            fd::report(prompt);
        }
    }
    let line = read_line(shell, &mut stream, &flags, limit);
    shell.changed_terminal = None;
    let line = line?;
    let status = if stream.has_timed_out { 128 + libc::SIGALRM } else { (!line.is_complete).into() };
    store(shell, &flags, names, line)?;
    Ok(status)
}

fn timeout(shell: &Shell, flags: &Flags) -> Result<Option<Duration>, Error> {
    let parse = |text| Duration::try_from_secs_f64(number(text)?).ok();
    match flags.value(b't') {
        Some(text) => {
            parse(text).map(Some).ok_or_else(|| Error::about(text, "invalid timeout specification"))
        }
        None => Ok(shell.variable("TMOUT").and_then(parse).filter(|timeout| !timeout.is_zero())),
    }
}

/// Reads a line of at most `limit` characters.
fn read_line(shell: &mut Shell, stream: &mut Stream, flags: &Flags, limit: Option<usize>) -> Outcome<Line> {
    let has_escapes = !flags.has(b'r');
    let delimiter = if flags.has(b'N') { None } else { Some(stream.delimiter) };
    let counts_utf8 = limit.is_some() && shell.state.encoding() == Encoding::Utf8;
    let mut line = Line::default();
    let mut count = 0;
    let mut is_escaped = false;
    let mut missing_bytes = 0;
    while Some(count) != limit {
        let Some(byte) = stream.next(shell)? else { return Ok(line) };
        match (std::mem::take(&mut is_escaped), byte) {
            (false, _) if Some(byte) == delimiter => break,
            (false, b'\\') if has_escapes => is_escaped = true,
            (true, b'\n') | (_, 0) => {}
            (was_escaped, _) => {
                line.escaped.extend(was_escaped.then_some(line.text.len()));
                line.text.push(byte);
                missing_bytes = match byte.leading_ones() {
                    length @ 2..=4 if counts_utf8 => length - 1,
                    1 if missing_bytes > 0 => missing_bytes - 1,
                    _ => 0,
                };
                count += usize::from(missing_bytes == 0);
            }
        }
    }
    Ok(Line { is_complete: true, ..line })
}

fn store(shell: &mut Shell, flags: &Flags, names: &[Bytes], line: Line) -> Outcome<()> {
    let split = |max_fields| {
        if flags.has(b'N') {
            vec![line.text.clone()]
        } else {
            expand::split_line(&shell.state, &line.text, &line.escaped, max_fields)
        }
    };
    if let Some(array) = flags.value(b'a') {
        let fields = split(usize::MAX);
        return Ok(assign::list(shell, array, fields)?);
    }
    if names.is_empty() {
        return Ok(assign::text(shell, b"REPLY", line.text)?);
    }
    let mut fields = split(names.len()).into_iter();
    Ok(names.iter().try_for_each(|name| assign::text(shell, name, fields.next().unwrap_or_default()))?)
}

/// A guard that disables a terminal's echo or line buffering until it is dropped.
pub(crate) struct ChangedTerminal {
    fd: RawFd,
    before: Termios,
}

impl ChangedTerminal {
    fn new(fd: RawFd, flags: &Flags) -> Option<Self> {
        let before = fd::lend(fd, |fd| tcgetattr(fd)).ok()?;
        let mut modes = before.clone();
        if flags.has(b's') {
            modes.local_flags -= LocalFlags::ECHO | LocalFlags::ECHONL;
        }
        if flags.last_of(b"dnN").is_some() {
            modes.local_flags -= LocalFlags::ICANON;
            modes.control_chars[SpecialCharacterIndices::VMIN as usize] = 1;
            modes.control_chars[SpecialCharacterIndices::VTIME as usize] = 0;
        }
        fd::lend(fd, |fd| tcsetattr(fd, SetArg::TCSADRAIN, &modes)).ok()?;
        Some(Self { fd, before })
    }
}

impl Drop for ChangedTerminal {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _ = fd::lend(self.fd, |fd| tcsetattr(fd, SetArg::TCSADRAIN, &self.before));
    }
}
