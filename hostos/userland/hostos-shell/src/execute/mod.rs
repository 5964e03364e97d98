//! Executes the syntax tree. This file handles lists and `set -e`; each kind of command has its own file.

mod background;
mod compound;
mod function;
mod loops;
mod pipeline;
mod program;
mod redirect;
mod simple;
mod substitution;
mod timing;

use std::rc::Rc;

pub(crate) use function::{Frame, Function};
use nix::sys::resource::{Resource, getrlimit};
use shell_core::ast::{Chain, Command, Kind, Pipeline};
use shell_core::options::Flag;
use shell_core::{Error, Host as _};
pub(crate) use timing::minutes_and_seconds;

use crate::flow::Outcome;
use crate::shell::Shell;
use crate::sys::fd;
use crate::traps::{DEBUG, ERR};

/// Whether a process has other work besides the current command. If it has none, the shell can avoid a fork.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Turn {
    /// Other commands may follow.
    #[default]
    Inner,
    /// The process exits after this command, so a program may replace the process.
    Last,
    /// The process was forked only for this command.
    Only,
}

impl Turn {
    fn of_part(self, is_last: bool) -> Self {
        if is_last { self.min(Self::Last) } else { Self::Inner }
    }
}

/// The handler for a command's status: [`Shell::judge`], or a no-op after `!`.
type Judge = fn(&mut Shell, i32, bool) -> Outcome;

fn stack_address() -> usize {
    let marker = 0_u8;
    (&raw const marker).addr()
}

/// Returns the lowest stack address that nested commands may reach. A third of the stack is reserved for the
/// environment, the parser and arithmetic. The parser and arithmetic limit their own depth.
pub(crate) fn stack_limit() -> usize {
    let size = getrlimit(Resource::RLIMIT_STACK).map_or(8 << 20, |(soft, _)| soft.min(256 << 20));
    stack_address().saturating_sub(size as usize / 3 * 2)
}

impl Shell {
    pub(crate) fn run_list(&mut self, list: &[Chain], turn: Turn) -> Outcome {
        let mut status = 0;
        for (index, chain) in list.iter().enumerate() {
            if self.is_on(Flag::NoExec) && !self.is_on(Flag::Interactive) {
                break;
            }
            status = match chain.is_background {
                true => self.start_background(chain)?,
                false => self.run_chain(chain, turn.of_part(index + 1 == list.len()))?,
            };
            self.state.status = status;
        }
        Ok(status)
    }

    fn run_chain(&mut self, chain: &Chain, turn: Turn) -> Outcome {
        for (index, pipeline) in chain.pipelines.iter().enumerate() {
            if pipeline.needs_success == Some(self.state.status != 0) {
                continue;
            }
            self.state.status = match index + 1 == chain.pipelines.len() {
                true => self.run_pipeline(pipeline, turn)?,
                false => self.as_condition(|shell| shell.run_pipeline(pipeline, Turn::Inner))?,
            };
            self.handle_signals()?;
        }
        Ok(self.state.status)
    }

    fn run_pipeline(&mut self, pipeline: &Pipeline, turn: Turn) -> Outcome {
        let stopwatch = pipeline.is_timed.then(timing::Stopwatch::start);
        let outcome = match pipeline.is_negated {
            true => self.run_negated(&pipeline.commands),
            false => self.run_stages(&pipeline.commands, turn.of_part(!pipeline.is_timed), Self::judge),
        };
        if let Some(stopwatch) = stopwatch {
            stopwatch.report(self.variable("TIMEFORMAT"), pipeline.has_posix_times);
        }
        outcome
    }

    /// Runs a pipeline that starts with `!`. The `!` suspends `set -e` only if that option is on when the pipeline
    /// starts. So in `! (set -e; …)`, the subshell still stops at its first failure.
    fn run_negated(&mut self, commands: &[Rc<Command>]) -> Outcome {
        let run = |shell: &mut Self| shell.run_stages(commands, Turn::Inner, |_, status, _| Ok(status));
        let status = if self.is_on(Flag::ErrExit) { self.as_condition(run)? } else { run(self)? };
        Ok((status == 0).into())
    }

    fn run_command(&mut self, command: &Rc<Command>, turn: Turn) -> Outcome {
        self.run_judged(command, turn, Self::judge)
    }

    fn run_judged(&mut self, command: &Rc<Command>, turn: Turn, judge: Judge) -> Outcome {
        self.position.line = command.line;
        if stack_address() < self.position.stack_limit {
            return Err(Error::new(
                "commands are nested too deeply; end the recursion, or raise `ulimit -s`",
            )
            .into());
        }
        // Other kinds take their status from an inner command, which has already been checked for failure.
        let has_own_status = matches!(
            command.kind,
            Kind::Simple { .. } | Kind::Subshell(_) | Kind::Arithmetic(_) | Kind::Test(_)
        );
        let had_trap = self.traps.has(ERR);
        let substitutions = self.descriptors.substitutions.len();
        let outcome = match &command.kind {
            Kind::Simple { assignments, words } => self.run_simple(command, assignments, words, turn),
            Kind::Subshell(body) => self.run_subshell(command, body, turn),
            _ => match self.redirect(&command.redirects, turn) {
                Ok(Some(mark)) => {
                    let outer = self.position.has_redirected_input;
                    self.position.has_redirected_input |=
                        command.redirects.iter().any(|it| it.descriptor == 0);
                    let outcome = self.then_restore(mark, |shell| shell.run_compound(command));
                    self.position.has_redirected_input = outer;
                    outcome
                }
                Ok(None) if has_own_status => Ok(1),
                Ok(None) => judge(self, 1, had_trap),
                Err(unwind) => Err(unwind),
            },
        };
        self.descriptors.substitutions.drain(substitutions..).for_each(fd::close);
        let status = self.reported(outcome)?;
        if !has_own_status || turn == Turn::Only {
            return Ok(status);
        }
        self.stage_statuses.clear();
        self.stage_statuses.push(status);
        judge(self, status, had_trap)
    }

    /// Handles a command's failure: runs the `ERR` trap, and exits under `set -e`. The trap runs only if `had_trap` is
    /// true, meaning that the trap was set before the command started.
    fn judge(&mut self, status: i32, had_trap: bool) -> Outcome {
        if status == 0 || self.position.conditions > 0 {
            return Ok(status);
        }
        self.state.status = status;
        self.handle_signals()?;
        if had_trap {
            self.run_trap(ERR)?;
        }
        if self.is_on(Flag::ErrExit) { Err(self.exit_after_failure(status)) } else { Ok(status) }
    }

    fn as_condition(&mut self, run: impl FnOnce(&mut Self) -> Outcome) -> Outcome {
        self.position.conditions += 1;
        let outcome = run(self);
        self.position.conditions -= 1;
        outcome
    }

    fn set_current(&mut self, command: &Rc<Command>) {
        self.position.line = command.line;
        if self.traps.running.is_empty() {
            self.position.command = Some(Rc::clone(command));
        }
    }

    /// Sets `BASH_COMMAND` and runs the trap on `DEBUG`. Returns whether the command is to run.
    fn announce(&mut self, command: &Rc<Command>) -> Outcome<bool> {
        self.set_current(command);
        Ok(self.run_trap(DEBUG)? == 0 || !self.is_on(Flag::ExtDebug))
    }
}
