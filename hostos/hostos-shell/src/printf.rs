//! `printf`: adds bash's `%(FORMAT)T`, a time, to the crate's own, and writes all of its output at once, so that
//! lines of several processes do not mix.

use std::io::{self, Read, Write};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use brush_core::builtins::{BoxFuture, CommandExecuteFunc};
use brush_core::openfiles::{OpenFile, OpenFiles, Stream};
use brush_core::{CommandArg, Error, ErrorKind, ExecutionResult};
use hostos_userland::zone;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::errors::{ExecutionContext, Extensions, Shell};

/// The crate's own.
static PRINTF: OnceLock<CommandExecuteFunc<Extensions>> = OnceLock::new();

/// Makes `printf` of this shell ours.
pub(crate) fn replace(shell: &mut Shell) {
    if let Some(printf) = shell.builtin_mut("printf") {
        let _ = PRINTF.set(printf.execute_func);
        printf.execute_func = run;
    }
}

fn run(
    context: ExecutionContext<'_>,
    mut args: Vec<CommandArg>,
) -> BoxFuture<'_, Result<ExecutionResult, Error>> {
    Box::pin(async move {
        let words: Vec<String> = args.iter().map(ToString::to_string).collect();
        let at = format_position(&words);
        if let Some([format, rest @ ..]) = words.get(at..)
            && format.contains(")T")
        {
            let tz = context.shell.env_str("TZ").map(|tz| tz.into_owned());
            let seconds = context.shell.env_str("SECONDS").and_then(|text| text.parse::<i64>().ok());
            let clock = Clock {
                now: Timestamp::now().as_second(),
                started: Timestamp::now().as_second() - seconds.unwrap_or(0),
                zone: zone::of(tz.as_deref()),
            };
            let written = clock.with_times(format, rest);
            args.truncate(at);
            // A format may begin like an option.
            if at < 2 || words[at - 1] != "--" {
                args.push(CommandArg::String("--".to_owned()));
            }
            args.extend(written.into_iter().map(CommandArg::String));
        }
        let ExecutionContext { shell, command_name, mut params } = context;
        let mut stdout = params.try_fd(shell, OpenFiles::STDOUT_FD);
        let held = Held::default();
        if stdout.is_some() {
            params.set_fd(OpenFiles::STDOUT_FD, OpenFile::Stream(Box::new(held.clone())));
        }
        let printf = PRINTF.get().expect("it was set before");
        let result = printf(ExecutionContext { shell, command_name, params }, args).await;
        let bytes = std::mem::take(&mut *held.0.lock().unwrap_or_else(PoisonError::into_inner));
        if let Some(stdout) = &mut stdout {
            stdout.write_all(&bytes)?;
            stdout.flush()?;
        }
        result
    })
}

/// Behind the options.
fn format_position(words: &[String]) -> usize {
    let mut at = 1;
    while let Some(word) = words.get(at) {
        match word.as_str() {
            "--" => return at + 1,
            "-v" => at += 2,
            joined if joined.starts_with("-v") => at += 1,
            _ => break,
        }
    }
    at
}

/// Output that waits to be written.
#[derive(Clone, Default)]
struct Held(Arc<Mutex<Vec<u8>>>);

impl Write for Held {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Held {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl Stream for Held {
    fn clone_box(&self) -> Box<dyn Stream> {
        Box::new(self.clone())
    }

    fn try_clone_to_owned(&self) -> Result<OwnedFd, Error> {
        Err(ErrorKind::Unimplemented("a descriptor of held output").into())
    }

    fn try_borrow_as_fd(&self) -> Result<BorrowedFd<'_>, Error> {
        Err(ErrorKind::Unimplemented("a descriptor of held output").into())
    }
}

/// What a time in a format may mean.
struct Clock {
    now: i64,
    started: i64,
    zone: TimeZone,
}

impl Clock {
    /// The words of a call that prints the same without `%(…)T`: the format, once for each time that it is used,
    /// with the times in it, and the arguments that are left.
    fn with_times(&self, format: &str, args: &[String]) -> Vec<String> {
        let mut written = String::new();
        let mut left = Vec::new();
        let mut args = args.iter();
        loop {
            let before = args.len();
            self.once(format, &mut args, &mut written, &mut left);
            if args.len() == 0 || args.len() == before {
                break;
            }
        }
        left.insert(0, written);
        left
    }

