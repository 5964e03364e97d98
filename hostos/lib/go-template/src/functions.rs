//! The functions a template may call.

use serde_json::Value;

use crate::TemplateError;
use crate::print::{kind, pretty, print};
use crate::printf::printf;

pub(crate) const FUNCTIONS: [&str; 27] = [
    "and",
    "eq",
    "ge",
    "gt",
    "html",
    "index",
    "join",
    "js",
    "json",
    "le",
    "len",
    "lower",
    "lt",
    "ne",
    "not",
    "or",
    "pad",
    "prettyjson",
    "print",
    "printf",
    "println",
    "slice",
    "split",
    "title",
    "truncate",
    "upper",
    "urlquery",
];

pub(crate) fn call(name: &str, values: &[Value]) -> Result<Value, TemplateError> {
    let wrong = || TemplateError::Fill(format!("wrong number of arguments for {name}"));
    let one = || match values {
        [value] => Ok(value),
        _ => Err(wrong()),
    };
    let word = || one().map(print);
    Ok(match name {
        "json" => Value::String(one()?.to_string()),
        "prettyjson" => Value::String(pretty(one()?)),
        "lower" => word()?.to_lowercase().into(),
        "upper" => word()?.to_uppercase().into(),
        "title" => title(&word()?).into(),
        "html" => escaped(&spaced(values, false), html).into(),
        "js" => escaped(&spaced(values, false), script).into(),
        "urlquery" => escaped(&spaced(values, false), query).into(),
        "print" => spaced(values, false).into(),
        "println" => format!("{}\n", spaced(values, true)).into(),
        "len" => length(one()?)?.into(),
        "not" => (!truth(one()?)).into(),
        "and" => pick(values, |value| !truth(value)).ok_or_else(wrong)?,
        "or" => pick(values, truth).ok_or_else(wrong)?,
        "eq" | "ne" => match values {
            [first, rest @ ..] if !rest.is_empty() => {
                (rest.iter().any(|other| same(first, other)) == (name == "eq")).into()
            }
            _ => return Err(wrong()),
        },
        "lt" | "le" | "gt" | "ge" => match values {
            [a, b] => {
                let order = compare(a, b)?;
                match name {
                    "lt" => order.is_lt(),
                    "le" => order.is_le(),
                    "gt" => order.is_gt(),
                    _ => order.is_ge(),
                }
                .into()
            }
            _ => return Err(wrong()),
        },
        "index" => {
            let (first, keys) = values.split_first().ok_or_else(wrong)?;
            keys.iter().try_fold(first.clone(), |value, key| index(&value, key))?
        }
        "slice" => {
            let (first, bounds) = values.split_first().ok_or_else(wrong)?;
            slice(first, bounds)?
        }
        "join" => match values {
            [Value::Array(items), separator] => {
                items.iter().map(print).collect::<Vec<_>>().join(&print(separator)).into()
            }
            [Value::Null, _] => String::new().into(),
            [other, _] => return Err(TemplateError::Fill(format!("can't join {}", kind(other)))),
            _ => return Err(wrong()),
        },
        "split" => match values {
            [text, separator] => print(text).split(&print(separator)).map(Value::from).collect(),
            _ => return Err(wrong()),
        },
        "pad" => match values {
            [text, before, after] => {
                let text = print(text);
                let blank = |n: &Value| " ".repeat(n.as_u64().map_or(0, |n| n.min(4096) as usize));
                if text.is_empty() { text } else { format!("{}{text}{}", blank(before), blank(after)) }.into()
            }
            _ => return Err(wrong()),
        },
        "truncate" => match values {
            [text, max_chars] => {
                let max_chars =
                    max_chars.as_u64().and_then(|n| usize::try_from(n).ok()).unwrap_or(usize::MAX);
                print(text).chars().take(max_chars).collect::<String>().into()
            }
            _ => return Err(wrong()),
        },
        "printf" => {
            let (format, values) = values.split_first().ok_or_else(wrong)?;
            Value::String(printf(format.as_str().unwrap_or_default(), values)?)
        }
        _ => return Err(TemplateError::Fill(format!("function \"{name}\" not defined"))),
    })
}

/// Returns whether a value counts as true. Every value does, except null, `false`, zero, and an empty string, array or
/// object.
pub(crate) fn truth(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(map) => !map.is_empty(),
    }
}

/// Looks up an element by key or index. An absent key yields the zero value of the map's elements.
pub(crate) fn index(value: &Value, key: &Value) -> Result<Value, TemplateError> {
    match (value, key) {
        (Value::Object(map), Value::String(key)) => Ok(map.get(key).cloned().unwrap_or_else(|| zero(map))),
        // Go encodes a map of labels that was never filled as null.
        (Value::Null, Value::String(_)) => Ok("".into()),
        (Value::Array(items), Value::Number(number)) => {
            number.as_u64().and_then(|at| items.get(usize::try_from(at).ok()?)).cloned().ok_or_else(|| {
                TemplateError::Fill(format!("error calling index: index out of range: {number}"))
            })
        }
        (Value::Null, _) => Err(TemplateError::Fill("error calling index: index of untyped nil".into())),
        _ => Err(TemplateError::Fill(format!(
            "error calling index: can't index {} with {}",
            kind(value),
            kind(key)
        ))),
    }
}

