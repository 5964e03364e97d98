//! How a command ends: with a status, or by unwinding the enclosing commands.

use shell_core::options::Flag;
use shell_core::variables::Scope;
use shell_core::{Error, Host as _};

use crate::shell::Shell;
use crate::sys::signal;
use crate::traps::EXIT;

pub(crate) type Outcome<T = i32> = Result<T, Unwind>;

pub(crate) enum Unwind {
    /// Breaks out of this many loops.
    Break(usize),
    Continue(usize),
    Return(i32),
    Exit(i32),
    /// An exit caused by `set -e`, which unwinds to where the `EXIT` trap runs. See [`Shell::exit_after_failure`].
    Failed(i32),
    /// An error that has not been reported yet. [`Shell::reported`] turns it into `Abandon` or `Exit`.
    Error(Error),
    /// Abandon the current command, and continue with the next command of the input.
    Abandon(i32),
    /// Return to the prompt, because Control-C was pressed in an interactive shell.
    Interrupt,
}

impl From<Error> for Unwind {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}

impl Shell {
    /// Reports an error while its command's redirections still apply, and decides how far to unwind.
    pub(crate) fn reported<T>(&mut self, outcome: Outcome<T>) -> Outcome<T> {
        let Err(Unwind::Error(error)) = outcome else { return outcome };
        if signal::is_urgent_pending() {
            self.handle_signals()?;
        }
        self.warn(&error.message);
        let is_fatal = error.is_fatal || self.is_on(Flag::Posix);
        let is_command_text = self.is_on(Flag::CommandText) && self.position.subshells == 0;
        let is_failure = self.position.conditions == 0 && !error.is_arithmetic;
        Err(match is_fatal {
            _ if self.is_interactive() => Unwind::Abandon(error.status),
            // After an unbound variable, as after `exit`, the trap still sees the running functions.
            _ if self.is_on(Flag::ErrExit) && error.is_fatal => {
                Unwind::Exit(self.run_exit_trap(error.status))
            }
            _ if self.is_on(Flag::ErrExit) && is_failure => Unwind::Exit(error.status),
            true if error.is_fatal && is_command_text => Unwind::Exit(127),
            true => Unwind::Exit(error.status),
            false => Unwind::Abandon(error.status),
        })
    }

    /// Exits the shell because a command failed under `set -e`. As in bash, the `EXIT` trap runs in the context of the
    /// failed command, with that command's redirections, `$@` and `FUNCNAME`.
    ///
    /// In two cases, the shell must unwind before the trap runs. One is a failure inside a function or builtin that was
    /// called with redirections. The other is a failure in evaluated text, such as that of `eval`, while no function is
    /// running. This method then returns `Unwind::Failed`, and is called again once the shell has left the innermost
    /// such call or text.
    pub(crate) fn exit_after_failure(&mut self, status: i32) -> Unwind {
        if !self.traps.has(EXIT) || self.is_in_trap(EXIT) {
            return Unwind::Exit(status);
        }
        let variables = &mut self.state.variables;
        let leaves_text = self.position.is_in_text && !variables.is_in_function();
        if self.position.is_in_redirected_call || leaves_text {
            return Unwind::Failed(status);
        }
        let hides_locals = self.position.subshells == 0 || self.position.is_in_text;
        if hides_locals && variables.is_in_function() {
            while variables.pop_scope().is_some() {}
            variables.push_scope(Scope::default());
        }
        Unwind::Exit(self.run_exit_trap(status))
    }

    /// Reports a non-fatal error under the command's `name` and converts it to a status, so that only this command
    /// fails.
    pub(crate) fn contained(&self, name: &str, outcome: Outcome) -> Outcome {
        match outcome {
            Err(Unwind::Error(error)) if !error.is_fatal && !signal::is_urgent_pending() => {
                self.warn(&format!("{name}: {error}"));
                Ok(error.status)
            }
            other => other,
        }
    }

    /// Converts the outcome of a shell's or subshell's commands to its exit status.
    pub(crate) fn final_status(&mut self, outcome: Outcome) -> i32 {
        match self.reported(outcome) {
            Ok(status)
            | Err(
                Unwind::Return(status)
                | Unwind::Exit(status)
                | Unwind::Failed(status)
                | Unwind::Abandon(status),
            ) => status,
            Err(Unwind::Break(_) | Unwind::Continue(_)) => 0,
            Err(Unwind::Error(error)) => error.status,
            Err(Unwind::Interrupt) => 128 + libc::SIGINT,
        }
    }
}
