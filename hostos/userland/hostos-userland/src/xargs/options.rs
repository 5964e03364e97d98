//! The command line of `xargs`. clap cannot read it: `-e`, `-i` and `-l` take a value only in the same word.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

const HELP: &str = "\
Usage: xargs [OPTION]... [COMMAND [ARGUMENT]...]
Runs COMMAND, or echo, with further arguments from the input.

  -0, --null                 items end with a zero byte
  -a, --arg-file=FILE        read FILE instead of standard input
  -d, --delimiter=CHARACTER  items end with this character
  -E END, -e, --eof[=END]    stop at this item
  -I R, -i, --replace[=R]    run once for each line, which replaces R or {}
  -L N, -l, --max-lines[=N]  at most N lines for each command
  -n, --max-args=N           at most N items for each command
  -P, --max-procs=N          run N commands at a time; 0 is no limit
  -r, --no-run-if-empty      run nothing if there is no item
  -s, --max-chars=N          at most N bytes for each command
  -t, --verbose              print each command before it runs
  -x, --exit                 fail if the items of -n exceed -s";

const LONG: [(&str, u8); 14] = [
    ("null", b'0'),
    ("arg-file", b'a'),
    ("delimiter", b'd'),
    ("eof", b'e'),
    ("help", b'h'),
    ("replace", b'i'),
    ("max-lines", b'l'),
    ("max-args", b'n'),
    ("max-procs", b'P'),
    ("no-run-if-empty", b'r'),
    ("max-chars", b's'),
    ("verbose", b't'),
    ("version", b'V'),
    ("exit", b'x'),
];
const WITH_VALUE: &[u8] = b"adEILnPs";
const WITH_OPTIONAL_VALUE: &[u8] = b"eil";

/// How much of the input one command gets.
#[derive(Default, PartialEq, Eq)]
pub(super) enum Grouping {
    #[default]
    AllThatFit,
    Items(usize),
    Lines(usize),
    /// Each command gets one line, which replaces this text in the arguments.
    Replace(Vec<u8>),
}

#[derive(Default)]
pub(super) struct Options {
    pub(super) command: Vec<OsString>,
    pub(super) file: Option<PathBuf>,
    pub(super) delimiter: Option<u8>,
    pub(super) end: Option<Vec<u8>>,
    pub(super) grouping: Grouping,
    pub(super) processes: usize,
    pub(super) bytes: usize,
    pub(super) skips_empty: bool,
    pub(super) is_verbose: bool,
    pub(super) must_fit: bool,
    /// The help or version text to print instead of running commands.
    pub(super) text: Option<&'static str>,
}

impl Options {
    pub(super) fn parse(args: Vec<OsString>) -> Result<Self, String> {
        let mut options = Self { processes: 1, bytes: 128 * 1024, ..Self::default() };
        let mut words = args.into_iter().skip(1).peekable();
        while let Some(word) = words.next_if(|word| matches!(word.as_bytes(), [b'-', _, ..])) {
            if word == "--" {
                break;
            }
            let about = |problem: &str| format!("{}: {problem}; see xargs --help", word.display());
            for (letter, attached) in letters(word.as_bytes()).ok_or_else(|| about("unknown option"))? {
                let following = if attached.is_none() && WITH_VALUE.contains(&letter) {
                    Some(words.next().ok_or_else(|| about("a value is missing"))?)
                } else {
                    words.next_if(|next| word == "--max-lines" && number(next.as_bytes(), 0).is_ok())
                };
                options.set(letter, attached.or(following.as_deref().map(OsStr::as_bytes))).map_err(about)?;
            }
        }
        options.command = words.collect();
        if options.command.is_empty() {
            options.command.push("echo".into());
        }
        Ok(options)
    }

    fn set(&mut self, letter: u8, value: Option<&[u8]>) -> Result<(), &'static str> {
        let text = value.unwrap_or_default();
        match letter {
            b'0' => self.delimiter = Some(0),
            b'a' => self.file = (text != b"-").then(|| OsStr::from_bytes(text).into()),
            b'd' => {
                self.delimiter = Some(character(text).ok_or("the delimiter must be one byte, or an escape")?)
            }
            b'E' | b'e' => self.end = (!text.is_empty()).then(|| text.to_vec()),
            b'I' | b'i' if value == Some(b"") => return Err("the text to replace is empty"),
            b'I' | b'i' => self.grouping = Grouping::Replace(value.unwrap_or(b"{}").to_vec()),
            b'L' | b'l' => self.grouping = Grouping::Lines(number(value.unwrap_or(b"1"), 1)?),
            // `-I` already implies `-n 1`.
            b'n' if text == b"1" && matches!(self.grouping, Grouping::Replace(_)) => {}
            b'n' => self.grouping = Grouping::Items(number(text, 1)?),
            b'P' => self.processes = Some(number(text, 0)?).filter(|count| *count > 0).unwrap_or(usize::MAX),
            b'r' => self.skips_empty = true,
            b's' => self.bytes = number(text, 1)?,
            b't' => self.is_verbose = true,
            b'x' => self.must_fit = true,
            b'h' => self.text = Some(HELP),
            b'V' => self.text = Some(concat!("xargs ", env!("CARGO_PKG_VERSION"))),
            _ => return Err("unknown option"),
        }
        Ok(())
    }
}

/// Splits one word into option letters, each with its attached value if any.
fn letters(word: &[u8]) -> Option<Vec<(u8, Option<&[u8]>)>> {
    let takes_value = |letter: &u8| WITH_VALUE.contains(letter) || WITH_OPTIONAL_VALUE.contains(letter);
    if let Some(long) = word.strip_prefix(b"--") {
        let mut parts = long.splitn(2, |byte| *byte == b'=');
        let name = parts.next()?;
        let value = parts.next();
        let (_, letter) = LONG.iter().find(|(known, _)| known.as_bytes() == name)?;
        return (value.is_none() || takes_value(letter)).then(|| vec![(*letter, value)]);
    }
    let (flags, rest) = word.split_at(word.iter().position(takes_value).unwrap_or(word.len()));
    let last = rest.split_first().map(|(letter, value)| (*letter, (!value.is_empty()).then_some(value)));
    Some(flags[1..].iter().map(|letter| (*letter, None)).chain(last).collect())
}

fn number(text: &[u8], least: usize) -> Result<usize, &'static str> {
    let number = String::from_utf8_lossy(text).parse().ok();
    number.filter(|number| *number >= least).ok_or("the value is not a positive number")
}

fn character(text: &[u8]) -> Option<u8> {
    let code = |digits, radix| u8::from_str_radix(str::from_utf8(digits).ok()?, radix).ok();
    match text {
        [byte] | [b'\\', byte @ b'\\'] => Some(*byte),
        [b'\\', b'x', digits @ ..] => code(digits, 16),
        [b'\\', letter @ b'a'..=b'z'] => b"abtnvfr".iter().zip(7..).find(|it| it.0 == letter).map(|it| it.1),
        [b'\\', digits @ ..] => code(digits, 8),
        _ => None,
    }
}
