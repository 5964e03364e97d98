//! Parses command lists, `&&` and `||` chains, and pipelines.

use std::rc::Rc;

use super::Parser;
use crate::Result;
use crate::ast::{Chain, Command, List, Pipeline, Redirect};

impl Parser<'_> {
    pub(super) fn line(&mut self) -> Result<Option<List>> {
        if self.peek().is_none() {
            return Ok(None);
        }
        let mut list = List::new();
        loop {
            self.replace_aliases();
            if self.peek().is_none() || self.eat("\n") {
                self.read_documents();
                return Ok(Some(list));
            }
            let (chain, is_terminated) = self.chain()?;
            if !is_terminated {
                return Err(self.unexpected());
            }
            list.push(chain);
        }
    }

    /// Parses commands up to a closing keyword or operator.
    pub(super) fn list(&mut self) -> Result<List> {
        let mut list = List::new();
        loop {
            self.skip_lines();
            if self.replace_aliases() {
                continue;
            }
            let is_closed = matches!(
                self.keyword(),
                Some("then" | "else" | "elif" | "fi" | "do" | "done" | "esac" | "}")
            );
            if is_closed || matches!(self.peek(), None | Some(b')' | b';')) {
                return Ok(list);
            }
            let (chain, is_terminated) = self.chain()?;
            list.push(chain);
            if !is_terminated {
                return Ok(list);
            }
        }
    }

    /// Parses a list that must not be empty.
    pub(super) fn body(&mut self) -> Result<List> {
        let list = self.list()?;
        if list.is_empty() { Err(self.unexpected()) } else { Ok(list) }
    }

    /// Parses a chain, and returns whether another chain may follow.
    fn chain(&mut self) -> Result<(Chain, bool)> {
        let mut pipelines = vec![self.pipeline()?];
        while let Some(operator) = ["&&", "||"].into_iter().find(|operator| self.eat(operator)) {
            self.skip_lines();
            pipelines.push(Pipeline { needs_success: Some(operator == "&&"), ..self.pipeline()? });
        }
        let is_background = self.eat("&");
        let is_terminated = match self.peek() {
            _ if is_background => true,
            Some(b';') => !matches!(self.ahead(1), Some(b';' | b'&')) && self.eat(";"),
            next => matches!(next, None | Some(b'\n')),
        };
        Ok((Chain { pipelines, is_background }, is_terminated))
    }

    fn pipeline(&mut self) -> Result<Pipeline> {
        let mut pipeline = Pipeline::default();
        loop {
            self.replace_aliases();
            if self.eat_word("!") {
                pipeline.is_negated ^= true;
            } else if self.eat_word("time") {
                pipeline.is_timed = true;
                pipeline.has_posix_times = self.eat_word("-p");
                self.eat_word("--");
            } else {
                break;
            }
            self.skip_blanks();
            if matches!(self.peek(), None | Some(b'\n' | b';')) {
                return Ok(pipeline);
            }
        }
        loop {
            let mut command = self.command()?;
            let continues = !self.sees("||") && self.eat("|");
            if continues && self.eat("&") {
                let target = super::word(b"1")?;
                command.redirects.push(Redirect {
                    descriptor: 2,
                    variable: None,
                    operator: ">&",
                    target,
                    document: None,
                });
            }
            pipeline.commands.push(Rc::new(command));
            if !continues {
                return Ok(pipeline);
            }
            self.skip_lines();
            self.replace_aliases();
        }
    }

    pub(super) fn command(&mut self) -> Result<Command> {
        self.nested(|parser| match parser.compound()? {
            Some(command) => Ok(command),
            None => parser.simple(),
        })
    }
}
