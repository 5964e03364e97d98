//! What expansion reads and changes, and what it requests from the process around it.

use std::collections::BTreeMap;

use crate::ast::List;
use crate::options::{Flag, Options};
use crate::value::Value;
use crate::variables::Variables;
use crate::{Bytes, Encoding, Result};

/// The parameters and options of a shell.
#[derive(Default)]
#[non_exhaustive]
pub struct State {
    /// Of all scopes.
    pub variables: Variables,
    /// Of `set` and `shopt`.
    pub options: Options,
    /// By name.
    pub aliases: BTreeMap<Bytes, Bytes>,
    /// `$0`.
    pub name: Bytes,
    /// `$@`.
    pub arguments: Vec<Bytes>,
    /// `$?`.
    pub status: i32,
    /// `$$`.
    pub pid: i32,
    /// `$!`.
    pub last_background: Option<i32>,
    /// How many evaluations of variables' values are under way, each inside the last.
    pub(crate) depth: usize,
}

impl State {
    /// That of the locale which the shell's variables name.
    pub fn encoding(&self) -> Encoding {
        let mut values =
            ["LC_ALL", "LC_CTYPE", "LANG"].into_iter().filter_map(|name| self.variables.text(name));
        let locale = values.find(|value| !value.is_empty()).unwrap_or_default();
        let is_utf8 = |part: &[u8]| part.eq_ignore_ascii_case(b"utf-8") || part.eq_ignore_ascii_case(b"utf8");
        if locale.split(|byte| b".@".contains(byte)).any(is_utf8) { Encoding::Utf8 } else { Encoding::Bytes }
    }

    /// The text of an alias, if aliases are being expanded.
    pub fn alias(&self, name: &[u8]) -> Option<&Bytes> {
        if self.options.is_on(Flag::ExpandAliases) { self.aliases.get(name) } else { None }
    }

    pub(crate) fn separators(&self) -> &[u8] {
        self.variables.text("IFS").unwrap_or(b" \t\n")
    }
}

/// The process that runs a script.
pub trait Host {
    /// For reading parameters and options.
    fn state(&self) -> &State;
    /// For changing them.
    fn state_mut(&mut self) -> &mut State;
    /// The output of commands, without its final line breaks.
    fn capture(&mut self, commands: &List) -> Result<Bytes>;
    /// The same for the text in backquotes, which is parsed only when it runs.
    fn capture_text(&mut self, text: &[u8]) -> Result<Bytes>;
    /// Starts commands, and returns the path of a pipe to their input (`is_written`) or from their output.
    fn pipe_path(&mut self, commands: &List, is_written: bool) -> Result<Bytes>;
    /// The present value of a variable such as `RANDOM`.
    fn computed(&mut self, name: &str) -> Value;
    /// Notes an assignment, which for some variables has a further effect.
    fn assigned(&mut self, name: &str);
    /// The names in a directory, without `.` and `..`; none if it cannot be read.
    fn directory(&self, path: &[u8]) -> Vec<Bytes>;
    /// The result of `test -LETTER PATH`.
    fn test_file(&self, letter: u8, path: &[u8]) -> bool;
    /// The result of `-nt`, `-ot` or `-ef`.
    fn compare_files(&self, left: &[u8], operator: &str, right: &[u8]) -> bool;
    /// The directory that `~PREFIX` stands for.
    fn tilde(&self, prefix: &[u8]) -> Option<Bytes>;
    /// Expands a text as a prompt.
    fn prompt(&mut self, text: &[u8]) -> Bytes;
    /// Formats seconds since 1970 as strftime(3) does. -1 is now, and -2 the start of the shell.
    fn format_time(&self, format: &[u8], seconds: i64) -> Bytes;
    /// Reports a problem after which the command continues.
    fn warn(&self, message: &str);
    /// Prints a line for `set -x`.
    fn trace(&mut self, line: &[u8]);

    /// Whether an option is set.
    fn is_on(&self, flag: Flag) -> bool {
        self.state().options.is_on(flag)
    }
}
