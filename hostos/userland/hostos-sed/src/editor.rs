//! The main cycle of sed. Each cycle reads a line, runs the commands that apply to that line, and prints the result.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::process::Stdio;

use posix_regex::Regex;

use crate::input::{Input, Line};
use crate::options::Options;
use crate::output::{self, Output};
use crate::script::{Action, Address, Command, Pattern, RangeEnd, Script};
use crate::substitute::Substitution;
use crate::{Error, escapes};

pub(crate) struct Editor<'a> {
    script: &'a Script,
    options: &'a Options,
    stdout: Output,
    /// The output that replaces `stdout` under `-i`.
    edited: Option<Output>,
    /// The open files for [`Script::outputs`]. `None` stands for `stdout`.
    files: Vec<Option<Output>>,
    /// The input files of `R`. `None` marks a file that could not be opened.
    readers: BTreeMap<&'a Path, Option<BufReader<File>>>,
    line: Line,
    hold: Line,
    /// The output to print before the next line is read.
    appended: Vec<Appended<'a>>,
    /// The state of each command's address range.
    ranges: Vec<Range>,
    last_regex: Option<&'a Regex>,
    has_substituted: bool,
}

enum Appended<'a> {
    Text(Vec<u8>),
    File(&'a Path),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Range {
    NotStarted,
    /// The range has been open since this line number.
    Open(u64),
    Closed,
}

/// How execution continues after a command.
enum Flow {
    Continue,
    Jump(usize),
    EndCycle { prints: bool },
    Quit(u8),
}

impl<'a> Editor<'a> {
    pub(crate) fn new(script: &'a Script, options: &'a Options) -> Result<Self, Error> {
        let create = |name: &Path| Output::create(name, options.line_end);
        let files =
            script.outputs.iter().map(|name| (name.as_os_str() != output::STDOUT).then(|| create(name)));
        Ok(Self {
            script,
            options,
            stdout: create(Path::new(output::STDOUT))?,
            edited: None,
            files: files.map(Option::transpose).collect::<Result<_, _>>()?,
            readers: BTreeMap::new(),
            line: Line::EMPTY,
            hold: Line::EMPTY,
            appended: Vec::new(),
            ranges: Vec::new(),
            last_regex: None,
            has_substituted: false,
        })
    }

    /// Edits `input` to its end. If a `q` command stops the script earlier, returns its exit code.
    pub(crate) fn run(&mut self, input: &mut Input<'_>, edited: Option<Output>) -> Result<Option<u8>, Error> {
        let initial = |command: &Command| match command.first {
            Some(Address::Line(0)) => Range::Open(0),
            _ => Range::NotStarted,
        };
        self.ranges = self.script.commands.iter().map(initial).collect();
        self.edited = edited;
        self.hold = Line::EMPTY;
        self.readers.retain(|name, _| name.as_os_str() == "/dev/stdin");
        let mut quit = None;
        while quit.is_none() && !self.is_at_end(input)? {
            self.line.text.clear();
            self.read(input)?;
            quit = self.cycle(input)?;
        }
        self.output().flush()?;
        self.stdout.flush()?;
        Ok(quit)
    }

    fn cycle(&mut self, input: &mut Input<'_>) -> Result<Option<u8>, Error> {
        let mut index = 0;
        let prints = loop {
            let Some(command) = self.script.commands.get(index) else { break true };
            let flow = match (self.selects(index, input)? != command.is_negated, &command.action) {
                (true, _) => self.perform(index, input)?,
                (false, Action::Block(end)) => Flow::Jump(*end),
                (false, _) => Flow::Continue,
            };
            match flow {
                Flow::Continue => index += 1,
                Flow::Jump(target) => index = target,
                Flow::EndCycle { prints } => break prints,
                Flow::Quit(code) => return Ok(Some(code)),
            }
        };
        self.end_cycle(prints).map(|()| None)
    }

    fn end_cycle(&mut self, prints: bool) -> Result<(), Error> {
        if prints && !self.options.quiet {
            self.print(None, false)?;
        }
        std::mem::take(&mut self.appended).into_iter().try_for_each(|appended| match appended {
            Appended::Text(text) => self.output().bytes(&text),
            Appended::File(name) => self.output().copy(name),
        })
    }

