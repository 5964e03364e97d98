//! The functions that are written in Rust. The others are in `prelude.jq` and in `jaq-core`.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use jaq_core::data::JustLut;
use jaq_core::native::{self, Fun, bome};
use jaq_core::{Cv, Exn, RunPtr, ValXs};
use jiff::tz::TimeZone;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::value::{Error, Map, Outcome, Value};
use crate::{input, json, paths, regex, time};

pub(crate) type Data = JustLut<Value>;

const RESERVED_IN_URIS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The name, number of arguments and implementation of each function.
const FUNCTIONS: &[(&str, usize, RunPtr<Data>)] = &[
    ("null", 0, |_| bome(Ok(Value::Null))),
    ("nan", 0, |_| bome(Ok(f64::NAN.into()))),
    ("infinite", 0, |_| bome(Ok(f64::INFINITY.into()))),
    ("type", 0, |cv| nullary(cv, |it| Ok(it.kind().into()))),
    ("length", 0, |cv| nullary(cv, length)),
    ("has", 1, |cv| unary(cv, has)),
    ("contains", 1, |cv| unary(cv, contains)),
    ("indices", 1, |cv| unary(cv, indices)),
    ("_delete", 1, |cv| unary(cv, paths::delete_all)),
    ("_groups", 1, |cv| unary(cv, groups)),
    ("floor", 0, |cv| math(cv, f64::floor)),
    ("ceil", 0, |cv| math(cv, f64::ceil)),
    ("round", 0, |cv| math(cv, f64::round)),
    ("trunc", 0, |cv| math(cv, f64::trunc)),
    ("fabs", 0, |cv| math(cv, f64::abs)),
    ("sqrt", 0, |cv| math(cv, f64::sqrt)),
    ("exp", 0, |cv| math(cv, f64::exp)),
    ("log", 0, |cv| math(cv, f64::ln)),
    ("log2", 0, |cv| math(cv, f64::log2)),
    ("log10", 0, |cv| math(cv, f64::log10)),
    ("_power", 1, |cv| unary(cv, |it, power| Ok(it.number()?.powf(power.number()?).into()))),
    ("tojson", 0, |cv| nullary(cv, |it| Ok(it.to_string().into()))),
    ("fromjson", 0, |cv| nullary(cv, |it| json::parse(it.text()?).map_err(Error::str))),
    ("tonumber", 0, |cv| nullary(cv, to_number)),
    ("utf8bytelength", 0, |cv| nullary(cv, |it| Ok(it.text()?.len().into()))),
    ("explode", 0, |cv| {
        nullary(cv, |it| Ok(it.text()?.chars().map(|it| Value::from(it as usize)).collect()))
    }),
    ("implode", 0, |cv| nullary(cv, implode)),
    ("ascii_downcase", 0, |cv| text(cv, str::to_ascii_lowercase)),
    ("ascii_upcase", 0, |cv| text(cv, str::to_ascii_uppercase)),
    ("ltrim", 0, |cv| text(cv, |it| it.trim_start().to_owned())),
    ("rtrim", 0, |cv| text(cv, |it| it.trim_end().to_owned())),
    ("startswith", 1, |cv| unary(cv, |it, start| Ok(it.text()?.starts_with(start.text()?).into()))),
    ("endswith", 1, |cv| unary(cv, |it, end| Ok(it.text()?.ends_with(end.text()?).into()))),
    ("_join", 1, |cv| unary(cv, join)),
    ("_uri", 0, |cv| text(cv, |it| utf8_percent_encode(it, RESERVED_IN_URIS).to_string())),
    ("_base64", 0, |cv| text(cv, |it| STANDARD.encode(it))),
    ("_base64d", 0, |cv| nullary(cv, from_base64)),
    ("_match", 2, |mut cv| {
        let flags = cv.0.pop_var();
        let pattern = cv.0.pop_var();
        bome(regex::matches(&cv.1, &pattern, &flags))
    }),
    ("now", 0, |_| bome(Ok(time::now()))),
    ("mktime", 0, |cv| nullary(cv, time::seconds)),
    ("gmtime", 0, |cv| nullary(cv, |it| time::break_down(&it, &TimeZone::UTC))),
    ("localtime", 0, |cv| nullary(cv, |it| time::break_down(&it, &TimeZone::system()))),
    ("strftime", 1, |cv| unary(cv, |it, format| time::format(&it, &format, TimeZone::UTC))),
    ("strflocaltime", 1, |cv| unary(cv, |it, format| time::format(&it, &format, TimeZone::system()))),
    ("strptime", 1, |cv| unary(cv, time::parse)),
    ("env", 0, |_| bome(Ok(environment()))),
    ("input_filename", 0, |_| bome(Ok(input::name().into()))),
    ("inputs", 0, |_| {
        Box::new(std::iter::from_fn(|| {
            input::next().map_err(|error| Exn::from(Error::str(error))).transpose()
        }))
    }),
    ("stderr", 0, |cv| {
        eprint!("{}", cv.1.to_text());
        bome(Ok(cv.1))
    }),
    ("_halt", 0, |cv| {
        Box::new(std::iter::once(Err(cv.1.number().map_or_else(Exn::from, |it| Exn::halt(it as i32)))))
    }),
];

