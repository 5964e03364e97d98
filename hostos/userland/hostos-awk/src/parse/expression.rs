//! Parses expressions by precedence climbing.

use std::rc::Rc;

use super::{Parser, Result, builtins};
use crate::ast::{Arithmetic, Builtin, Expression, Operator, Source, Target};
use crate::escapes;
use crate::lexer::Token;
use crate::value::Value;

const CONDITIONAL: u8 = 0;
const OR: u8 = 1;
const AND: u8 = 2;
const IN: u8 = 3;
const MATCH: u8 = 4;
const COMPARISON: u8 = 5;
const PIPE: u8 = 6;
pub(super) const CONCATENATION: u8 = 7;
const SUM: u8 = 8;
const PRODUCT: u8 = 9;
const POWER: u8 = 10;

fn arithmetic(symbol: &str) -> Option<(Arithmetic, u8)> {
    Some(match symbol {
        "+" => (Arithmetic::Add, SUM),
        "-" => (Arithmetic::Subtract, SUM),
        "*" => (Arithmetic::Multiply, PRODUCT),
        "/" => (Arithmetic::Divide, PRODUCT),
        "%" => (Arithmetic::Remainder, PRODUCT),
        "^" | "**" => (Arithmetic::Power, POWER),
        _ => return None,
    })
}

fn operator(symbol: &str) -> Option<(Operator, u8)> {
    Some(match symbol {
        "||" => (Operator::Or, OR),
        "&&" => (Operator::And, AND),
        "~" | "!~" => (Operator::Matches(symbol == "~"), MATCH),
        "!=" => (Operator::Compare([true, false, true]), COMPARISON),
        "<" | "<=" | "==" | ">=" | ">" => {
            (Operator::Compare(['<', '=', '>'].map(|it| symbol.contains(it))), COMPARISON)
        }
        _ => return arithmetic(symbol).map(|(operator, level)| (Operator::Arithmetic(operator), level)),
    })
}

fn number(number: f64) -> Box<Expression> {
    Box::new(Expression::Constant(Value::Number(number)))
}

/// Builds the expression for `++` or `--`.
fn stepped(symbol: &str, target: Target, yields_old: bool) -> Expression {
    let operand = number(if symbol == "++" { 1.0 } else { -1.0 });
    Expression::Update { target, operator: Arithmetic::Add, operand, yields_old }
}

/// Builds the expression for a unary `!`, `-` or `+`.
fn signed(symbol: &str, operand: Expression) -> Expression {
    let factor = match symbol {
        "!" => return Expression::Not(Box::new(operand)),
        "-" => -1.0,
        _ => 1.0,
    };
    Expression::Binary(Operator::Arithmetic(Arithmetic::Multiply), number(factor), Box::new(operand))
}