    fn selects(&mut self, index: usize, input: &mut Input<'_>) -> Result<bool, Error> {
        let command = &self.script.commands[index];
        let number = input.line_number;
        let Some(first) = &command.first else { return Ok(true) };
        let Some(last) = &command.last else { return self.matches(first, input) };
        let start = match (self.ranges[index], first) {
            (Range::Open(start), _) => start,
            // `n` or `d` may have skipped this command on the range's first line.
            (Range::NotStarted, Address::Line(line)) if number >= *line => number,
            (_, Address::Line(_)) => return Ok(false),
            _ if self.matches(first, input)? => number,
            _ => return Ok(false),
        };
        let is_new = !matches!(self.ranges[index], Range::Open(_));
        let ends = match last {
            RangeEnd::At(Address::Line(line)) => number >= *line,
            RangeEnd::At(Address::Matching(_)) if is_new => false,
            RangeEnd::At(address) => self.matches(address, input)?,
            RangeEnd::After(count) => number - start >= *count,
            RangeEnd::Multiple(divisor) => *divisor == 0 || number / divisor > start / divisor,
        };
        self.ranges[index] = if ends { Range::Closed } else { Range::Open(start) };
        let is_past = matches!(last, RangeEnd::At(Address::Line(line)) if number > *line);
        Ok(!is_past || is_new && !matches!(first, Address::Line(line) if *line != number))
    }

    fn matches(&mut self, address: &'a Address, input: &mut Input<'_>) -> Result<bool, Error> {
        let number = input.line_number;
        Ok(match address {
            Address::Line(line) => number == *line,
            Address::Every { first, step } => number >= *first && (number - first).is_multiple_of(*step),
            Address::Last => self.is_at_end(input)?,
            Address::Matching(pattern) => self.regex(pattern)?.is_match(&self.line.text)?,
        })
    }

