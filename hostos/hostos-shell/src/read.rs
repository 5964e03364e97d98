//! `read`: takes a line from a descriptor and not a byte more, as characters. The crate's own takes each byte for a
//! character. Traps run while it waits.
#![allow(unsafe_code, reason = "registering a descriptor promises to keep it open")]

use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::time::Duration;

use brush_core::builtins::BoxFuture;
use brush_core::env::{EnvironmentLookup, EnvironmentScope, valid_variable_name};
use brush_core::openfiles::OpenFile;
use brush_core::variables::{ArrayLiteral, ShellValueLiteral};
use brush_core::{CommandArg, Error, ExecutionResult, expansion};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, Termios, tcgetattr, tcsetattr};
use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, timeout_at};

use crate::errors::{ExecutionContext, Shell};
use crate::signals;
use crate::splitting::{Char, Field, fields, text};

const USAGE: &str = "read: usage: read [-ers] [-a array] [-d delim] [-i text] [-n nchars] [-N nchars] [-p prompt] \
                     [-t timeout] [-u fd] [name ...]";
const MISUSED: u8 = 2;
/// 128 and the number of SIGALRM.
const TIMED_OUT: u8 = 142;
/// Bytes of a file that are read at once; what is left of them is given back.
const BLOCK: usize = 4096;

/// Makes `read` of this shell ours.
pub(crate) fn replace(shell: &mut Shell) {
    if let Some(read) = shell.builtin_mut("read") {
        read.execute_func = run;
    }
}

/// What the words of a call request.
#[derive(Debug, PartialEq)]
struct Call {
    array: Option<String>,
    delimiter: u8,
    /// Characters to read at most.
    count: Option<usize>,
    /// Delimiters count as characters, and nothing is split.
    exactly: bool,
    prompt: String,
    raw: bool,
    silent: bool,
    timeout: Option<Duration>,
    descriptor: i32,
    names: Vec<String>,
}

impl Call {
    fn read(words: &[String]) -> Result<Self, String> {
        let mut call = Self {
            array: None,
            delimiter: b'\n',
            count: None,
            exactly: false,
            prompt: String::new(),
            raw: false,
            silent: false,
            timeout: None,
            descriptor: 0,
            names: Vec::new(),
        };
        let mut rest = words.iter();
        while let Some(word) = rest.as_slice().first().filter(|word| word.len() > 1 && word.starts_with('-'))
        {
            rest.next();
            if word == "--" {
                break;
            }
            let mut letters = word[1..].chars();
            while let Some(letter) = letters.next() {
                match letter {
                    'r' => call.raw = true,
                    's' => call.silent = true,
                    // Lines are edited by the terminal.
                    'e' => {}
                    'a' | 'd' | 'i' | 'n' | 'N' | 'p' | 't' | 'u' => {
                        let attached = letters.as_str().to_owned();
                        letters = "".chars();
                        let value = if attached.is_empty() { rest.next().cloned() } else { Some(attached) };
                        let value = value.ok_or_else(|| format!("-{letter}: option requires an argument"))?;
                        call.set(letter, value)?;
                    }
                    _ => return Err(format!("-{letter}: invalid option")),
                }
            }
        }
        call.names = rest.cloned().collect();
        Ok(call)
    }

    fn set(&mut self, letter: char, value: String) -> Result<(), String> {
        let number = |what: &str| value.parse().map_err(|_| format!("{value}: {what}"));
        match letter {
            'a' => self.array = Some(value),
            'd' => self.delimiter = value.bytes().next().unwrap_or(0),
            'n' => self.count = Some(number("invalid number")?),
            'N' => (self.count, self.exactly) = (Some(number("invalid number")?), true),
            'p' => self.prompt = value,
            't' => {
                let invalid = || format!("{value}: invalid timeout specification");
                let seconds: f64 = value.parse().map_err(|_| invalid())?;
                self.timeout = Some(Duration::try_from_secs_f64(seconds).map_err(|_| invalid())?);
            }
            'u' => {
                let invalid = || format!("{value}: invalid file descriptor specification");
                self.descriptor = value.parse().map_err(|_| invalid())?;
            }
            // Only an editor has an initial text.
            _ => {}
        }
        Ok(())
    }
}

