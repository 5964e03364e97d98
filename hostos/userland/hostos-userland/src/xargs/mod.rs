//! `xargs`, with the results and exit codes of GNU's.

mod input;
mod options;

use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::process::{Command, ExitCode, Stdio};

use rustix::process::{Pid, WaitOptions};
use uucore::display::Quotable as _;

use options::{Grouping, Options};

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let options = match Options::parse(args) {
        Ok(options) => options,
        Err(problem) => return crate::failed("xargs", &problem),
    };
    if let Some(text) = options.text {
        println!("{text}");
        return ExitCode::SUCCESS;
    }
    let mut commands =
        Commands { options: &options, running: HashSet::new(), code: ExitCode::SUCCESS, has_stopped: false };
    let started = match &options.grouping {
        Grouping::Replace(pattern) => for_each_line(&mut commands, pattern),
        _ => for_each_group(&mut commands),
    };
    let ended = commands.wait_for_fewer_than(1);
    crate::finish("xargs", 1, started.and(ended).map(|()| commands.code))
}

fn open(options: &Options) -> io::Result<impl io::BufRead> {
    crate::open_input(options.file.as_deref().unwrap_or("-".as_ref()))
}

fn for_each_line(commands: &mut Commands<'_>, pattern: &[u8]) -> io::Result<()> {
    let options = commands.options;
    let mut input = open(options)?;
    while !commands.has_stopped
        && let Some(line) = input::next(&mut input, options)?
    {
        let mut words = options.command.clone();
        for word in &mut words[1..] {
            *word = replaced(word, pattern, &line.text);
        }
        commands.start(&words)?;
    }
    Ok(())
}

fn replaced(word: &OsStr, pattern: &[u8], text: &[u8]) -> OsString {
    let mut result = Vec::new();
    let mut rest = word.as_bytes();
    while let Some(start) = memchr::memmem::find(rest, pattern) {
        result.extend(rest[..start].iter().chain(text));
        rest = &rest[start + pattern.len()..];
    }
    result.extend(rest);
    OsString::from_vec(result)
}

fn for_each_group(commands: &mut Commands<'_>) -> io::Result<()> {
    let options = commands.options;
    let (limit, counts_lines, must_fit) = match options.grouping {
        Grouping::Items(limit) => (limit, false, options.must_fit),
        Grouping::Lines(limit) => (limit, true, true),
        _ => (usize::MAX, false, false),
    };
    let empty = || Group { words: options.command.clone(), bytes: size(&options.command), count: 0 };
    let has_items = |group: &Group| group.words.len() > options.command.len();
    let mut input = open(options)?;
    let mut group = empty();
    let mut runs_if_empty = !options.skips_empty;
    while !commands.has_stopped
        && let Some(item) = input::next(&mut input, options)?
    {
        runs_if_empty = false;
        if group.bytes + item.text.len() >= options.bytes {
            if must_fit || !has_items(&group) {
                return Err(input::too_long(options));
            }
            commands.start(&group.words)?;
            group = empty();
        }
        group.bytes += item.text.len() + 1;
        group.count += usize::from(item.ends_line || !counts_lines);
        group.words.push(OsString::from_vec(item.text));
        if group.count == limit {
            commands.start(&group.words)?;
            group = empty();
        }
    }
    if runs_if_empty || has_items(&group) {
        commands.start(&group.words)?;
    }
    Ok(())
}

/// A command whose arguments are still being collected.
struct Group {
    words: Vec<OsString>,
    bytes: usize,
    /// The number of items or lines collected so far.
    count: usize,
}

fn size(words: &[OsString]) -> usize {
    words.iter().map(|word| word.len() + 1).sum()
}

struct Commands<'a> {
    options: &'a Options,
    running: HashSet<Pid>,
    code: ExitCode,
    /// Whether `xargs` has stopped, so that no further command may start.
    has_stopped: bool,
}

impl Commands<'_> {
    /// Starts a command, and waits until another command may start.
    fn start(&mut self, words: &[OsString]) -> io::Result<()> {
        while !self.running.is_empty() && self.reap(WaitOptions::NOHANG)? {}
        if self.has_stopped {
            return Ok(());
        }
        if size(words) > self.options.bytes {
            return Err(input::too_long(self.options));
        }
        if self.options.is_verbose {
            eprintln!(
                "{}",
                words.iter().map(|word| word.maybe_quote().to_string()).collect::<Vec<_>>().join(" ")
            );
        }
        let stdin = if self.options.file.is_some() { Stdio::inherit() } else { Stdio::null() };
        match Command::new(&words[0]).args(&words[1..]).stdin(stdin).spawn() {
            Ok(child) => {
                self.running.insert(Pid::from_child(&child));
            }
            Err(error) => {
                self.code = crate::not_started("xargs", &words[0].to_string_lossy(), &error);
                self.has_stopped = true;
            }
        }
        self.wait_for_fewer_than(self.options.processes)
    }

    fn wait_for_fewer_than(&mut self, count: usize) -> io::Result<()> {
        while self.running.len() >= count {
            self.reap(WaitOptions::empty())?;
        }
        Ok(())
    }

    /// Reaps a child, and returns whether any child had exited. That child is not necessarily one of our commands: a
    /// process keeps its children across `exec`, so xargs may have inherited some.
    fn reap(&mut self, how: WaitOptions) -> io::Result<bool> {
        let Some((pid, status)) = rustix::process::wait(how)? else { return Ok(false) };
        let is_ours = self.running.remove(&pid);
        if is_ours && !self.has_stopped {
            match (status.exit_status(), status.terminating_signal()) {
                (Some(0), _) => {}
                (Some(255), _) => self.stop(124, "exited with status 255"),
                (_, Some(signal)) => self.stop(125, &format!("terminated by signal {signal}")),
                _ => self.code = ExitCode::from(123),
            }
        }
        Ok(true)
    }

    fn stop(&mut self, code: u8, reason: &str) {
        eprintln!("xargs: {}: {reason}", self.options.command[0].display());
        self.code = ExitCode::from(code);
        self.has_stopped = true;
    }
}
