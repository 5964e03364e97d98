//! Runs `while`, `until`, `for` and `select` loops.

use std::rc::Rc;

use shell_core::ast::{Command, List, Word};
use shell_core::variables::Attribute;
use shell_core::{Bytes, Error, assign, expand, text};

use super::Turn;
use crate::builtins;
use crate::flow::{Outcome, Unwind};
use crate::shell::Shell;
use crate::sys::fd;

/// The result of evaluating a loop's header before each iteration.
enum Round {
    Run,
    End,
    /// End the loop with status 1.
    Fail,
}

impl Shell {
    fn repeat(&mut self, body: &List, mut head: impl FnMut(&mut Self) -> Outcome<Round>) -> Outcome {
        self.position.loops += 1;
        let mut status = 0;
        let outcome = loop {
            let round = match head(self) {
                Ok(Round::Run) => self.run_list(body, Turn::Inner),
                Ok(Round::End) => break Ok(status),
                Ok(Round::Fail) => break Ok(1),
                Err(unwind) => Err(unwind),
            };
            status = match round {
                Ok(status) => status,
                Err(Unwind::Continue(1)) => 0,
                Err(Unwind::Break(1)) => break Ok(self.state.status),
                Err(Unwind::Continue(count)) => break Err(Unwind::Continue(count - 1)),
                Err(Unwind::Break(count)) => break Err(Unwind::Break(count - 1)),
                Err(other) => break Err(other),
            };
        };
        self.position.loops -= 1;
        outcome
    }

    pub(super) fn run_while(&mut self, is_until: bool, condition: &List, body: &List) -> Outcome {
        self.repeat(body, |shell| {
            Ok(if shell.succeeds(condition)? == is_until { Round::End } else { Round::Run })
        })
    }

    pub(super) fn run_for(
        &mut self,
        command: &Rc<Command>,
        name: &[u8],
        words: &[Word],
        body: &List,
    ) -> Outcome {
        let mut items = expand::fields(self, words)?.into_iter();
        self.repeat(body, |shell| {
            let Some(item) = items.next() else { return Ok(Round::End) };
            shell.trace_head(command);
            shell.announce(command)?;
            shell.set_loop_variable(name, item)
        })
    }

    fn set_loop_variable(&mut self, name: &[u8], item: Bytes) -> Outcome<Round> {
        let assigned = match text::name(name) {
            None => Err(Error::identifier(name)),
            Some(name) if self.state.variables.has(name, Attribute::Reference) => {
                self.state.variables.store(name, item);
                Ok(())
            }
            Some(_) => assign::text(self, name, item),
        };
        match assigned {
            Ok(()) => Ok(Round::Run),
            Err(error) => self.contained("for", Err(error.into())).map(|_| Round::Fail),
        }
    }

    pub(super) fn run_arithmetic_for(
        &mut self,
        command: &Rc<Command>,
        clauses: &[Word; 3],
        body: &List,
    ) -> Outcome {
        let [start, condition, step] = clauses;
        let value = |shell: &mut Self, clause: &Word| {
            shell.announce(command)?;
            if clause.text.trim_ascii().is_empty() { Ok(Some(1)) } else { shell.calculate(clause) }
        };
        let mut update = start;
        self.repeat(body, |shell| {
            let Some(_) = value(shell, update)? else { return Ok(Round::Fail) };
            update = step;
            Ok(match value(shell, condition)? {
                None => Round::Fail,
                Some(0) => Round::End,
                Some(_) => Round::Run,
            })
        })
    }

    pub(super) fn run_select(&mut self, name: &[u8], words: &[Word], body: &List) -> Outcome {
        let items = expand::fields(self, words)?;
        if items.is_empty() {
            return Ok(0);
        }
        let menu: String =
            items.iter().zip(1..).map(|(item, number)| format!("{number}) {}\n", text::show(item))).collect();
        self.state.variables.store("REPLY", "");
        self.repeat(body, |shell| {
            loop {
                if shell.variable("REPLY").is_none_or(<[u8]>::is_empty) {
                    fd::report(&menu);
                }
                fd::report(shell.variable("PS3").unwrap_or(b"#? "));
                if builtins::read(shell, &[])? != 0 {
                    return shell.print("\n").map(|_| Round::Fail);
                }
                if let Some(reply @ [_, ..]) = shell.variable("REPLY") {
                    let chosen =
                        text::number::<usize>(reply).and_then(|number| items.get(number.checked_sub(1)?));
                    return shell.set_loop_variable(name, chosen.cloned().unwrap_or_default());
                }
            }
        })
    }
}