fn run(
    context: ExecutionContext<'_>,
    args: Vec<CommandArg>,
) -> BoxFuture<'_, Result<ExecutionResult, Error>> {
    Box::pin(async move {
        let words: Vec<String> = args.iter().skip(1).map(ToString::to_string).collect();
        let fail = |code: u8, problem: &str| {
            let _ = writeln!(context.stderr(), "sh: read: {problem}");
            Ok(ExecutionResult::new(code))
        };
        let call = match Call::read(&words) {
            Ok(call) => call,
            Err(problem) => return fail(MISUSED, &format!("{problem}\n{USAGE}")),
        };
        if let Some(name) = call.names.iter().chain(&call.array).find(|name| !is_assignable(name)) {
            return fail(1, &format!("`{name}': not a valid identifier"));
        }
        let Some(file) = context.try_fd(call.descriptor) else {
            return fail(1, &format!("{}: invalid file descriptor: Bad file descriptor", call.descriptor));
        };
        let taken = Input::new(file).and_then(|input| {
            if input.terminal && !call.prompt.is_empty() {
                let mut stderr = context.stderr();
                write!(stderr, "{}", call.prompt).and_then(|()| stderr.flush())?;
            }
            Ok((Settings::change(&input, &call), input))
        });
        let (_settings, mut input) = match taken {
            Ok(taken) => taken,
            Err(error) => return fail(1, &format!("read error: {}: {error}", call.descriptor)),
        };
        if call.timeout == Some(Duration::ZERO) {
            return Ok(ExecutionResult::new(u8::from(!input.is_ready())));
        }
        let mut line = Line::default();
        let (end, traps) =
            (call.timeout.map(|timeout| Instant::now() + timeout), !context.shell.is_subshell());
        let ended = loop {
            tokio::select! {
                biased;
                _ = signals::arrived(), if traps => signals::deliver(context.shell).await,
                ended = line.fill(&mut input, &call, end) => break ended,
            }
        };
        drop(input);
        let code = match ended {
            Ok(ended) => ended,
            Err(error) => {
                let _ = writeln!(context.stderr(), "sh: read: read error: {}: {error}", call.descriptor);
                1
            }
        };
        assign(context, &call, &line.finished()).await?;
        Ok(ExecutionResult::new(code))
    })
}

fn is_assignable(name: &str) -> bool {
    valid_variable_name(name)
        || name.split_once('[').is_some_and(|(name, index)| valid_variable_name(name) && index.ends_with(']'))
}

/// What was read so far: a trap may run in between.
#[derive(Default)]
struct Line {
    chars: Vec<Char>,
    /// Bytes of a character that is not whole yet.
    part: Vec<u8>,
    /// A backslash stands before the next byte.
    escaped: bool,
}

impl Line {
    /// Reads to the end that `call` wants; returns the exit code.
    async fn fill(&mut self, input: &mut Input, call: &Call, end: Option<Instant>) -> io::Result<u8> {
        while call.count.is_none_or(|count| self.chars.len() < count) {
            let byte = match end {
                None => input.next().await,
                Some(end) => match timeout_at(end, input.next()).await {
                    Ok(byte) => byte,
                    Err(_) => return Ok(TIMED_OUT),
                },
            };
            let Some(byte) = byte? else { return Ok(1) };
            let escaped = std::mem::take(&mut self.escaped);
            match byte {
                b'\\' if !call.raw && !escaped => self.escaped = true,
                // A line that goes on.
                b'\n' if escaped => {}
                _ if byte == call.delimiter && !escaped && !call.exactly => return Ok(0),
                // A variable cannot hold it.
                0 => {}
                _ => self.push(byte, escaped),
            }
        }
        Ok(0)
    }

