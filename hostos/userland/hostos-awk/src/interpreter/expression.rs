//! Evaluates expressions, including calls of user-defined functions.

use std::cmp::Ordering;
use std::rc::Rc;

use posix_regex::Regex;

use super::statement::Flow;
use super::variables::{Cell, Place};
use super::{Interpreter, Result, fail};
use crate::ast::{Arithmetic, Expression, Operator, SPECIAL, Target, Variable};
use crate::value::{Text, Value};
use crate::{Error, escapes};

const CACHED_REGEXES: usize = 1_000;

impl<'a> Interpreter<'a> {
    pub(super) fn evaluate(&mut self, expression: &'a Expression) -> Result<Value> {
        match expression {
            Expression::Constant(value) => Ok(value.clone()),
            Expression::Regex(..) => {
                let record = self.field(0)?;
                Ok(Value::truth(self.regex(expression)?.is_match(&self.to_text(&record))?))
            }
            Expression::Target(target) => self.place(target).and_then(|place| self.load(&place)),
            Expression::Assign(target, value) => self.assign(target, value),
            Expression::Update { target, operator, operand, yields_old } => {
                let operand = self.number(operand)?;
                let place = self.place(target)?;
                let old = self.load(&place)?.to_number();
                let new = calculate(*operator, old, operand)?;
                self.store(&place, Value::Number(new))?;
                Ok(Value::Number(if *yields_old { old } else { new }))
            }
            Expression::Binary(operator, left, right) => self.binary(*operator, left, right),
            Expression::Concatenate(parts) => self.concatenate(parts).map(Value::text),
            Expression::Not(operand) => Ok(Value::truth(!self.is_true(operand)?)),
            Expression::Conditional(parts) => {
                let chosen = if self.is_true(&parts[0])? { 1 } else { 2 };
                self.evaluate(&parts[chosen])
            }
            Expression::In(subscripts, array) => {
                let key = self.key(subscripts)?;
                Ok(Value::truth(self.array(*array)?.elements.borrow().contains_key(&key)))
            }
            Expression::Call(function, arguments) => self.call(*function, arguments),
            Expression::Builtin(builtin, arguments) => self.builtin(*builtin, arguments),
            Expression::Getline(source, target) => self.getline(source, target.as_ref()),
        }
    }

    pub(super) fn evaluate_all(&mut self, expressions: &'a [Expression]) -> Result<Vec<Value>> {
        expressions.iter().map(|expression| self.evaluate(expression)).collect()
    }

    pub(super) fn is_true(&mut self, expression: &'a Expression) -> Result<bool> {
        self.evaluate(expression).map(|value| value.is_true())
    }

    pub(super) fn number(&mut self, expression: &'a Expression) -> Result<f64> {
        self.evaluate(expression).map(|value| value.to_number())
    }

    pub(super) fn text(&mut self, expression: &'a Expression) -> Result<Text> {
        self.evaluate(expression).map(|value| self.to_text(&value))
    }

    /// Evaluates an expression to a regular expression, compiling its value unless it is a regex constant.
    pub(super) fn regex(&mut self, expression: &'a Expression) -> Result<Rc<Regex>> {
        match expression {
            Expression::Regex(regex, _) if !self.ignore_case => Ok(regex.clone()),
            Expression::Regex(_, source) => self.compile(source),
            _ => self.text(expression).and_then(|source| self.compile(&source)),
        }
    }

    pub(super) fn compile(&mut self, source: &Text) -> Result<Rc<Regex>> {
        if let Some(regex) = self.regexes.get(source) {
            return Ok(regex.clone());
        }
        if self.regexes.len() >= CACHED_REGEXES {
            self.regexes.clear();
        }
        let regex = Rc::new(escapes::regex(source, self.encoding, self.ignore_case).map_err(Error::Failed)?);
        self.regexes.insert(source.clone(), regex.clone());
        Ok(regex)
    }