impl Parser<'_> {
    pub(super) fn expression(&mut self) -> Result<Expression> {
        self.binary(CONDITIONAL)
    }

    pub(super) fn list(&mut self) -> Result<Vec<Expression>> {
        let mut list = vec![self.expression()?];
        while self.eat(",") {
            list.push(self.expression()?);
        }
        Ok(list)
    }

    /// Parses a list of expressions and its closing bracket.
    pub(super) fn enclosed(&mut self, end: &str) -> Result<Vec<Expression>> {
        self.nested(|this| {
            this.scope.in_print = false;
            let list = this.list()?;
            this.expect(end).map(|()| list)
        })
    }

    /// Parses array subscripts. Returns an empty list if no `[` follows.
    pub(super) fn subscripts(&mut self) -> Result<Vec<Expression>> {
        if self.eat("[") { self.enclosed("]") } else { Ok(Vec::new()) }
    }

    /// Parses an expression whose operators bind at least as tightly as `min_level`.
    pub(super) fn binary(&mut self, min_level: u8) -> Result<Expression> {
        self.nested(|this| {
            let mut left = this.unary()?;
            while this.next_level().is_some_and(|level| level >= min_level) {
                left = this.extend(left)?;
            }
            Ok(left)
        })
    }

    /// Returns the precedence of the next token as an operator.
    fn next_level(&self) -> Option<u8> {
        match self.peek() {
            Token::Symbol(">" | "|") if self.scope.in_print => None,
            Token::Symbol("?") => Some(CONDITIONAL),
            Token::Symbol("in") => Some(IN),
            Token::Symbol("|") => Some(PIPE),
            Token::Symbol("$" | "(" | "!" | "++" | "--" | "getline") => Some(CONCATENATION),
            Token::Symbol(symbol) => operator(symbol).map(|(_, level)| level),
            Token::End => None,
            _ => Some(CONCATENATION),
        }
    }

    /// Reads an operator and what follows it.
    fn extend(&mut self, left: Expression) -> Result<Expression> {
        if self.next_level() == Some(CONCATENATION) {
            let mut parts = if let Expression::Concatenate(parts) = left { parts } else { vec![left] };
            parts.push(self.binary(SUM)?);
            return Ok(Expression::Concatenate(parts));
        }
        self.deepen()?;
        let symbol = self.symbol(0);
        self.advance();
        Ok(match (operator(symbol), symbol) {
            (Some((operator, level)), _) => {
                let right = self.binary(if level == POWER { POWER } else { level + 1 })?;
                Expression::Binary(operator, Box::new(left), Box::new(right))
            }
            (_, "?") => {
                let then = self.expression()?;
                self.expect(":")?;
                Expression::Conditional(Box::new([left, then, self.expression()?]))
            }
            (_, "in") => Expression::In(vec![left], self.variable()?),
            _ => {
                self.expect("getline")?;
                Expression::Getline(Source::Command(Box::new(left)), self.optional_target()?)
            }
        })
    }

    /// Parses a unary expression. Assignments are parsed here too, so that they may appear to the right of any
    /// operator.
    fn unary(&mut self) -> Result<Expression> {
        if let symbol @ ("!" | "-" | "+") = self.symbol(0) {
            self.advance();
            return Ok(signed(symbol, self.binary(POWER)?));
        }
        let is_enclosed = self.is_at("(");
        let target = match self.primary()? {
            Expression::Target(target) if !is_enclosed => target,
            other => return Ok(other),
        };
        let symbol = self.symbol(0);
        Ok(if self.eat("++") || self.eat("--") {
            stepped(symbol, target, true)
        } else if self.eat("=") {
            Expression::Assign(target, Box::new(self.expression()?))
        } else if let Some((operator, _)) = symbol.strip_suffix('=').and_then(arithmetic) {
            self.advance();
            Expression::Update { target, operator, operand: Box::new(self.expression()?), yields_old: false }
        } else {
            Expression::Target(target)
        })
    }

    fn primary(&mut self) -> Result<Expression> {
        let constant = match self.peek() {
            Token::Number(number) => Expression::Constant(Value::Number(*number)),
            Token::Text(text) => Expression::Constant(Value::text(text.clone())),
            Token::Regex(source) => Expression::Regex(
                Rc::new(escapes::regex(source, self.encoding, false)?),
                Rc::new(source.clone()),
            ),
            Token::Call(name) => return self.call(name),
            Token::Name(name)
                if name == "length" || self.symbol(1) == "(" && builtins::find(name).is_some() =>
            {
                return self.call(name);
            }
            Token::Symbol(symbol @ ("(" | "++" | "--" | "!" | "-" | "+" | "getline")) => {
                self.advance();
                return self.nested(|this| this.prefixed(symbol));
            }
            _ => {
                return self
                    .optional_target()?
                    .map(Expression::Target)
                    .ok_or_else(|| self.unexpected("a value"));
            }
        };
        self.advance();
        Ok(constant)
    }

    fn prefixed(&mut self, symbol: &str) -> Result<Expression> {
        Ok(match symbol {
            "(" => match <[Expression; 1]>::try_from(self.enclosed(")")?) {
                Ok([only]) => only,
                Err(subscripts) => {
                    self.expect("in")?;
                    Expression::In(subscripts, self.variable()?)
                }
            },
            "++" | "--" => {
                stepped(symbol, self.optional_target()?.ok_or_else(|| self.unexpected("a variable"))?, false)
            }
            "getline" => {
                let target = self.optional_target()?;
                let source =
                    if self.eat("<") { Source::File(Box::new(self.binary(SUM)?)) } else { Source::Main };
                Expression::Getline(source, target)
            }
            // A unary operator directly after `$`.
            _ => signed(symbol, self.binary(POWER)?),
        })
    }

    fn optional_target(&mut self) -> Result<Option<Target>> {
        if self.eat("$") {
            return Ok(Some(Target::Field(Box::new(self.nested(Self::primary)?))));
        }
        if !matches!(self.peek(), Token::Name(_)) {
            return Ok(None);
        }
        let variable = self.variable()?;
        let subscripts = self.subscripts()?;
        Ok(Some(if subscripts.is_empty() {
            Target::Variable(variable)
        } else {
            Target::Element(variable, subscripts)
        }))
    }

    fn call(&mut self, name: &str) -> Result<Expression> {
        self.advance();
        let arguments = if !self.eat("(") || self.eat(")") { Vec::new() } else { self.enclosed(")")? };
        if let Some(index) = self.function_names.get_index_of(name) {
            return Ok(Expression::Call(index, arguments));
        }
        let (_, builtin, min_arguments, max_arguments) =
            builtins::find(name).ok_or_else(|| format!("function `{name}` is not defined"))?;
        if !(min_arguments..=max_arguments).contains(&arguments.len()) {
            return Err(format!("{} is not a valid number of arguments for `{name}`", arguments.len()));
        }
        if let (Builtin::Sub { .. }, Some(subject)) = (builtin, arguments.get(2))
            && !matches!(subject, Expression::Target(_) | Expression::Constant(_))
        {
            return Err(format!("the third argument of `{name}` cannot be changed"));
        }
        Ok(Expression::Builtin(builtin, arguments))
    }
}
