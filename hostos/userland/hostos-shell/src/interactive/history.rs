//! The command history and its file.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;

use shell_core::Host as _;
use shell_core::options::Flag;
use shell_core::pattern::{Pattern, Syntax};
use shell_core::text::{number, show};

use crate::shell::Shell;
use crate::sys::{self, fd};

/// The default for `HISTSIZE`.
const USUAL_SIZE: i64 = 1000;

#[derive(Default)]
pub(crate) struct History {
    pub(crate) lines: Vec<String>,
    /// The number of recent lines that have not been saved to the history file.
    unsaved: usize,
    /// The number of lines in the history file that this shell has read or written. Lines that other shells have
    /// appended since the last read are not counted.
    in_file: usize,
}

impl History {
    pub(crate) fn read(&mut self, path: &[u8], only_new: bool) -> io::Result<()> {
        let text = fd::read_file(path)?;
        let text = show(&text);
        self.lines.extend(text.lines().skip(if only_new { self.in_file } else { 0 }).map(str::to_owned));
        self.in_file = text.lines().count();
        Ok(())
    }

    pub(crate) fn write(&mut self, path: &[u8], appends: bool) -> io::Result<()> {
        let lines = &self.lines[if appends { self.lines.len().saturating_sub(self.unsaved) } else { 0 }..];
        let mut file = OpenOptions::new()
            .create(true)
            .write(true)
            .append(appends)
            .truncate(!appends)
            .mode(0o600)
            .open(sys::path(path))?;
        file.write_all(lines.iter().flat_map(|line| [line, "\n"]).collect::<String>().as_bytes())?;
        self.in_file = lines.len() + if appends { self.in_file } else { 0 };
        self.unsaved = 0;
        Ok(())
    }

    /// Keeps only the last `size` lines. A negative size means no limit.
    fn keep_last(&mut self, size: i64) {
        self.lines.drain(..self.lines.len().saturating_sub(size.try_into().unwrap_or(usize::MAX)));
    }
}

impl Shell {
    pub(crate) fn add_history(&mut self, line: &[u8]) {
        let line = show(line.strip_suffix(b"\n").unwrap_or(line)).into_owned();
        if self.is_left_out(&line) {
            return;
        }
        let size = self.history_size();
        let history = &mut self.session.history;
        history.lines.push(line);
        history.unsaved += 1;
        history.keep_last(size);
    }

    fn is_left_out(&self, line: &String) -> bool {
        let list = |name| self.variable(name).unwrap_or_default().split(|&byte| byte == b':');
        let ignores = |kind: &[u8]| list("HISTCONTROL").any(|word| word == kind || word == b"ignoreboth");
        line.trim().is_empty()
            || (ignores(b"ignorespace") && line.starts_with(' '))
            || (ignores(b"ignoredups") && self.session.history.lines.last() == Some(line))
            || list("HISTIGNORE")
                .any(|pattern| Pattern::new(pattern, Syntax::of(&self.state)).matches(line.as_bytes()))
    }

    fn history_size(&self) -> i64 {
        self.variable("HISTSIZE").map_or(USUAL_SIZE, |size| number(size).unwrap_or(-1))
    }

    pub(crate) fn load_history(&mut self) {
        if let Some(path) = self.state.variables.text("HISTFILE") {
            // A new user has no history file.
            let _ = self.session.history.read(path, false);
        }
    }

    pub(super) fn save_history(&mut self) {
        let size =
            self.variable("HISTFILESIZE").map_or(self.history_size(), |size| number(size).unwrap_or(-1));
        let appends =
            self.is_on(Flag::HistAppend) || self.session.history.unsaved <= self.session.history.lines.len();
        if self.session.history.unsaved == 0 {
            return;
        }
        let Some(path) = self.state.variables.text("HISTFILE") else { return };
        // The home directory may be missing or read-only, as in a rescue shell.
        let _ = self.session.history.write(path, appends).and_then(|()| truncate(path, size));
    }
}

fn truncate(path: &[u8], size: i64) -> io::Result<()> {
    let mut stored = History::default();
    stored.read(path, false)?;
    stored.keep_last(size);
    if stored.lines.len() < stored.in_file { stored.write(path, false) } else { Ok(()) }
}
