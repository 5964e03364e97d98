//! The shell state that expansion uses, and its interface to the surrounding process.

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
    /// The variables of all scopes.
    pub variables: Variables,
    /// The options of `set` and `shopt`.
    pub options: Options,
    /// The text of each alias, by name.
    pub aliases: BTreeMap<Bytes, Bytes>,
    /// The name of the shell or script (`$0`).
    pub name: Bytes,
    /// The positional parameters (`$@`).
    pub arguments: Vec<Bytes>,
    /// The status of the last command (`$?`).
    pub status: i32,
    /// The PID of the shell (`$$`).
    pub pid: i32,
    /// The PID of the last background process (`$!`).
    pub last_background: Option<i32>,
    /// The current depth of nested evaluations, as when a variable's value is itself an expression.
    pub(crate) depth: usize,
}

impl State {
    /// Returns the encoding of the locale that the shell's variables select.
    pub fn encoding(&self) -> Encoding {
        let mut values =
            ["LC_ALL", "LC_CTYPE", "LANG"].into_iter().filter_map(|name| self.variables.text(name));
        let locale = values.find(|value| !value.is_empty()).unwrap_or_default();
        let is_utf8 = |part: &[u8]| part.eq_ignore_ascii_case(b"utf-8") || part.eq_ignore_ascii_case(b"utf8");
        if locale.split(|byte| b".@".contains(byte)).any(is_utf8) { Encoding::Utf8 } else { Encoding::Bytes }
    }

    /// Returns the text of an alias, if aliases are being expanded.
    pub fn alias(&self, name: &[u8]) -> Option<&Bytes> {
        if self.options.is_on(Flag::ExpandAliases) { self.aliases.get(name) } else { None }
    }

    pub(crate) fn separators(&self) -> &[u8] {
        self.variables.text("IFS").unwrap_or(b" \t\n")
    }
}

/// The process that runs a script.
pub trait Host {
    /// Returns the shell's parameters and options.
    fn state(&self) -> &State;
    /// Returns the shell's parameters and options for modification.
    fn state_mut(&mut self) -> &mut State;
    /// Runs commands and returns their output without trailing newlines.
    fn capture(&mut self, commands: &List) -> Result<Bytes>;
    /// Parses and runs the text in backquotes, and returns its output without trailing newlines.
    fn capture_text(&mut self, text: &[u8]) -> Result<Bytes>;
    /// Starts the commands of a process substitution, and returns the path of a pipe. If `is_written` is true, the pipe
    /// leads to their input. Otherwise it carries their output.
    fn pipe_path(&mut self, commands: &List, is_written: bool) -> Result<Bytes>;
    /// Returns the present value of a variable such as `RANDOM`.
    fn computed(&mut self, name: &str) -> Value;
    /// Notifies the host of an assignment, since assigning to some variables has side effects.
    fn assigned(&mut self, name: &str);
    /// Returns the names in a directory, without `.` and `..`. The list is empty if the directory cannot be read.
    fn directory(&self, path: &[u8]) -> Vec<Bytes>;
    /// Returns the result of `test -LETTER PATH`.
    fn test_file(&self, letter: u8, path: &[u8]) -> bool;
    /// Returns the result of `-nt`, `-ot` or `-ef`.
    fn compare_files(&self, left: &[u8], operator: &str, right: &[u8]) -> bool;
    /// Returns the directory that `~PREFIX` stands for.
    fn tilde(&self, prefix: &[u8]) -> Option<Bytes>;
    /// Expands a text as a prompt.
    fn prompt(&mut self, text: &[u8]) -> Bytes;
    /// Formats seconds since 1970 as strftime(3) does. The value -1 means the current time, and -2 means the time when
    /// the shell started.
    fn format_time(&self, format: &[u8], seconds: i64) -> Bytes;
    /// Reports a problem after which the command continues.
    fn warn(&self, message: &str);
    /// Prints a line for `set -x`.
    fn trace(&mut self, line: &[u8]);

    /// Returns whether an option is set.
    fn is_on(&self, flag: Flag) -> bool {
        self.state().options.is_on(flag)
    }
}