    fn push(&mut self, byte: u8, escaped: bool) {
        self.part.push(byte);
        match std::str::from_utf8(&self.part) {
            Ok(text) => {
                self.chars.extend(text.chars().map(|char| Char { char, escaped }));
                self.part.clear();
            }
            Err(error) if error.error_len().is_none() => {}
            Err(_) => {
                // The last byte may begin a character, unless it is the one that is wrong.
                let last = (self.part.len() > 1).then_some(byte);
                self.part.clear();
                self.chars.push(Char { char: char::REPLACEMENT_CHARACTER, escaped });
                if let Some(byte) = last {
                    self.push(byte, escaped);
                }
            }
        }
    }

    fn finished(mut self) -> Vec<Char> {
        if !self.part.is_empty() {
            self.chars.push(Char { char: char::REPLACEMENT_CHARACTER, escaped: false });
        }
        self.chars
    }
}

/// Bytes from a descriptor, one by one: what follows a line is for the next command.
struct Input {
    file: OpenFile,
    terminal: bool,
    /// Of a file: where the next byte is, and the bytes from there.
    block: Option<(i64, std::collections::VecDeque<u8>)>,
    /// Of anything else: bytes that are there for sure.
    ready: u64,
}

impl Input {
    fn new(file: OpenFile) -> io::Result<Self> {
        let terminal = file.is_terminal();
        let fd = file.try_borrow_as_fd().map_err(io::Error::other)?;
        let kind = nix::sys::stat::fstat(fd)?.st_mode & libc::S_IFMT;
        let at = (kind == libc::S_IFREG).then(|| nix::unistd::lseek(fd, 0, nix::unistd::Whence::SeekCur));
        let block = at.transpose()?.map(|at| (at, std::collections::VecDeque::new()));
        Ok(Self { file, terminal, block, ready: 0 })
    }

    async fn next(&mut self) -> io::Result<Option<u8>> {
        if let Some((at, block)) = &mut self.block {
            if block.is_empty() {
                let fd = self.file.try_borrow_as_fd().map_err(io::Error::other)?;
                let mut bytes = [0; BLOCK];
                let count = nix::sys::uio::pread(fd, &mut bytes, *at)?;
                block.extend(&bytes[..count]);
            }
            let byte = block.pop_front();
            *at += i64::from(byte.is_some());
            return Ok(byte);
        }
        if self.ready == 0 {
            self.wait().await?;
        }
        self.ready = self.ready.saturating_sub(1);
        let mut byte = [0];
        Ok((self.file.read(&mut byte)? == 1).then_some(byte[0]))
    }

    /// Until there is a byte, or the end.
    async fn wait(&mut self) -> io::Result<()> {
        if !self.is_ready() {
            let fd = self.file.try_borrow_as_fd().map_err(io::Error::other)?.try_clone_to_owned()?;
            // SAFETY: the descriptor is a copy of our own, which the value owns until it is dropped.
            let Ok(waiting) = (unsafe { AsyncFd::<OwnedFd>::register(fd) }) else { return Ok(()) };
            loop {
                let mut readable = waiting.readable().await?;
                if self.is_ready() {
                    break;
                }
                readable.clear_ready();
            }
        }
        let fd = self.file.try_borrow_as_fd().map_err(io::Error::other)?;
        self.ready = rustix::io::ioctl_fionread(fd).unwrap_or(0);
        Ok(())
    }

    fn is_ready(&self) -> bool {
        let Ok(fd) = self.file.try_borrow_as_fd() else { return true };
        poll(&mut [PollFd::new(fd, PollFlags::POLLIN)], PollTimeout::ZERO) != Ok(0)
    }
}

