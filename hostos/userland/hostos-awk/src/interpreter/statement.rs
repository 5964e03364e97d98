//! Executes statements.

use super::variables::Place;
use super::{Interpreter, Result, Stop};
use crate::ast::{Block, Expression, Redirection, Special, Statement, Variable};
use crate::format;
use crate::value::Value;

/// How a block ends.
pub(super) enum Flow {
    Normal,
    Break,
    Continue,
    Return(Value),
}

impl Flow {
    /// Decides whether a loop ends, given the control flow that its body produced. Returns `None` if the loop
    /// continues, and otherwise the control flow after the loop.
    fn ends_loop(self) -> Option<Self> {
        match self {
            Self::Normal | Self::Continue => None,
            Self::Break => Some(Self::Normal),
            Self::Return(_) => Some(self),
        }
    }
}

impl<'a> Interpreter<'a> {
    pub(super) fn execute(&mut self, block: &'a Block) -> Result<Flow> {
        for (statement, line) in block {
            self.line = *line;
            match self.statement(statement)? {
                Flow::Normal => {}
                flow => return Ok(flow),
            }
        }
        Ok(Flow::Normal)
    }

    fn statement(&mut self, statement: &'a Statement) -> Result<Flow> {
        match statement {
            Statement::Expression(expression) => drop(self.evaluate(expression)?),
            Statement::Print { is_formatted, values, target } => {
                self.print(*is_formatted, values, target.as_ref())?
            }
            Statement::If(condition, then, otherwise) => {
                let block = if self.is_true(condition)? { then } else { otherwise };
                return self.execute(block);
            }
            Statement::Loop { condition, tests_first, body, step } => {
                let mut tests = *tests_first;
                while !tests || condition.as_ref().map_or(Ok(true), |it| self.is_true(it))? {
                    if let Some(flow) = self.execute(body)?.ends_loop() {
                        return Ok(flow);
                    }
                    self.action(step)?;
                    tests = true;
                }
            }
            Statement::ForIn(key, array, body) => return self.for_in(*key, *array, body),
            Statement::Switch(subject, cases) => return self.switch(subject, cases),
            Statement::Delete(array, subscripts) if subscripts.is_empty() => self.array(*array)?.fill(0, []),
            Statement::Delete(array, subscripts) => {
                let key = self.key(subscripts)?;
                self.array(*array)?.elements.borrow_mut().swap_remove(&key);
            }
            Statement::Break => return Ok(Flow::Break),
            Statement::Continue => return Ok(Flow::Continue),
            Statement::Next => return Err(Stop::Next),
            Statement::NextFile => return Err(Stop::NextFile),
            Statement::Exit(code) => {
                if let Some(code) = code {
                    self.exit_code = self.number(code)? as i64 as u8;
                }
                return Err(Stop::Exit);
            }
            Statement::Return(None) => return Ok(Flow::Return(Value::Unset)),
            Statement::Return(Some(value)) => return self.evaluate(value).map(Flow::Return),
        }
        Ok(Flow::Normal)
    }

    fn for_in(&mut self, variable: Variable, array: Variable, body: &'a Block) -> Result<Flow> {
        let array = self.array(array)?;
        let order = self.array(Special::Procinfo.into())?.get(b"sorted_in").unwrap_or_default();
        let keys = match &self.to_text(&order)[..] {
            b"" | b"@unsorted" => array.keys(),
            order => array.sorted(order)?.into_iter().map(|(key, _)| key).collect(),
        };
        for key in keys {
            self.store(&Place::Variable(variable), Value::Text(key))?;
            if let Some(flow) = self.execute(body)?.ends_loop() {
                return Ok(flow);
            }
        }
        Ok(Flow::Normal)
    }

    fn switch(&mut self, subject: &'a Expression, cases: &'a [(Option<Expression>, Block)]) -> Result<Flow> {
        let subject = self.evaluate(subject)?;
        let mut first = cases.iter().position(|(value, _)| value.is_none()).unwrap_or(cases.len());
        for (index, (value, _)) in cases.iter().enumerate() {
            let is_chosen = match value {
                None => false,
                Some(regex @ Expression::Regex(..)) => {
                    self.regex(regex)?.is_match(&self.to_text(&subject))?
                }
                Some(value) => self
                    .evaluate(value)
                    .map(|value| self.compare(&subject, &value))?
                    .is_some_and(|it| it.is_eq()),
            };
            if is_chosen {
                first = index;
                break;
            }
        }
        for (_, block) in &cases[first..] {
            match self.execute(block)? {
                Flow::Normal => {}
                Flow::Break => break,
                flow => return Ok(flow),
            }
        }
        Ok(Flow::Normal)
    }

    fn print(
        &mut self,
        is_formatted: bool,
        values: &'a [Expression],
        target: Option<&'a (Redirection, Expression)>,
    ) -> Result<()> {
        let target = target.map(|(how, name)| self.text(name).map(|name| (*how, name))).transpose()?;
        let bytes = if is_formatted { self.sprintf(values)? } else { self.output_record(values)? };
        Ok(match target {
            Some((how, name)) => self.streams.print_to(how, &name, &bytes),
            None => self.streams.print(&bytes),
        }?)
    }

    fn output_record(&mut self, values: &'a [Expression]) -> Result<Vec<u8>> {
        let values = if values.is_empty() { vec![self.field(0)?] } else { self.evaluate_all(values)? };
        let mut bytes = Vec::with_capacity(128);
        for (index, value) in values.iter().enumerate() {
            let separator = if index + 1 < values.len() { Special::Ofs } else { Special::Ors };
            bytes.extend_from_slice(&format::to_text(value, self.special(Special::Ofmt)));
            bytes.extend_from_slice(&self.special_text(separator));
        }
        Ok(bytes)
    }
}