    /// Performs an assignment. The value is evaluated before the target's subscripts.
    fn assign(&mut self, target: &'a Target, value: &'a Expression) -> Result<Value> {
        let (value, place) = if let Expression::Concatenate(parts) = value {
            let mut head = self.text(&parts[0])?;
            let tail = self.concatenate(&parts[1..])?;
            let place = self.place(target)?;
            // In `s = s x`, clearing the target makes `head` the string's only owner, so appending does not copy the
            // string.
            match place {
                Place::Variable(Variable::Global(index)) if index < SPECIAL.len() => {}
                _ => self.store(&place, Value::Unset)?,
            }
            Rc::make_mut(&mut head).extend(tail);
            (Value::Text(head), place)
        } else {
            (self.evaluate(value)?, self.place(target)?)
        };
        self.store(&place, value.clone()).map(|()| value)
    }

    fn concatenate(&mut self, parts: &'a [Expression]) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        for part in parts {
            bytes.extend_from_slice(&self.text(part)?);
        }
        Ok(bytes)
    }

    fn binary(&mut self, operator: Operator, left: &'a Expression, right: &'a Expression) -> Result<Value> {
        let left = self.evaluate(left)?;
        Ok(Value::truth(match operator {
            Operator::Or => left.is_true() || self.is_true(right)?,
            Operator::And => left.is_true() && self.is_true(right)?,
            Operator::Matches(wanted) => self.regex(right)?.is_match(&self.to_text(&left))? == wanted,
            Operator::Compare([less, equal, greater]) => {
                let right = self.evaluate(right)?;
                match self.compare(&left, &right) {
                    Some(Ordering::Less) => less,
                    Some(Ordering::Equal) => equal,
                    Some(Ordering::Greater) => greater,
                    // Only `!=` holds for NaN.
                    None => less && greater,
                }
            }
            Operator::Arithmetic(operator) => {
                return calculate(operator, left.to_number(), self.number(right)?).map(Value::Number);
            }
        }))
    }

    pub(super) fn compare(&self, left: &Value, right: &Value) -> Option<Ordering> {
        if let Some(left) = left.as_number()
            && let Some(right) = right.as_number()
        {
            return left.partial_cmp(&right);
        }
        Some(self.folded(self.to_text(left)).cmp(&self.folded(self.to_text(right))))
    }

    /// Converts text to lower case if `IGNORECASE` is set.
    pub(super) fn folded(&self, text: Text) -> Text {
        if self.ignore_case { Rc::new(self.encoding.to_lower(&text)) } else { text }
    }

    fn call(&mut self, function: usize, arguments: &'a [Expression]) -> Result<Value> {
        self.check_stack()?;
        let function = &self.program.functions[function];
        let mut cells = Vec::with_capacity(function.parameters.len());
        for argument in arguments {
            let shared = match argument {
                Expression::Target(Target::Variable(variable)) => self.shared(*variable),
                _ => None,
            };
            cells.push(
                shared.map_or_else(|| self.evaluate(argument).map(Cell::Scalar), |it| Ok(Cell::Array(it)))?,
            );
        }
        cells.resize(function.parameters.len(), Cell::default());
        let caller_frame = self.frame;
        let caller_parameters = self.parameter_names;
        let caller_line = self.line;
        self.frame = self.locals.len();
        self.parameter_names = &function.parameters;
        self.locals.append(&mut cells);
        let flow = self.execute(&function.body);
        self.locals.truncate(self.frame);
        self.frame = caller_frame;
        self.parameter_names = caller_parameters;
        let value = if let Flow::Return(value) = flow? { value } else { Value::Unset };
        self.line = caller_line;
        Ok(value)
    }
}

fn calculate(operator: Arithmetic, left: f64, right: f64) -> Result<f64> {
    Ok(match operator {
        Arithmetic::Divide | Arithmetic::Remainder if right == 0.0 => return fail("division by zero".into()),
        Arithmetic::Add => left + right,
        Arithmetic::Subtract => left - right,
        Arithmetic::Multiply => left * right,
        Arithmetic::Divide => left / right,
        Arithmetic::Remainder => left % right,
        Arithmetic::Power => left.powf(right),
    })
}
