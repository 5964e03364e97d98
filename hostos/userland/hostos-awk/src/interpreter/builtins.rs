//! The built-in functions. The parser has already checked the number of arguments. The longer string functions are in
//! [`super::strings`].

use std::rc::Rc;

use super::{Interpreter, Result, fail};
use crate::array::Array;
use crate::ast::{Builtin, Expression, Special, Target};
use crate::value::{self, Text, Value};
use crate::{format, time};

/// The generator for `rand`, which is SplitMix64. Without `srand` each run yields the same numbers, as in other awks.
pub(super) struct Random {
    seed: f64,
    state: u64,
}

impl Random {
    pub(super) fn new(seed: f64) -> Self {
        Self { seed, state: seed.to_bits() }
    }

    fn next(&mut self) -> f64 {
        self.state = self.state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.state ^ self.state >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((mixed ^ mixed >> 31) >> 11) as f64 / (1_u64 << 53) as f64
    }
}

impl<'a> Interpreter<'a> {
    pub(super) fn builtin(&mut self, builtin: Builtin, arguments: &'a [Expression]) -> Result<Value> {
        let encoding = self.encoding;
        Ok(match builtin {
            Builtin::Math(function) => Value::Number(function(&self.numbers(arguments)?)),
            Builtin::Bits(function) => {
                let numbers = self.numbers(arguments)?;
                if numbers.iter().any(|number| *number < 0.0) {
                    return fail("bit operations take no negative numbers".into());
                }
                Value::Number(numbers.iter().map(|number| *number as u64).reduce(function).unwrap_or(0) as f64)
            }
            Builtin::Close => {
                let name = self.text(&arguments[0])?;
                Value::Number(self.streams.close(&name)?.into())
            }
            Builtin::Fflush => {
                let is_open = match self.optional_text(arguments.first())?.filter(|name| !name.is_empty()) {
                    Some(name) => self.streams.flush(&name)?,
                    None => self.streams.flush_all().map(|()| true)?,
                };
                Value::Number(if is_open { 0.0 } else { -1.0 })
            }
            Builtin::Gensub => self.gensub(arguments)?,
            Builtin::Index => self.index(&arguments[0], &arguments[1])?,
            Builtin::IsArray => Value::truth(self.as_array(&arguments[0]).is_some()),
            Builtin::Length => Value::count(match arguments.first().and_then(|it| self.as_array(it)) {
                Some(array) => array.elements.borrow().len(),
                None => encoding.count(&self.text_or_record(arguments.first())?),
            }),
            Builtin::Match => self.find(arguments)?,
            Builtin::Mktime => {
                let text = self.text(&arguments[0])?;
                let is_utc = self.flag(arguments.get(1))?;
                Value::Number(time::parse(&text, is_utc).unwrap_or(-1.0))
            }
            Builtin::Rand => Value::Number(self.random.next()),
            Builtin::Sort { by_index } => self.sort(by_index, arguments)?,
            Builtin::Split { by_matches } => self.split(by_matches, arguments)?,
            Builtin::Sprintf => Value::text(self.sprintf(arguments)?),
            Builtin::Srand => {
                let seed = arguments.first().map_or(Ok(time::now()), |seed| self.number(seed))?;
                Value::Number(std::mem::replace(&mut self.random, Random::new(seed.trunc())).seed)
            }
            Builtin::Strftime => self.strftime(arguments)?,
            Builtin::Strtonum => match self.evaluate(&arguments[0])? {
                Value::Text(text) | Value::Input(text) => {
                    Value::Number(value::constant_prefix(text.trim_ascii()).0)
                }
                other => Value::Number(other.to_number()),
            },
            Builtin::Sub { is_global } => self.sub(is_global, arguments)?,
            Builtin::Substr => self.substr(arguments)?,
            Builtin::System => {
                let command = self.text(&arguments[0])?;
                Value::Number(self.streams.system(&command)?.into())
            }
            Builtin::ToLower => Value::text(encoding.to_lower(&self.text(&arguments[0])?)),
            Builtin::ToUpper => Value::text(encoding.to_upper(&self.text(&arguments[0])?)),
            Builtin::TypeOf => Value::text(self.type_of(&arguments[0])?),
        })
    }

    pub(super) fn sprintf(&mut self, arguments: &'a [Expression]) -> Result<Vec<u8>> {
        let text = self.text(&arguments[0])?;
        let values = self.evaluate_all(&arguments[1..])?;
        Ok(format::printf(&text, &values, self.special(Special::Convfmt), self.encoding)?)
    }

    fn strftime(&mut self, arguments: &'a [Expression]) -> Result<Value> {
        let default = self.array(Special::Procinfo.into())?.get(b"strftime").unwrap_or_default();
        let format = self.optional_text(arguments.first())?.unwrap_or_else(|| self.to_text(&default));
        let seconds = arguments.get(1).map_or(Ok(time::now()), |seconds| self.number(seconds))?;
        Ok(Value::text(time::format(&format, seconds, self.flag(arguments.get(2))?)?))
    }

    fn sort(&mut self, by_index: bool, arguments: &'a [Expression]) -> Result<Value> {
        if self.ignore_case {
            return fail("sorting under IGNORECASE is not supported".into());
        }
        let default: &[u8] = if by_index { b"@ind_str_asc" } else { b"@val_type_asc" };
        let order = self.optional_text(arguments.get(2))?.filter(|order| !order.is_empty());
        let sorted = self.array_argument(&arguments[0])?.sorted(order.as_ref().map_or(default, |it| it))?;
        let count = Value::count(sorted.len());
        let values = sorted.into_iter().map(|(key, value)| if by_index { Value::Text(key) } else { value });
        self.array_argument(arguments.get(1).unwrap_or(&arguments[0]))?.fill(1, values);
        Ok(count)
    }

    fn type_of(&mut self, argument: &'a Expression) -> Result<&'static str> {
        if self.as_array(argument).is_some() {
            return Ok("array");
        }
        Ok(match self.evaluate(argument)? {
            Value::Unset if matches!(argument, Expression::Target(Target::Variable(_))) => "untyped",
            Value::Unset => "unassigned",
            Value::Number(_) => "number",
            value if value.as_number().is_some() => "strnum",
            _ => "string",
        })
    }

    fn numbers(&mut self, arguments: &'a [Expression]) -> Result<Vec<f64>> {
        arguments.iter().map(|argument| self.number(argument)).collect()
    }

    fn flag(&mut self, argument: Option<&'a Expression>) -> Result<bool> {
        argument.map_or(Ok(false), |argument| self.is_true(argument))
    }

    fn optional_text(&mut self, argument: Option<&'a Expression>) -> Result<Option<Text>> {
        argument.map(|argument| self.text(argument)).transpose()
    }

    pub(super) fn text_or_record(&mut self, argument: Option<&'a Expression>) -> Result<Text> {
        match argument {
            Some(argument) => self.text(argument),
            None => self.field(0).map(|record| self.to_text(&record)),
        }
    }

    fn as_array(&mut self, argument: &Expression) -> Option<Rc<Array>> {
        let Expression::Target(Target::Variable(variable)) = argument else { return None };
        self.existing_array(*variable)
    }

    pub(super) fn array_argument(&mut self, argument: &Expression) -> Result<Rc<Array>> {
        match argument {
            Expression::Target(Target::Variable(variable)) => self.array(*variable),
            _ => fail("an argument must be the name of an array; arrays of arrays are not supported".into()),
        }
    }
}
