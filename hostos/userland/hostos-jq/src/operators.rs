//! Arithmetic, which jq also defines for strings, arrays and objects.

use std::ops::{Add, Div, Mul, Neg, Rem, Sub};
use std::rc::Rc;

use crate::value::{Map, Outcome, Value};

/// The maximum size of a string that `*` produces by repetition.
const MAX_STRING_BYTES: f64 = (1 << 30) as f64;

fn undefined(a: &Value, b: &Value, done: &str) -> Outcome {
    Err(a.error(&format!("and {} cannot be {done}", b.describe())))
}

impl Add for Value {
    type Output = Outcome;

    fn add(self, other: Self) -> Outcome {
        Ok(match (self, other) {
            (Self::Null, value) | (value, Self::Null) => value,
            (Self::Number(a, _), Self::Number(b, _)) => (a + b).into(),
            (Self::String(a), Self::String(b)) => format!("{a}{b}").into(),
            (Self::Array(mut a), Self::Array(b)) => {
                Rc::make_mut(&mut a).extend_from_slice(&b);
                Self::Array(a)
            }
            (Self::Object(mut a), Self::Object(b)) => {
                Rc::make_mut(&mut a).extend(Rc::unwrap_or_clone(b));
                Self::Object(a)
            }
            (a, b) => return undefined(&a, &b, "added"),
        })
    }
}

impl Sub for Value {
    type Output = Outcome;

    fn sub(self, other: Self) -> Outcome {
        match (&self, &other) {
            (Self::Number(a, _), Self::Number(b, _)) => Ok((a - b).into()),
            (Self::Array(a), Self::Array(b)) => {
                Ok(a.iter().filter(|item| !b.contains(item)).cloned().collect())
            }
            _ => undefined(&self, &other, "subtracted"),
        }
    }
}

impl Mul for Value {
    type Output = Outcome;

    fn mul(self, other: Self) -> Outcome {
        match (&self, &other) {
            (Self::Number(a, _), Self::Number(b, _)) => Ok((a * b).into()),
            (Self::String(text), Self::Number(count, _)) | (Self::Number(count, _), Self::String(text)) => {
                if count * text.len() as f64 > MAX_STRING_BYTES {
                    return undefined(&self, &other, "multiplied: the result is longer than 1 GiB");
                }
                Ok(if *count > 0.0 { text.repeat((*count as usize).max(1)).into() } else { Self::Null })
            }
            (Self::Object(a), Self::Object(b)) => Ok(merged(a, b)),
            _ => undefined(&self, &other, "multiplied"),
        }
    }
}

fn merged(base: &Map, changes: &Map) -> Value {
    let mut all = base.clone();
    for (key, change) in changes {
        let value = match (base.get(key), change) {
            (Some(Value::Object(base)), Value::Object(changes)) => merged(base, changes),
            _ => change.clone(),
        };
        all.insert(key.clone(), value);
    }
    all.into()
}

impl Div for Value {
    type Output = Outcome;

    fn div(self, other: Self) -> Outcome {
        match (&self, &other) {
            (Self::Number(..), Self::Number(0.0, _)) => {
                undefined(&self, &other, "divided because the divisor is zero")
            }
            (Self::Number(a, _), Self::Number(b, _)) => Ok((a / b).into()),
            (Self::String(text), Self::String(separator)) if text.is_empty() || separator.is_empty() => {
                Ok(text.chars().map(|character| Self::from(character.to_string())).collect())
            }
            (Self::String(text), Self::String(separator)) => {
                Ok(text.split(&**separator).map(Self::from).collect())
            }
            _ => undefined(&self, &other, "divided"),
        }
    }
}

impl Rem for Value {
    type Output = Outcome;

    fn rem(self, other: Self) -> Outcome {
        match (&self, &other) {
            (Self::Number(a, _), Self::Number(b, _)) => match (*a as isize).checked_rem(*b as isize) {
                Some(rest) => Ok(rest.into()),
                None => undefined(&self, &other, "divided (remainder) because the divisor is zero"),
            },
            _ => undefined(&self, &other, "divided (remainder)"),
        }
    }
}

impl Neg for Value {
    type Output = Outcome;

    fn neg(self) -> Outcome {
        self.number().map(|value| (-value).into()).map_err(|_| self.error("cannot be negated"))
    }
}
