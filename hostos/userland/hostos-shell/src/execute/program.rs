//! Starts external programs.

use std::io;

use shell_core::options::Flag;
use shell_core::text::{decimal, number, show};
use shell_core::variables::Attribute;
use shell_core::{Bytes, Host as _, print};

use super::Turn;
use crate::flow::Outcome;
use crate::jobs::Role;
use crate::shell::Shell;
use crate::sys::{self, process};

const NOT_FOUND_HANDLER: &[u8] = b"command_not_found_handle";

impl Shell {
    /// Runs the program at `path` and waits for it. `path` is `None` if the search found no program, in which case the
    /// command is handled as not found.
    pub(crate) fn run_program(&mut self, path: Option<Bytes>, fields: &[Bytes], turn: Turn) -> Outcome {
        let Some(path) = path else { return self.not_found(fields) };
        let may_replace = self.may_replace(turn);
        if may_replace && self.position.subshells == 0 {
            self.change_level(-1);
        }
        let environment = self.environment(&path);
        if may_replace {
            return Ok(self.exec(&path, fields, &environment));
        }
        // A fork is needed to change the group or the signals, and to explain a failure.
        let needs_fork = self.is_on(Flag::Monitor) || self.is_interactive();
        let pid = match (!needs_fork).then(|| process::spawn(&path, fields, &environment)) {
            Some(Ok(pid)) => {
                self.jobs.add_child(pid);
                pid
            }
            _ => self.fork(Role::Foreground { leader: None }, |shell| {
                Ok(shell.exec(&path, fields, &environment))
            })?,
        };
        Ok(self.wait_foreground(&[pid], || fields.join(&b' '))[0])
    }

    /// Returns whether a program may replace this process. That is allowed only if the shell has nothing left to do
    /// after the program.
    pub(super) fn may_replace(&self, turn: Turn) -> bool {
        turn == Turn::Only || (turn == Turn::Last && self.traps.is_empty() && !self.is_interactive())
    }

    fn not_found(&mut self, fields: &[Bytes]) -> Outcome {
        if self.is_interactive() && self.is_on(Flag::AutoCd) && self.test_file(b'd', &fields[0]) {
            return self.change_directory(&fields[0], false).map(|_| 0);
        }
        let Some(handler) = self.functions.get(NOT_FOUND_HANDLER).cloned() else {
            self.warn(&format!("{}: command not found", show(&fields[0]).replace('\r', "\\r")));
            return Ok(127);
        };
        let pid = self.fork(Role::Foreground { leader: None }, |shell| {
            shell.functions.remove(NOT_FOUND_HANDLER);
            shell.call(&handler, &[&[NOT_FOUND_HANDLER.to_vec()], fields].concat())
        })?;
        Ok(self.wait_foreground(&[pid], || fields.join(&b' '))[0])
    }

    /// Replaces this process with a program. If that fails, reports the reason and returns the exit status.
    pub(crate) fn exec(&self, path: &[u8], fields: &[Bytes], environment: &[Bytes]) -> i32 {
        let mut error = process::exec(path, fields, environment);
        if error.raw_os_error() == Some(libc::ENOEXEC) {
            // A script without `#!`. The new shell refuses it if it is a binary file.
            let name = if self.is_on(Flag::Posix) { "sh" } else { "bash" };
            let arguments = [&[name.into(), "--".into(), path.into()], &fields[1..]].concat();
            error = process::exec(b"/proc/self/exe", &arguments, environment);
        }
        let is_missing = error.kind() == io::ErrorKind::NotFound;
        if is_missing && let Some(reason) = missing_loader::explain(sys::path(path)) {
            error = io::Error::other(reason);
        } else if sys::path(path).is_dir() {
            error = io::Error::from_raw_os_error(libc::EISDIR);
        }
        self.warn(&sys::error(path, error).message);
        if is_missing { 127 } else { 126 }
    }

    pub(crate) fn environment(&mut self, program: &[u8]) -> Vec<Bytes> {
        for name in ["SHELLOPTS", "BASHOPTS"] {
            if self.state.variables.has(name, Attribute::Exported) {
                self.refresh(name);
            }
        }
        let mut variables = self.state.variables.exported();
        variables.insert("_", program);
        let variables = variables.into_iter().map(|(name, value)| [name.as_bytes(), value].join(&b'='));
        let exported = self.functions.iter().filter(|(_, function)| function.attributes.contains(&b'x'));
        let functions = exported.map(|(name, function)| {
            [b"BASH_FUNC_", &name[..], b"%%=", &print::exported_function(&function.body)].concat()
        });
        variables.chain(functions).chain(self.foreign_environment.iter().cloned()).collect()
    }

    /// Adds `step` to `SHLVL`.
    pub(crate) fn change_level(&mut self, step: i64) {
        let level = self.variable("SHLVL").and_then(number::<i64>).unwrap_or(0).saturating_add(step);
        self.state.variables.store("SHLVL", decimal(level.max(0))).set(Attribute::Exported, true);
    }
}
