//! The state of a running shell. A subshell gets its own copy through `fork`.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use shell_core::ast::Command;
use shell_core::options::Flag;
use shell_core::{Bytes, Host as _, State};

use crate::computed::Counters;
use crate::descriptors::Descriptors;
use crate::execute::{Frame, Function, Turn};
use crate::flow::Outcome;
use crate::interactive::Session;
use crate::jobs::Jobs;
use crate::lookup::Programs;
use crate::sys;
use crate::traps::Traps;

#[derive(Default)]
pub(crate) struct Shell {
    pub(crate) state: State,
    pub(crate) position: Position,
    pub(crate) functions: BTreeMap<Bytes, Function>,
    pub(crate) disabled_builtins: BTreeSet<&'static str>,
    pub(crate) programs: Programs,
    pub(crate) descriptors: Descriptors,
    pub(crate) traps: Traps,
    pub(crate) jobs: Jobs,
    pub(crate) session: Session,
    pub(crate) counters: Counters,
    /// The logical path by which `cd` reached the working directory. It affects only `cd ..` and printed paths.
    pub(crate) directory: Bytes,
    /// The stack of `pushd`, newest first, without the working directory.
    pub(crate) directory_stack: Vec<Bytes>,
    /// The inherited environment entries whose names are not valid variable names. They are passed on to programs.
    pub(crate) foreign_environment: Vec<Bytes>,
    /// The value of `PIPESTATUS`.
    pub(crate) stage_statuses: Vec<i32>,
    /// The status of the last command substitution in the current command.
    pub(crate) substitution_status: i32,
    /// The arguments of the current builtin that were written as `NAME=(…)`.
    pub(crate) array_arguments: Vec<Bytes>,
    /// The `Turn` of the running builtin, which says whether this process has more work afterwards. The `command`
    /// builtin passes it on to the program that it runs.
    pub(crate) builtin_turn: Turn,
    /// The number of letters that `getopts` has consumed from the argument at `OPTIND`.
    pub(crate) getopts_offset: usize,
    /// Whether `set` has replaced `$@` outside a function. If so, `source FILE ARG` does not restore `$@`.
    pub(crate) has_set_arguments: bool,
    /// The guard for the terminal settings that `read` has changed. It is stored here while `read` waits, so that the
    /// terminal is also restored after a fatal signal.
    pub(crate) changed_terminal: Option<crate::builtins::ChangedTerminal>,
}

/// Where the shell is in its script.
#[derive(Default)]
pub(crate) struct Position {
    pub(crate) line: usize,
    pub(crate) command: Option<Rc<Command>>,
    /// The running functions and sourced files, outermost first.
    pub(crate) frames: Vec<Frame>,
    pub(crate) loops: usize,
    /// The number of enclosing commands that test the current command's status and so suspend `set -e`.
    pub(crate) conditions: usize,
    pub(crate) subshells: usize,
    /// Whether an enclosing command has redirected standard input. Background commands then keep that input.
    pub(crate) has_redirected_input: bool,
    /// Whether this process is running a function or builtin that was called with redirections.
    pub(crate) is_in_redirected_call: bool,
    /// Whether this process is running evaluated text: `-c`, `eval`, `source`, a trap or a substitution. Also true if
    /// the process was forked to run just one simple command.
    pub(crate) is_in_text: bool,
    /// The depth of `eval`, `source` and substitutions, which `set -x` shows.
    pub(crate) evaluations: usize,
    /// The lowest address of the stack at which a command may still start.
    pub(crate) stack_limit: usize,
}

impl Shell {
    /// Returns whether the shell is interactive. Unlike the shell option, the result is false in a subshell.
    pub(crate) fn is_interactive(&self) -> bool {
        self.is_on(Flag::Interactive) && self.position.subshells == 0
    }

    pub(crate) fn variable(&self, name: &str) -> Option<&[u8]> {
        self.state.variables.text(name)
    }

    pub(crate) fn print(&self, text: impl AsRef<[u8]>) -> Outcome {
        sys::fd::write_all(1, text.as_ref()).map_err(|error| sys::error("write error", error))?;
        Ok(0)
    }

    pub(crate) fn print_line(&self, line: impl AsRef<[u8]>) -> Outcome {
        self.print_lines([line])
    }

    pub(crate) fn print_lines(&self, lines: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Outcome {
        let mut text = Bytes::new();
        for line in lines {
            text.extend(line.as_ref());
            text.push(b'\n');
        }
        self.print(text)
    }
}
