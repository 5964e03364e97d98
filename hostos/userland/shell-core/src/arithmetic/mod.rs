//! Evaluates integer arithmetic as in C. An expression is evaluated while it is parsed, without a syntax tree. A tree
//! could not be reused, because expansion produces the expression's text again for each evaluation.

mod operator;

use operator::Binary;

use crate::options::Flag;
use crate::place::Place;
use crate::text::{self, Reference, decimal, show};
use crate::{Error, Host, Result};

/// How deep operators, and variables that hold expressions, may be nested.
const MAX_DEPTH: usize = 512;

/// Evaluates an expression that is already expanded. An empty expression is 0.
pub fn evaluate(host: &mut dyn Host, text: &[u8]) -> Result<i64> {
    if let Some(number) = plain_number(text) {
        return Ok(number);
    }
    let mut evaluator = Evaluator { host, text, rest: text, is_skipping: false };
    let value = evaluator.sequence()?;
    match skip_blanks(evaluator.rest) {
        [] => Ok(value),
        [b'=', ..] => Err(evaluator.error("attempted assignment to non-variable")),
        _ => Err(evaluator.error("syntax error in expression")),
    }
}

fn plain_number(text: &[u8]) -> Option<i64> {
    match skip_blanks(text) {
        [] => Some(0),
        digits @ [b'0'..=b'9', ..] => operator::constant(digits).ok(),
        _ => None,
    }
}

/// Runs an evaluation that may recurse, and limits its depth.
pub(crate) fn nested<T>(host: &mut dyn Host, evaluate: impl FnOnce(&mut dyn Host) -> Result<T>) -> Result<T> {
    descend(host)?;
    let value = evaluate(host);
    host.state_mut().depth -= 1;
    value
}

fn descend(host: &mut dyn Host) -> Result<()> {
    let depth = &mut host.state_mut().depth;
    if *depth == MAX_DEPTH {
        return Err(Error::new(format!("expression recursion level exceeded ({MAX_DEPTH})")).arithmetic());
    }
    *depth += 1;
    Ok(())
}

struct Evaluator<'a> {
    host: &'a mut dyn Host,
    text: &'a [u8],
    rest: &'a [u8],
    /// Whether the evaluator is in the branch of `&&`, `||` or `?:` that is skipped.
    is_skipping: bool,
}

impl<'a> Evaluator<'a> {
    fn sequence(&mut self) -> Result<i64> {
        let mut value = self.operand(false, Self::assignment)?;
        while self.eat(b',') {
            value = self.operand(false, Self::assignment)?;
        }
        Ok(value)
    }

    fn operand(&mut self, skips: bool, rule: impl FnOnce(&mut Self) -> Result<i64>) -> Result<i64> {
        descend(self.host)?;
        let was_skipping = self.is_skipping;
        self.is_skipping |= skips;
        let value = rule(self);
        self.is_skipping = was_skipping;
        self.host.state_mut().depth -= 1;
        value
    }

    fn assignment(&mut self) -> Result<i64> {
        let Some((target, rest)) = Reference::leading(skip_blanks(self.rest)) else {
            return self.conditional();
        };
        let rest = skip_blanks(rest);
        if let Some(operator) = Binary::assigning(rest) {
            self.rest = &rest[operator.sign.len() + 1..];
            let place = self.place(target)?;
            let old = self.load(place.as_ref())?;
            let right = self.operand(false, Self::assignment)?;
            return self.store(place, self.apply(&operator, old, right)?);
        }
        if !rest.starts_with(b"=") || rest.starts_with(b"==") {
            return self.conditional();
        }
        self.rest = &rest[1..];
        let value = self.operand(false, Self::assignment)?;
        let place = self.place(target)?;
        self.store(place, value)
    }

    fn conditional(&mut self) -> Result<i64> {
        let condition = self.binary(0)?;
        if !self.eat(b'?') {
            return Ok(condition);
        }
        let if_true = self.operand(condition == 0, Self::sequence)?;
        if !self.eat(b':') {
            return Err(self.error("`:' expected for conditional expression"));
        }
        let if_false = self.operand(condition != 0, Self::conditional)?;
        Ok(if condition != 0 { if_true } else { if_false })
    }

