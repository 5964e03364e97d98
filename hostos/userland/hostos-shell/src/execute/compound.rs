//! Groups, subshells, `if`, `case`, `(( ))` and `[[ ]]`.

use std::rc::Rc;

use shell_core::ast::{Arm, Command, Kind, List, Word};
use shell_core::options::Flag;
use shell_core::pattern::Syntax;
use shell_core::{Error, Host as _, arithmetic, condition, expand, print};

use super::Turn;
use crate::flow::Outcome;
use crate::jobs::Role;
use crate::shell::Shell;

impl Shell {
    pub(super) fn run_compound(&mut self, command: &Rc<Command>) -> Outcome {
        if matches!(command.kind, Kind::Case { .. } | Kind::Arithmetic(_) | Kind::Test(_))
            && !self.announce(command)?
        {
            return Ok(0);
        }
        match &command.kind {
            Kind::Group(body) => self.run_list(body, Turn::Inner),
            Kind::If { branches, otherwise } => self.run_if(branches, otherwise.as_ref()),
            Kind::While { is_until, condition, body } => self.run_while(*is_until, condition, body),
            Kind::For { is_select: false, name, words, body } => self.run_for(command, name, words, body),
            Kind::For { is_select: true, name, words, body } => self.run_select(name, words, body),
            Kind::ArithmeticFor { clauses, body } => self.run_arithmetic_for(command, clauses, body),
            Kind::Case { subject, arms } => {
                self.trace_head(command);
                self.run_case(subject, arms)
            }
            Kind::Arithmetic(expression) => Ok((self.calculate(expression)?.unwrap_or(0) == 0).into()),
            Kind::Test(test) => Ok(condition::evaluate(self, test)?),
            Kind::Function { name, body } => self.define_function(name, body),
            Kind::Coprocess { name, body } => self.start_coprocess(name, body),
            _ => Err(Error::unsupported(print::head(command)).into()),
        }
    }

    pub(super) fn run_subshell(&mut self, command: &Rc<Command>, body: &List, turn: Turn) -> Outcome {
        let work = |shell: &mut Self| {
            shell.position.loops = 0;
            shell.position.has_redirected_input &= turn == Turn::Only;
            shell.position.has_redirected_input |= command.redirects.iter().any(|it| it.descriptor == 0);
            shell.jobs.drop_inherited();
            match shell.redirect(&command.redirects, Turn::Only)? {
                Some(_) => shell.run_list(body, Turn::Last),
                None => Ok(1),
            }
        };
        if turn == Turn::Only {
            return work(self);
        }
        self.set_current(command);
        let pid = self.fork(Role::Foreground { leader: None }, work)?;
        Ok(self.wait_foreground(&[pid], || print::stages(std::slice::from_ref(command)))[0])
    }

    fn run_if(&mut self, branches: &[(List, List)], otherwise: Option<&List>) -> Outcome {
        for (condition, body) in branches {
            if self.succeeds(condition)? {
                return self.run_list(body, Turn::Inner);
            }
        }
        otherwise.map_or(Ok(0), |body| self.run_list(body, Turn::Inner))
    }

    pub(super) fn succeeds(&mut self, condition: &List) -> Outcome<bool> {
        Ok(self.as_condition(|shell| shell.run_list(condition, Turn::Inner))? == 0)
    }

    fn run_case(&mut self, subject: &Word, arms: &[Arm]) -> Outcome {
        let subject = expand::text(self, subject)?;
        let mut status = 0;
        let mut falls_through = false;
        for arm in arms {
            if falls_through || self.matches_any(&arm.patterns, &subject)? {
                status = self.run_list(&arm.body, Turn::Inner)?;
                falls_through = arm.terminator == ";&";
                if arm.terminator == ";;" {
                    break;
                }
            }
        }
        Ok(status)
    }

    fn matches_any(&mut self, patterns: &[Word], subject: &[u8]) -> Outcome<bool> {
        let syntax = Syntax::of(&self.state);
        for pattern in patterns {
            if expand::pattern(self, pattern, syntax)?.matches(subject) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Evaluates `((expression))`. On an error, reports it and returns `None`.
    pub(super) fn calculate(&mut self, expression: &Word) -> Outcome<Option<i64>> {
        let text = expand::expression(self, expression)?;
        if self.is_on(Flag::XTrace) {
            self.trace(&[b"(( ", &text[..], b" ))"].concat());
        }
        match arithmetic::evaluate(self, &text) {
            Ok(value) => Ok(Some(value)),
            Err(error) => self.contained("((", Err(error.into())).map(|_| None),
        }
    }

    pub(super) fn trace_head(&mut self, command: &Command) {
        if self.is_on(Flag::XTrace) {
            self.trace(&print::head(command));
        }
    }
}
