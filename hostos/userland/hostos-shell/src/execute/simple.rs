//! Simple commands. Words are expanded first, then assignments, then redirections.

use std::rc::Rc;

use shell_core::ast::{Assignment, Command, Word};
use shell_core::options::Flag;
use shell_core::variables::{Attribute, Scope};
use shell_core::{Bytes, Host as _, assign, expand, quote};

use super::Turn;
use crate::builtins::Builtin;
use crate::flow::{Outcome, Unwind};
use crate::jobs::Role;
use crate::lookup::Target;
use crate::shell::Shell;

impl Shell {
    pub(super) fn run_simple(
        &mut self,
        command: &Rc<Command>,
        assignments: &[Assignment],
        words: &[Word],
        turn: Turn,
    ) -> Outcome {
        // For a forked command, the parent has already called `announce`.
        if turn != Turn::Only && !self.announce(command)? {
            return Ok(0);
        }
        self.substitution_status = 0;
        let expand::Arguments { mut fields, arrays, .. } = expand::arguments(self, words)?;
        let target = fields.first().map(|name| self.target(name));
        let is_special = matches!(target, Some(Target::Builtin(builtin)) if self.is_special(builtin));
        let scope = self.assign(assignments, target.is_some(), is_special)?;
        self.trace_fields(&fields);
        if matches!(target, Some(Target::Program)) && !command.redirects.is_empty() && !self.may_replace(turn)
        {
            let outcome = self.run_redirected_program(command, &fields, scope);
            self.state.variables.store("_", fields.pop().unwrap_or_default());
            return outcome;
        }
        let mark = match self.redirect(&command.redirects, turn) {
            Ok(Some(mark)) => mark,
            Ok(None) if is_special => return self.fail_special(1),
            Ok(None) => return Ok(1),
            Err(Unwind::Error(error)) if error.is_fatal && matches!(target, Some(Target::Program)) => {
                // Bash expands a program's redirections in the child process, so the error does not end the shell.
                self.warn(&error.message);
                return Ok(error.status);
            }
            Err(unwind) => return Err(unwind),
        };
        self.array_arguments = arrays;
        self.builtin_turn = turn;
        self.position.is_in_text |= turn == Turn::Only;
        let is_redirected = !command.redirects.is_empty();
        let was_redirected = self.position.is_in_redirected_call;
        self.position.is_in_redirected_call |= is_redirected;
        let outcome = self.then_restore(mark, |shell| {
            shell.in_scope(scope, |shell| match target {
                None => Ok(shell.substitution_status),
                Some(Target::Function(function)) => shell.call(&function, &fields),
                Some(Target::Builtin(builtin)) => shell.run_builtin(builtin, &fields[1..], is_special),
                Some(Target::Program) => {
                    let path = shell.find_program(&fields[0]);
                    shell.run_program(path, &fields, turn)
                }
            })
        });
        if is_redirected && let Err(Unwind::Failed(status)) = outcome {
            self.position.is_in_redirected_call = false;
            return Err(self.exit_after_failure(status));
        }
        self.position.is_in_redirected_call = was_redirected;
        self.state.variables.store("_", fields.pop().unwrap_or_default());
        outcome
    }

    /// Runs a program with redirections. The child expands and opens them, so that their side effects and errors do not
    /// affect the shell.
    fn run_redirected_program(
        &mut self,
        command: &Command,
        fields: &[Bytes],
        scope: Option<Scope>,
    ) -> Outcome {
        // The shell does the search, to remember its result. The command may have a `PATH` of its own.
        self.state.variables.push_scope(scope.unwrap_or_else(Scope::temporary));
        let path = self.find_program(&fields[0]);
        let scope = self.state.variables.pop_scope();
        let pid = self.fork(Role::Foreground { leader: None }, |shell| {
            if shell.redirect(&command.redirects, Turn::Only)?.is_none() {
                return Ok(1);
            }
            shell.in_scope(scope, |shell| shell.run_program(path, fields, Turn::Only))
        })?;
        Ok(self.wait_foreground(&[pid], || fields.join(&b' '))[0])
    }

    /// Performs a simple command's assignments. Assignments that apply only to the command, as in `A=1 cmd`, are
    /// instead returned as a scope. The caller adds that scope later, because the command's redirections must not see
    /// them.
    fn assign(
        &mut self,
        assignments: &[Assignment],
        has_command: bool,
        is_special: bool,
    ) -> Outcome<Option<Scope>> {
        if assignments.is_empty() || !has_command || is_special {
            for assignment in assignments {
                assign::perform(self, assignment)?;
                if is_special {
                    self.state.variables.entry(&assignment.name).set(Attribute::Exported, true);
                }
            }
            return Ok(None);
        }
        self.state.variables.push_scope(Scope::temporary());
        let assigned = assignments.iter().try_for_each(|assignment| assign::temporary(self, assignment));
        let scope = self.state.variables.pop_scope();
        Ok(assigned.map(|()| scope)?)
    }

    pub(crate) fn in_scope(
        &mut self,
        scope: Option<Scope>,
        run: impl FnOnce(&mut Self) -> Outcome,
    ) -> Outcome {
        let Some(scope) = scope else { return run(self) };
        self.state.variables.push_scope(scope);
        let outcome = run(self);
        self.state.variables.pop_scope();
        outcome
    }

    pub(crate) fn run_builtin(
        &mut self,
        builtin: &Builtin,
        arguments: &[Bytes],
        is_special: bool,
    ) -> Outcome {
        let outcome = (builtin.run)(self, arguments);
        let is_error = matches!(outcome, Err(Unwind::Error(_)));
        let status = self.contained(builtin.name, outcome)?;
        if is_error && is_special { self.fail_special(status) } else { Ok(status) }
    }

    /// Handles an error in a special builtin, which ends a script under POSIX.
    pub(crate) fn fail_special(&self, status: i32) -> Outcome {
        let ends_script = self.is_on(Flag::Posix) && !self.is_interactive() && self.position.conditions == 0;
        if ends_script { Err(Unwind::Exit(status)) } else { Ok(status) }
    }

    fn trace_fields(&mut self, fields: &[Bytes]) {
        if self.is_on(Flag::XTrace) && !fields.is_empty() {
            let quoted: Vec<Bytes> =
                fields.iter().map(|field| quote::traced(field, self.state.encoding())).collect();
            self.trace(&quoted.join(&b' '));
        }
    }
}
