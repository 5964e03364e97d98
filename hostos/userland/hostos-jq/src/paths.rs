//! Reads, changes and deletes the parts of a value. As in jq, assigning to a path that leads through `null` creates the
//! missing objects and arrays.

use std::ops::Range;
use std::rc::Rc;

use jaq_core::path::Opt;
use jaq_core::{Exn, ValT, ValX};

use crate::value::{Error, Map, Outcome, Value};

/// The maximum length to which an assignment may extend an array.
const LONGEST_ARRAY: usize = 10_000_000;

impl ValT for Value {
    fn from_num(text: &str) -> Outcome {
        Self::parse_number(text).ok_or_else(|| Error::str(format!("invalid number {text}")))
    }

    fn from_map<I: IntoIterator<Item = (Self, Self)>>(fields: I) -> Outcome {
        let field = |(key, value): (Self, Self)| match key {
            Self::String(key) => Ok((key, value)),
            key => Err(Error::str(format!("Cannot use {} as object key", key.describe()))),
        };
        fields.into_iter().map(field).collect::<Outcome<Map>>().map(Self::from)
    }

    fn key_values(self) -> Box<dyn Iterator<Item = Outcome<(Self, Self)>>> {
        match self {
            Self::Array(items) => Box::new(
                Rc::unwrap_or_clone(items).into_iter().enumerate().map(|(at, it)| Ok((at.into(), it))),
            ),
            Self::Object(fields) => {
                Box::new(Rc::unwrap_or_clone(fields).into_iter().map(|(key, it)| Ok((Self::String(key), it))))
            }
            other => Box::new(std::iter::once(Err(cannot_iterate(&other)))),
        }
    }

    fn values(self) -> Box<dyn Iterator<Item = Outcome>> {
        Box::new(self.key_values().map(|entry| entry.map(|(_, value)| value)))
    }

    fn index(self, index: &Self) -> Outcome {
        let found = match (&self, index) {
            (Self::Null, Self::String(_) | Self::Number(..)) => None,
            (Self::Object(fields), Self::String(key)) => fields.get(key),
            (Self::Array(items), Self::Number(at, _)) => {
                position(*at, items.len()).and_then(|at| items.get(at))
            }
            (Self::Array(items), Self::Array(run)) => return Ok(occurrences(items, run)),
            (Self::Null | Self::Array(_) | Self::String(_), Self::Object(slice)) => {
                return self.range(slice.get("start")..slice.get("end"));
            }
            _ => return Err(cannot_index(&self, index)),
        };
        Ok(found.cloned().unwrap_or_default())
    }

    fn range(self, slice: Range<Option<&Self>>) -> Outcome {
        match &self {
            Self::Null => Ok(Self::Null),
            Self::Array(items) => Ok(items[bounds(slice, items.len())?].to_vec().into()),
            Self::String(text) => {
                let part = bounds(slice, text.chars().count())?;
                Ok(text.chars().skip(part.start).take(part.len()).collect::<String>().into())
            }
            _ => Err(self.error("cannot be sliced")),
        }
    }