    fn binary(&mut self, lowest: u8) -> Result<i64> {
        let mut left = self.unary()?;
        while let Some(operator) =
            Binary::leading(skip_blanks(self.rest)).filter(|it| it.precedence >= lowest)
        {
            self.rest = &skip_blanks(self.rest)[operator.sign.len()..];
            let is_decided = operator.sign == if left == 0 { "&&" } else { "||" };
            let lowest = operator.precedence + u8::from(operator.sign != "**");
            let right = self.operand(is_decided, |evaluator| evaluator.binary(lowest))?;
            left = self.apply(&operator, left, right)?;
        }
        Ok(left)
    }

    fn unary(&mut self) -> Result<i64> {
        self.rest = skip_blanks(self.rest);
        if let Some((step, rest)) = increment(self.rest)
            && let Some((target, rest)) = Reference::leading(rest)
        {
            self.rest = rest;
            let place = self.place(target)?;
            let old = self.load(place.as_ref())?;
            return self.store(place, old.wrapping_add(step));
        }
        let apply: fn(i64) -> i64 = match self.rest.first() {
            Some(b'-') => i64::wrapping_neg,
            Some(b'+') => |value| value,
            Some(b'!') => |value| (value == 0).into(),
            Some(b'~') => |value| !value,
            _ => return self.primary(),
        };
        self.rest = &self.rest[1..];
        self.operand(false, Self::unary).map(apply)
    }

    fn primary(&mut self) -> Result<i64> {
        if self.eat(b'(') {
            let value = self.sequence()?;
            return if self.eat(b')') { Ok(value) } else { Err(self.error("missing `)'")) };
        }
        if self.rest.first().is_some_and(u8::is_ascii_digit) {
            let digits = text::take_while(&mut self.rest, |byte| {
                text::is_name_byte(byte) || matches!(byte, b'#' | b'@')
            });
            return operator::constant(digits).map_err(|problem| Error::about(digits, problem).arithmetic());
        }
        let (target, rest) =
            Reference::leading(self.rest).ok_or_else(|| self.error("syntax error: operand expected"))?;
        self.rest = rest;
        let place = self.place(target)?;
        let value = self.load(place.as_ref())?;
        if let Some((step, rest)) = increment(rest) {
            self.rest = rest;
            self.store(place, value.wrapping_add(step))?;
        }
        Ok(value)
    }

    /// Resolves a variable reference. Returns `None` in a skipped branch.
    fn place(&mut self, target: Reference<'a>) -> Result<Option<Place<'a>>> {
        (!self.is_skipping).then(|| Place::of(self.host, target)).transpose()
    }

    fn load(&mut self, place: Option<&Place<'_>>) -> Result<i64> {
        let Some(place) = place else { return Ok(0) };
        let Some(text) = place.get(self.host) else {
            let is_error =
                self.host.is_on(Flag::NoUnset) && !place.variable(self.host).is_some_and(|it| it.is_set());
            return if is_error { Err(Error::unbound(&place.name)) } else { Ok(0) };
        };
        if let Some(number) = plain_number(text) {
            return Ok(number);
        }
        let expression = text.to_vec();
        evaluate(self.host, &expression)
    }

    fn store(&mut self, place: Option<Place<'_>>, value: i64) -> Result<i64> {
        if let Some(place) = place {
            place.set(self.host, decimal(value), false)?;
        }
        Ok(value)
    }

    fn apply(&self, operator: &Binary, left: i64, right: i64) -> Result<i64> {
        if self.is_skipping {
            Ok(0)
        } else {
            (operator.apply)(left, right).map_err(|problem| self.error(problem))
        }
    }

    fn eat(&mut self, sign: u8) -> bool {
        self.rest = skip_blanks(self.rest);
        self.rest.first() == Some(&sign) && self.rest.split_off_first().is_some()
    }

    fn error(&self, problem: &str) -> Error {
        let problem = match skip_blanks(self.rest) {
            [] => problem.to_owned(),
            rest => format!("{problem} (error token is \"{}\")", show(rest).replace('\r', "\\r").trim_end()),
        };
        Error::about(self.text.trim_ascii(), &problem).arithmetic()
    }
}

/// If `text` starts with `++` or `--`, returns 1 or -1 respectively, and the text after the operator.
fn increment(text: &[u8]) -> Option<(i64, &[u8])> {
    match skip_blanks(text) {
        [b'+', b'+', rest @ ..] => Some((1, skip_blanks(rest))),
        [b'-', b'-', rest @ ..] => Some((-1, skip_blanks(rest))),
        _ => None,
    }
}

/// Skips leading blanks. A carriage return does not count as a blank.
fn skip_blanks(mut text: &[u8]) -> &[u8] {
    text::take_while(&mut text, |byte| matches!(byte, b' ' | b'\t' | b'\n'));
    text
}