/// Infers the zero value of a map's elements from the existing elements, since JSON declares no types. An empty map
/// counts as a map of strings.
fn zero(map: &serde_json::Map<String, Value>) -> Value {
    if map.values().all(Value::is_string) {
        "".into()
    } else if map.values().any(Value::is_array) && map.values().all(|it| it.is_array() || it.is_null()) {
        Value::Array(Vec::new())
    } else {
        Value::Null
    }
}

fn slice(value: &Value, bounds: &[Value]) -> Result<Value, TemplateError> {
    let length = length(value)?;
    let bound = |at: usize, usual: usize| match bounds.get(at) {
        None => Some(usual),
        Some(value) => value.as_u64().and_then(|n| usize::try_from(n).ok()).filter(|n| *n <= length),
    };
    let range = || bound(0, 0).zip(bound(1, length)).filter(|(from, to)| from <= to && bounds.len() < 3);
    let (from, to) =
        range().ok_or_else(|| TemplateError::Fill("error calling slice: index out of range".into()))?;
    match value {
        Value::String(text) => match text.get(from..to) {
            Some(part) => Ok(part.into()),
            None => Err(TemplateError::Fill("error calling slice: it would cut a character".into())),
        },
        Value::Array(items) => Ok(items[from..to].to_vec().into()),
        other => Err(TemplateError::Fill(format!("error calling slice: can't slice {}", kind(other)))),
    }
}

fn length(value: &Value) -> Result<usize, TemplateError> {
    match value {
        Value::String(text) => Ok(text.len()),
        Value::Array(items) => Ok(items.len()),
        Value::Object(map) => Ok(map.len()),
        other => Err(TemplateError::Fill(format!("error calling len: len of {}", kind(other)))),
    }
}

/// Compares two values. Numbers are compared by value, however they were written.
fn same(a: &Value, b: &Value) -> bool {
    match (a.as_f64(), b.as_f64()) {
        (Some(a), Some(b)) => a == b,
        _ => a == b,
    }
}

fn compare(a: &Value, b: &Value) -> Result<std::cmp::Ordering, TemplateError> {
    match (a, b) {
        (Value::Number(a), Value::Number(b)) => a.as_f64().partial_cmp(&b.as_f64()),
        (Value::String(a), Value::String(b)) => Some(a.cmp(b)),
        _ => None,
    }
    .ok_or_else(|| TemplateError::Fill("incompatible types for comparison".into()))
}

/// Returns the first value for which `decides` is true, or else the last value.
fn pick(values: &[Value], decides: impl Fn(&Value) -> bool) -> Option<Value> {
    values.iter().find(|value| decides(value)).or(values.last()).cloned()
}

fn title(text: &str) -> String {
    let mut starts = true;
    let raise = |c: char| {
        let raised = if starts { c.to_uppercase().next().unwrap_or(c) } else { c };
        starts = c.is_whitespace();
        raised
    };
    text.chars().map(raise).collect()
}

/// Joins values with spaces. If `always` is set, every pair of values is separated, as in Go's `Sprintln`. Otherwise
/// there is no space next to a string, as in `Sprint`.
fn spaced(values: &[Value], always: bool) -> String {
    let mut out = String::new();
    for (at, value) in values.iter().enumerate() {
        let plain = |value: &Value| !value.is_string();
        if at > 0 && (always || plain(value) && plain(&values[at - 1])) {
            out.push(' ');
        }
        out.push_str(&print(value));
    }
    out
}

fn escaped(text: &str, escape: fn(char) -> String) -> String {
    text.chars().map(escape).collect()
}

fn html(c: char) -> String {
    match c {
        '<' => "&lt;".into(),
        '>' => "&gt;".into(),
        '&' => "&amp;".into(),
        '"' => "&#34;".into(),
        '\'' => "&#39;".into(),
        '\0' => "\u{fffd}".into(),
        c => c.into(),
    }
}

fn script(c: char) -> String {
    match c {
        '\\' | '"' | '\'' => format!("\\{c}"),
        '<' | '>' | '&' | '=' | '\0'..=' ' if c != ' ' => format!("\\u{:04X}", c as u32),
        c => c.into(),
    }
}

fn query(c: char) -> String {
    match c {
        ' ' => "+".into(),
        c if c.is_ascii_alphanumeric() || "-_.~".contains(c) => c.into(),
        c => c.encode_utf8(&mut [0; 4]).bytes().map(|byte| format!("%{byte:02X}")).collect(),
    }
}
