//! Reads the values of Compose's model, and writes the fields of a spec.

use serde_json::{Value, json};

use crate::keys::{self, Treatment};
use crate::project::Report;

/// How a value is converted. Compose prints some numbers as strings, and which ones depends on its release.
#[derive(Clone, Copy)]
pub(crate) enum Form {
    Same,
    /// A list of strings.
    Texts,
    Number,
    /// A number of bytes, or -1.
    Size,
    /// A number of CPUs, which becomes billionths.
    Cpus,
    /// A duration such as `1m30s`, which becomes nanoseconds.
    Duration,
}

/// Copies the keys of `model` that have a [`Treatment::Field`] to `spec`. `pattern` selects the rows, and `path` is
/// the mapping's place for messages.
pub(crate) fn copy(pattern: &str, model: &Value, path: &str, spec: &mut Value, report: &mut Report) {
    for (key, treatment) in keys::rows(pattern).filter(|(key, _)| !model[key].is_null()) {
        let path = format!("{path}.{key}");
        match treatment {
            Treatment::Field(field, form) => *at(spec, field) = convert(form, &model[key], &path, report),
            Treatment::Nested => copy(&format!("{pattern}.{key}"), &model[key], &path, spec, report),
            _ => {}
        }
    }
}

/// Converts each item of a list as [`copy`] does.
pub(crate) fn copy_items(pattern: &str, list: &Value, path: &str, report: &mut Report) -> Vec<Value> {
    let mut specs = Vec::new();
    for (index, item) in items(list).iter().enumerate() {
        let mut spec = json!({});
        copy(pattern, item, &format!("{path}.{index}"), &mut spec, report);
        specs.push(spec);
    }
    specs
}

/// Converts one value. An absent or invalid one becomes null.
pub(crate) fn convert(form: Form, value: &Value, path: &str, report: &mut Report) -> Value {
    let given = text(value);
    let (converted, example) = match form {
        _ if value.is_null() => return Value::Null,
        Form::Same => return value.clone(),
        Form::Texts => {
            return if value.is_array() { items(value).iter().map(text).collect() } else { json!([given]) };
        }
        Form::Number => (given.parse().ok(), "a whole number"),
        Form::Size => {
            let with_unit = || engine_api::size::parse(&given)?.try_into().ok();
            (given.parse().ok().or_else(with_unit), "a size such as 512M")
        }
        Form::Cpus => {
            let cpus = given.parse::<f64>().ok().filter(|cpus| cpus.is_finite() && *cpus >= 0.0);
            (cpus.map(|cpus| (cpus * 1e9).round() as i64), "a number such as 0.5")
        }
        Form::Duration => (go_duration::parse_nanos(&given).ok(), "a duration such as 1m30s"),
    };
    if converted.is_none() {
        report.refuse(path, format!("{value} is not valid"), format!("write {example}"));
    }
    converted.into()
}

/// Returns the field at a dotted path, creating it if necessary. `T` is short for the task template, `C` for its
/// container's spec, and `S` for the container's further settings, which [`crate::process::store_settings`] moves.
pub(crate) fn at<'a>(spec: &'a mut Value, path: &str) -> &'a mut Value {
    path.split('.').fold(spec, |value, key| match key {
        "T" => &mut value["TaskTemplate"],
        "C" => &mut value["TaskTemplate"]["ContainerSpec"],
        _ => &mut value[key],
    })
}

pub(crate) fn container(spec: &Value) -> &Value {
    &spec["TaskTemplate"]["ContainerSpec"]
}

/// Appends to the list at a dotted path.
pub(crate) fn push(spec: &mut Value, path: &str, item: Value) {
    match at(spec, path) {
        Value::Array(list) => list.push(item),
        other => *other = json!([item]),
    }
}

/// Sets a field unless it has a value.
pub(crate) fn or(field: &mut Value, default: Value) {
    if field.is_null() {
        *field = default;
    }
}

/// Removes null fields and empty lists, and the objects that held nothing else.
pub(crate) fn prune(value: &mut Value) {
    match value {
        Value::Array(list) if list.is_empty() => *value = Value::Null,
        Value::Array(list) => list.iter_mut().for_each(prune),
        Value::Object(fields) if !fields.is_empty() => {
            fields.values_mut().for_each(prune);
            fields.retain(|_, field| !field.is_null());
            if fields.is_empty() {
                *value = Value::Null;
            }
        }
        _ => {}
    }
}

/// Whether a value means the same as its absence does in Go's JSON.
pub(crate) fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

pub(crate) fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the entries of a mapping, in the order of their keys.
pub(crate) fn entries(mapping: &Value) -> Vec<(&str, &Value)> {
    let mut entries: Vec<_> =
        mapping.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value)).collect();
    entries.sort_by_key(|(key, _)| *key);
    entries
}