    fn map_values<'a, I: Iterator<Item = ValX<'a, Self>>>(
        self,
        opt: Opt,
        f: impl Fn(Self) -> I,
    ) -> ValX<'a, Self> {
        match self {
            Self::Array(items) => {
                Rc::unwrap_or_clone(items).into_iter().filter_map(|it| f(it).next()).collect()
            }
            Self::Object(fields) => {
                let change =
                    |(key, value): (Rc<str>, Self)| f(value).next().map(|new| new.map(|new| (key, new)));
                Rc::unwrap_or_clone(fields)
                    .into_iter()
                    .filter_map(change)
                    .collect::<Result<Map, _>>()
                    .map(Self::from)
            }
            other => opt.fail(other, |other| Exn::from(cannot_iterate(&other))),
        }
    }

    fn map_index<'a, I: Iterator<Item = ValX<'a, Self>>>(
        self,
        index: &Self,
        opt: Opt,
        f: impl Fn(Self) -> I,
    ) -> ValX<'a, Self> {
        let container = match (self, index) {
            (Self::Null, Self::String(_)) => Map::new().into(),
            (Self::Null, Self::Number(..)) => Vec::new().into(),
            (other, _) => other,
        };
        match (container, index) {
            (Self::Object(mut object), Self::String(key)) => {
                let fields = Rc::make_mut(&mut object);
                match f(fields.get_mut(key).map(std::mem::take).unwrap_or_default()).next().transpose()? {
                    Some(value) => fields.insert(key.clone(), value),
                    None => fields.shift_remove(key),
                };
                Ok(Self::Object(object))
            }
            (Self::Array(mut array), Self::Number(at, _)) => {
                let items = Rc::make_mut(&mut array);
                let at = position(*at, items.len()).filter(|at| *at < LONGEST_ARRAY.max(items.len()));
                let at = at.ok_or_else(|| index.error("is out of bounds as an array index"))?;
                match f(items.get_mut(at).map(std::mem::take).unwrap_or_default()).next().transpose()? {
                    Some(value) => {
                        items.resize(items.len().max(at + 1), Self::Null);
                        items[at] = value;
                    }
                    None if at < items.len() => drop(items.remove(at)),
                    None => {}
                }
                Ok(Self::Array(array))
            }
            (sliced @ (Self::Null | Self::Array(_)), Self::Object(slice)) => {
                sliced.map_range(slice.get("start")..slice.get("end"), opt, f)
            }
            (other, _) => opt.fail(other, |other| Exn::from(cannot_index(&other, index))),
        }
    }

    fn map_range<'a, I: Iterator<Item = ValX<'a, Self>>>(
        self,
        slice: Range<Option<&Self>>,
        opt: Opt,
        f: impl Fn(Self) -> I,
    ) -> ValX<'a, Self> {
        let mut items = match self {
            Self::Null => Vec::new(),
            Self::Array(items) => Rc::unwrap_or_clone(items),
            other => return opt.fail(other, |other| Exn::from(other.error("is not an array"))),
        };
        let part = bounds(slice, items.len())?;
        let new =
            f(items[part.clone()].to_vec().into()).next().transpose()?.unwrap_or_else(|| Vec::new().into());
        items.splice(part, new.items()?.iter().cloned());
        Ok(items.into())
    }

    fn as_bool(&self) -> bool {
        self.is_true()
    }

    fn into_string(self) -> Self {
        if matches!(self, Self::String(_)) { self } else { self.to_string().into() }
    }
}

/// Implements `delpaths`. Deletes the last path first, so that the indices in earlier paths stay valid.
pub(crate) fn delete_all(mut value: Value, paths: Value) -> Outcome {
    let mut paths = paths.items()?.to_vec();
    paths.sort();
    paths.dedup();
    paths.iter().rev().try_for_each(|path| delete(&mut value, path.items()?))?;
    Ok(value)
}

fn delete(value: &mut Value, path: &[Value]) -> Outcome<()> {
    let Some((first, rest)) = path.split_first() else {
        *value = Value::Null;
        return Ok(());
    };
    let child = match (value, first) {
        (Value::Null, _) => None,
        (Value::Object(fields), Value::String(key)) if rest.is_empty() => {
            Rc::make_mut(fields).shift_remove(key);
            None
        }
        (Value::Object(fields), Value::String(key)) => Rc::make_mut(fields).get_mut(key),
        (Value::Array(items), Value::Number(at, _)) => {
            let Some(at) = position(*at, items.len()).filter(|at| *at < items.len()) else { return Ok(()) };
            if rest.is_empty() {
                Rc::make_mut(items).remove(at);
                return Ok(());
            }
            Rc::make_mut(items).get_mut(at)
        }
        (Value::Array(items), Value::Object(slice)) if rest.is_empty() => {
            let part = bounds(slice.get("start")..slice.get("end"), items.len())?;
            Rc::make_mut(items).drain(part);
            None
        }
        (other, _) => return Err(cannot_index(other, first)),
    };
    child.map_or(Ok(()), |child| delete(child, rest))
}

/// Returns every index at which `run` occurs in `items`.
pub(crate) fn occurrences<T: PartialEq>(items: &[T], run: &[T]) -> Value {
    (0..items.len()).filter(|at| !run.is_empty() && items[*at..].starts_with(run)).map(Value::from).collect()
}

/// Converts a jq index to an array position. A negative index counts from the end.
fn position(index: f64, length: usize) -> Option<usize> {
    let index = if index < 0.0 { index.floor() + length as f64 } else { index };
    (index >= 0.0).then_some(index as usize)
}

fn bounds(slice: Range<Option<&Value>>, length: usize) -> Outcome<Range<usize>> {
    let bound = |given: Option<&Value>, default: usize, round: fn(f64) -> f64| match given {
        None | Some(Value::Null) => Ok(default),
        Some(given) => given.number().map(|at| position(round(at), length).unwrap_or(0).min(length)),
    };
    let start = bound(slice.start, 0, f64::floor)?;
    Ok(start..bound(slice.end, length, f64::ceil)?.max(start))
}

fn cannot_iterate(value: &Value) -> Error {
    Error::str(format!("Cannot iterate over {}", value.describe()))
}

fn cannot_index(value: &Value, index: &Value) -> Error {
    let index = if index.text().is_ok() { format!("string {index}") } else { index.kind().to_owned() };
    Error::str(format!("Cannot index {} with {index}", value.kind()))
}