    fn once(
        &self,
        format: &str,
        args: &mut std::slice::Iter<'_, String>,
        written: &mut String,
        left: &mut Vec<String>,
    ) {
        let mut rest = format;
        while let Some(at) = rest.find(['%', '\\']) {
            written.push_str(&rest[..at]);
            rest = &rest[at..];
            // What is escaped, and a percent sign itself.
            if rest.starts_with('\\') || rest.starts_with("%%") {
                let end = 1 + rest[1..].chars().next().map_or(0, char::len_utf8);
                written.push_str(&rest[..end]);
                rest = &rest[end..];
                continue;
            }
            let end = rest[1..].find(|c: char| !"-+ #0123456789.*hlLjzt'".contains(c)).map(|end| end + 1);
            let (modifiers, kind) = rest.split_at(end.unwrap_or(rest.len()));
            let stars = modifiers.matches('*').count();
            match kind.strip_prefix('(').and_then(|kind| kind.split_once(")T")) {
                Some((time, after)) => {
                    let mut modifiers = modifiers[1..].to_owned();
                    for _ in 0..stars {
                        modifiers = modifiers.replacen('*', args.next().map_or("0", String::as_str), 1);
                    }
                    let text = fit(&self.text(time, args.next()), &modifiers);
                    written.push_str(&text.replace('%', "%%").replace('\\', "\\\\"));
                    rest = after;
                }
                None => {
                    let length = kind.chars().next().map_or(0, char::len_utf8);
                    written.push_str(modifiers);
                    written.push_str(&kind[..length]);
                    left.extend(args.by_ref().take(stars + 1).cloned());
                    rest = &kind[length..];
                }
            }
        }
        written.push_str(rest);
    }

    fn text(&self, format: &str, arg: Option<&String>) -> String {
        let second = match arg.map_or(Ok(-1), |arg| arg.trim().parse()) {
            Ok(-1) => self.now,
            Ok(-2) => self.started,
            Ok(second) => second,
            Err(_) => 0,
        };
        let format = if format.is_empty() { "%X" } else { format };
        zone::strftime(format, second, &self.zone)
    }
}

/// Padded and cut as `%s` does it: `-20.10`.
fn fit(text: &str, modifiers: &str) -> String {
    let (width, precision) = modifiers.split_once('.').map_or((modifiers, None), |(a, b)| (a, Some(b)));
    let left = width.contains('-');
    let width = width.trim_start_matches(['-', '+', ' ', '#', '0']).parse().unwrap_or(0);
    let precision = precision.map_or(usize::MAX, |precision| precision.parse().unwrap_or(0));
    let text: String = text.chars().take(precision).collect();
    if left { format!("{text:<width$}") } else { format!("{text:>width$}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_times(format: &str, args: &[&str]) -> Vec<String> {
        let clock = Clock { now: 1_000_000_000, started: 999_999_999, zone: TimeZone::UTC };
        clock.with_times(format, &args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn times_are_written_into_the_format() {
        assert_eq!(with_times("%(%F %T)T\\n", &["-1"]), ["2001-09-09 01:46:40\\n"]);
        assert_eq!(with_times("%(%s)T %s", &["-2", "a b"]), ["999999999 %s", "a b"]);
        assert_eq!(with_times("%5d%%(x)T%(%Y)T", &["3"]), ["%5d%%(x)T2001", "3"]);
        assert_eq!(with_times("%-6(%Y)T|%*s", &["0", "3", "x"]), ["1970  |%*s", "3", "x"]);
        // The format is used again for further arguments.
        assert_eq!(with_times("%(%s)T %s;", &["1", "a", "2", "b"]), ["1 %s;2 %s;", "a", "b"]);
        assert_eq!(with_times("%(100%%)T", &[]), ["100%%"]);
    }
}
