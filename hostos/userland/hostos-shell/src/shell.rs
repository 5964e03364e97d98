//! Everything that a running shell remembers. A subshell gets its copy from `fork`.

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
    /// The path by which `cd` reached the working directory. Only `cd ..` and what is printed depend on it.
    pub(crate) directory: Bytes,
    /// Of `pushd`, newest first, without the working directory.
    pub(crate) directory_stack: Vec<Bytes>,
    /// Inherited entries whose names no variable can have. Programs inherit them in turn.
    pub(crate) foreign_environment: Vec<Bytes>,
    /// `PIPESTATUS`.
    pub(crate) stage_statuses: Vec<i32>,
    /// Of the last command substitution in the current command.
    pub(crate) substitution_status: i32,
    /// The arguments of the current builtin that were written as `NAME=(…)`.
    pub(crate) array_arguments: Vec<Bytes>,
    /// That of the current builtin, which `command` passes on to its program.
    pub(crate) builtin_turn: Turn,
    /// How many letters of the argument at `OPTIND` `getopts` has returned.
    pub(crate) getopts_offset: usize,
    /// `set` has replaced `$@` outside of functions, which `source FILE ARG` then does not undo.
    pub(crate) has_set_arguments: bool,
    /// Kept here while `read` waits, so that a fatal signal restores the terminal too.
    pub(crate) changed_terminal: Option<crate::builtins::ChangedTerminal>,
}

/// Where the shell is in its script.
#[derive(Default)]
pub(crate) struct Position {
    pub(crate) line: usize,
    pub(crate) command: Option<Rc<Command>>,
    /// Functions and files, outermost first.
    pub(crate) frames: Vec<Frame>,
    pub(crate) loops: usize,
    /// How many enclosing commands test this one's status, which suspends `set -e`.
    pub(crate) conditions: usize,
    pub(crate) subshells: usize,
    /// An enclosing command has given this one its input, which commands in the background then keep.
    pub(crate) has_redirected_input: bool,
    /// This process is running a function or builtin that was called with redirections.
    pub(crate) is_in_redirected_call: bool,
    /// This process is running `-c`, `eval`, `source`, a trap, a substitution, or the simple command that it was forked for.
    pub(crate) is_in_text: bool,
    /// The depth of `eval`, `source` and substitutions, which `set -x` shows.
    pub(crate) evaluations: usize,
    /// The lowest address of the stack at which a command may still start.
    pub(crate) stack_limit: usize,
}

impl Shell {
    /// Unlike the option, this is false in a subshell.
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