impl Drop for Input {
    fn drop(&mut self) {
        if let (Some((at, _)), Ok(fd)) = (&self.block, self.file.try_borrow_as_fd()) {
            let _ = nix::unistd::lseek(fd, *at, nix::unistd::Whence::SeekSet);
        }
    }
}

/// A terminal's settings, restored when dropped.
struct Settings {
    terminal: OwnedFd,
    before: Termios,
}

impl Settings {
    /// For input that is not shown, or that does not end with a line.
    fn change(input: &Input, call: &Call) -> Option<Self> {
        let by_character = call.count.is_some() || call.delimiter != b'\n';
        if !input.terminal || !(call.silent || by_character) {
            return None;
        }
        let terminal = input.file.try_borrow_as_fd().ok()?.try_clone_to_owned().ok()?;
        let before = tcgetattr(&terminal).ok()?;
        let mut settings = before.clone();
        if call.silent {
            settings.local_flags.remove(LocalFlags::ECHO);
        }
        if by_character {
            settings.local_flags.remove(LocalFlags::ICANON);
            settings.control_chars[SpecialCharacterIndices::VMIN as usize] = 1;
            settings.control_chars[SpecialCharacterIndices::VTIME as usize] = 0;
        }
        tcsetattr(&terminal, SetArg::TCSADRAIN, &settings).ok()?;
        Some(Self { terminal, before })
    }
}

impl Drop for Settings {
    fn drop(&mut self) {
        let _ = tcsetattr(&self.terminal, SetArg::TCSADRAIN, &self.before);
    }
}

async fn assign(context: ExecutionContext<'_>, call: &Call, line: &[Char]) -> Result<(), Error> {
    let ifs = context.shell.ifs().into_owned();
    let ifs = if call.exactly { String::new() } else { ifs };
    if let Some(array) = &call.array {
        let all = fields(line, &ifs, Field::All).into_iter().map(|field| (None, field)).collect();
        return set(context.shell, array, ShellValueLiteral::Array(ArrayLiteral(all)));
    }
    if call.names.is_empty() {
        return set(context.shell, "REPLY", ShellValueLiteral::Scalar(text(line)));
    }
    let mut values = fields(line, &ifs, Field::Last(call.names.len())).into_iter();
    for name in &call.names {
        let value = values.next().unwrap_or_default();
        if valid_variable_name(name) {
            set(context.shell, name, ShellValueLiteral::Scalar(value))?;
        } else {
            expansion::assign_to_named_parameter(context.shell, &context.params, name, value).await?;
        }
    }
    Ok(())
}

fn set(shell: &mut Shell, name: &str, value: ShellValueLiteral) -> Result<(), Error> {
    shell.env_mut().update_or_add(
        name,
        value,
        |_| Ok(()),
        EnvironmentLookup::Anywhere,
        EnvironmentScope::Global,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(line: &str) -> Result<Call, String> {
        Call::read(&line.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn options_may_be_joined_and_carry_their_values() {
        let read = call("-rsn1 -t.5 -p > x y").expect("it is plain");
        assert!(read.raw && read.silent);
        assert_eq!((read.count, read.timeout), (Some(1), Some(Duration::from_millis(500))));
        assert_eq!((read.prompt.as_str(), read.names), (">", vec!["x".to_owned(), "y".to_owned()]));
        assert_eq!(call("-d").expect_err("it is half"), "-d: option requires an argument");
        assert_eq!(call("-t -1 x").expect_err("no time"), "-1: invalid timeout specification");
        assert_eq!(call("-x").expect_err("there is none"), "-x: invalid option");
    }

    #[test]
    fn bytes_become_characters() {
        let mut line = Line::default();
        for byte in b"a\xc3\xb6\xe2\x82\xac\xffb\xc3c\xc3" {
            line.push(*byte, false);
        }
        assert_eq!(text(&line.finished()), "aö€\u{fffd}b\u{fffd}c\u{fffd}");
    }
}