pub(crate) fn all() -> impl Iterator<Item = Fun<Data>> {
    let own =
        FUNCTIONS.iter().map(|(name, arity, run)| native::run::<Data>((*name, native::v(*arity), *run)));
    jaq_core::funs::<Data>().chain(own)
}

pub(crate) fn environment() -> Value {
    let variables = std::env::vars_os();
    let fields =
        variables.map(|(name, it)| (name.to_string_lossy().into(), Value::from(&*it.to_string_lossy())));
    fields.collect::<Map>().into()
}

fn nullary(cv: Cv<'_, Data>, function: fn(Value) -> Outcome) -> ValXs<'_, Value> {
    bome(function(cv.1))
}

fn unary(mut cv: Cv<'_, Data>, function: fn(Value, Value) -> Outcome) -> ValXs<'_, Value> {
    bome(function(cv.1, cv.0.pop_var()))
}

fn math(cv: Cv<'_, Data>, function: fn(f64) -> f64) -> ValXs<'_, Value> {
    bome(cv.1.number().map(|it| function(it).into()))
}

fn text(cv: Cv<'_, Data>, function: fn(&str) -> String) -> ValXs<'_, Value> {
    bome(cv.1.text().map(|it| function(it).into()))
}

fn length(value: Value) -> Outcome {
    match &value {
        Value::Null => Ok(0.0.into()),
        Value::Bool(_) => Err(value.error("has no length")),
        Value::Number(number, _) => Ok(number.abs().into()),
        Value::String(text) => Ok(text.chars().count().into()),
        Value::Array(items) => Ok(items.len().into()),
        Value::Object(fields) => Ok(fields.len().into()),
    }
}

fn has(value: Value, key: Value) -> Outcome {
    match (&value, &key) {
        (Value::Null, _) => Ok(false.into()),
        (Value::Object(fields), Value::String(key)) => Ok(fields.contains_key(key).into()),
        (Value::Array(items), Value::Number(at, _)) => Ok((0.0..items.len() as f64).contains(at).into()),
        _ => Err(Error::str(format!("Cannot check whether {} has a {} key", value.kind(), key.kind()))),
    }
}

fn contains(whole: Value, part: Value) -> Outcome {
    fn includes(whole: &Value, part: &Value) -> bool {
        match (whole, part) {
            (Value::String(whole), Value::String(part)) => whole.contains(&**part),
            (Value::Array(all), Value::Array(parts)) => {
                parts.iter().all(|part| all.iter().any(|it| includes(it, part)))
            }
            (Value::Object(all), Value::Object(parts)) => {
                parts.iter().all(|(key, part)| all.get(key).is_some_and(|it| includes(it, part)))
            }
            _ => whole == part,
        }
    }
    if whole.kind() != part.kind() {
        return Err(whole.error(&format!("and {} cannot have their containment checked", part.describe())));
    }
    Ok(includes(&whole, &part).into())
}

fn indices(value: Value, wanted: Value) -> Outcome {
    let characters = |text: &str| text.chars().collect::<Vec<_>>();
    match (&value, &wanted) {
        (Value::Null, _) => Ok(Value::Null),
        (Value::Array(items), Value::Array(run)) => Ok(paths::occurrences(items, run)),
        (Value::Array(items), _) => Ok(paths::occurrences(items, std::slice::from_ref(&wanted))),
        _ => Ok(paths::occurrences(&characters(value.text()?), &characters(wanted.text()?))),
    }
}

/// Groups items with equal keys into arrays, ordered by key.
fn groups(items: Value, keys: Value) -> Outcome {
    let mut pairs: Vec<_> = keys.items()?.iter().zip(items.items()?).collect();
    pairs.sort_by_key(|(key, _)| *key);
    let groups = pairs.chunk_by(|a, b| a.0 == b.0);
    Ok(groups.map(|group| group.iter().map(|(_, item)| (*item).clone()).collect::<Value>()).collect())
}

fn to_number(value: Value) -> Outcome {
    match &value {
        Value::Number(..) => Some(value.clone()),
        Value::String(text) => Value::parse_number(text.trim()),
        _ => None,
    }
    .ok_or_else(|| value.error("cannot be parsed as a number"))
}

fn implode(codes: Value) -> Outcome {
    let character = |code: &Value| code.number().map(|it| char::from_u32(it as u32).unwrap_or('\u{fffd}'));
    codes.items()?.iter().map(character).collect::<Outcome<String>>().map(Value::from)
}

fn join(items: Value, separator: Value) -> Outcome {
    let text = |item: &Value| match item {
        Value::Null => Ok(String::new()),
        Value::Array(_) | Value::Object(_) => Err(item.error("cannot be joined")),
        _ => Ok(item.to_text()),
    };
    Ok(items.items()?.iter().map(text).collect::<Outcome<Vec<_>>>()?.join(separator.text()?).into())
}

fn from_base64(value: Value) -> Outcome {
    let decoded = STANDARD_NO_PAD.decode(value.text()?.trim_end().trim_end_matches('='));
    Ok(Value::from(&*String::from_utf8_lossy(&decoded.map_err(|_| value.error("is not valid base64 data"))?)))
}