    fn regex(&mut self, pattern: &'a Pattern) -> Result<&'a Regex, Error> {
        self.last_regex = pattern.as_deref().or(self.last_regex);
        self.last_regex.ok_or_else(|| Error::Script("no previous regular expression".into()))
    }

    fn perform(&mut self, index: usize, input: &mut Input<'_>) -> Result<Flow, Error> {
        let Options { line_end, encoding, .. } = *self.options;
        match &self.script.commands[index].action {
            Action::Block(_) => {}
            Action::Jump { target, when } => {
                if when.is_none_or(|wanted| wanted == std::mem::take(&mut self.has_substituted)) {
                    return Ok(Flow::Jump(*target));
                }
            }
            Action::Append(text) => self.appended.push(Appended::Text(text.clone())),
            Action::Insert(text) => self.insert(text)?,
            Action::Change(text) => {
                if !matches!(self.ranges[index], Range::Open(_)) {
                    self.insert(text)?;
                }
                return Ok(Flow::EndCycle { prints: false });
            }
            Action::Delete => return Ok(Flow::EndCycle { prints: false }),
            Action::DeleteFirstLine => {
                let Some(end) = self.end_of_first_line() else { return Ok(Flow::EndCycle { prints: false }) };
                self.line.text.drain(..=end);
                return Ok(Flow::Jump(0));
            }
            Action::Execute(command) if command.is_empty() => self.execute_line()?,
            Action::Execute(command) => {
                let printed = self.execute(command)?;
                self.output().bytes(&printed)?;
            }
            Action::PrintFileName => self.output().line(input.name.as_os_str().as_bytes(), true)?,
            Action::PrintLineNumber => self.output().line(input.line_number.to_string().as_bytes(), true)?,
            Action::Get { appends } => transfer(&self.hold, &mut self.line, appends.then_some(line_end)),
            Action::Hold { appends } => transfer(&self.line, &mut self.hold, appends.then_some(line_end)),
            Action::Exchange => std::mem::swap(&mut self.line, &mut self.hold),
            Action::List { width } => {
                let listed = escapes::listed(&self.line.text, *width);
                self.output().line(&listed[..listed.len() - 1], true)?;
            }
            Action::Next { appends } => return self.next(*appends, input),
            Action::Print { file, first_line_only } => self.print(*file, *first_line_only)?,
            Action::Quit { code, prints } => {
                if *prints {
                    self.end_cycle(true)?;
                    self.output().bytes(b"")?;
                }
                return Ok(Flow::Quit(*code));
            }
            Action::AppendFile(name) => self.appended.push(Appended::File(name)),
            Action::InsertFile(name) => self.output().copy(name)?,
            Action::AppendLine(name) => self.append_line(name)?,
            Action::Substitute(substitution) => self.substitute(substitution)?,
            Action::Translate(pairs) => {
                let translated = |c| pairs.iter().find(|pair| pair.0 == c).map_or(c, |pair| &pair.1[..]);
                self.line.text = encoding.chars(&self.line.text).flat_map(translated).copied().collect();
            }
            Action::Clear => self.line.text.clear(),
        }
        Ok(Flow::Continue)
    }

    fn next(&mut self, appends: bool, input: &mut Input<'_>) -> Result<Flow, Error> {
        if self.is_at_end(input)? {
            return Ok(Flow::EndCycle { prints: !(appends && self.options.posix) });
        }
        self.end_cycle(!appends)?;
        if appends {
            self.line.text.push(self.options.line_end);
        } else {
            self.line.text.clear();
        }
        self.read(input).map(|()| Flow::Continue)
    }

    fn substitute(&mut self, substitution: &'a Substitution) -> Result<(), Error> {
        let regex = self.regex(&substitution.pattern)?;
        let Some(text) = substitution.apply(regex, &self.line.text, self.options.encoding)? else {
            return Ok(());
        };
        self.line.text = text;
        self.has_substituted = true;
        if substitution.prints_before_executing {
            self.print(None, false)?;
        }
        if substitution.executes {
            self.execute_line()?;
        }
        if substitution.prints {
            self.print(None, false)?;
        }
        substitution.file.map_or(Ok(()), |file| self.print(Some(file), false))
    }

    fn append_line(&mut self, name: &'a Path) -> Result<(), Error> {
        let open = || output::open_for_reading(name).ok().map(BufReader::new);
        let mut text = Vec::new();
        if let Some(reader) = self.readers.entry(name).or_insert_with(open)
            && reader.read_until(self.options.line_end, &mut text).map_err(Error::io("read", name))? > 0
        {
            self.appended.push(Appended::Text(text));
        }
        Ok(())
    }

    fn execute_line(&mut self) -> Result<(), Error> {
        self.line.text = self.execute(&self.line.text.clone())?;
        self.line.text.pop_if(|byte| *byte == b'\n');
        Ok(())
    }

    fn execute(&mut self, command: &[u8]) -> Result<Vec<u8>, Error> {
        self.stdout.flush()?;
        let mut shell = std::process::Command::new("/bin/sh");
        shell.arg("-c").arg(OsStr::from_bytes(command)).stdin(Stdio::inherit()).stderr(Stdio::inherit());
        Ok(shell.output().map_err(Error::io("run", Path::new("/bin/sh")))?.stdout)
    }

    fn insert(&mut self, text: &[u8]) -> Result<(), Error> {
        text.split_last().map_or(Ok(()), |(_, line)| self.output().line(line, true))
    }

    fn print(&mut self, file: Option<usize>, first_line_only: bool) -> Result<(), Error> {
        let end = if first_line_only { self.end_of_first_line() } else { None };
        let text = &self.line.text[..end.unwrap_or(self.line.text.len())];
        let is_terminated = end.is_some() || self.line.is_terminated;
        match file.map(|index| &mut self.files[index]) {
            // A later `r` may read the file.
            Some(Some(output)) => output.line(text, is_terminated).and_then(|()| output.flush()),
            Some(None) => self.stdout.line(text, is_terminated),
            None => self.edited.as_mut().unwrap_or(&mut self.stdout).line(text, is_terminated),
        }
    }

    fn end_of_first_line(&self) -> Option<usize> {
        self.line.text.iter().position(|byte| *byte == self.options.line_end)
    }

    fn output(&mut self) -> &mut Output {
        self.edited.as_mut().unwrap_or(&mut self.stdout)
    }

    /// Returns whether the input has ended. Flushes before a read that may block, so that `tail -f | sed` shows each
    /// line immediately.
    fn is_at_end(&mut self, input: &mut Input<'_>) -> Result<bool, Error> {
        if input.is_drained() {
            self.stdout.flush()?;
        }
        input.is_at_end()
    }

    fn read(&mut self, input: &mut Input<'_>) -> Result<(), Error> {
        self.has_substituted = false;
        input.read(&mut self.line)
    }
}

/// Copies between the pattern space and the hold space. With a `separator`, appends instead of replacing.
fn transfer(from: &Line, to: &mut Line, separator: Option<u8>) {
    match separator {
        Some(separator) => to.text.push(separator),
        None => to.text.clear(),
    }
    to.is_terminated = from.is_terminated;
    to.text.extend_from_slice(&from.text);
}
