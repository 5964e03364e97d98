//! Helpers that build the JSON of a service spec, whether it comes from command-line flags or from a stack file. This
//! module does no I/O.
//!
//! The defaults and the order of lists match Docker's client, because any difference in a spec causes its tasks to be
//! replaced.

pub(crate) mod flags;
mod lists;

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::display::text;

/// Finds the ID of a `network`, `secret` or `config` by its name.
pub(crate) type Lookup<'a> = &'a dyn Fn(&str, &str) -> Result<String, String>;

/// Returns the field at a dotted path, creating it if necessary. In the path, `T` is short for `TaskTemplate` and `C`
/// for `TaskTemplate.ContainerSpec`.
pub(crate) fn at<'a>(spec: &'a mut Value, path: &str) -> &'a mut Value {
    path.split('.').fold(spec, |value, key| match key {
        "T" => &mut value["TaskTemplate"],
        "C" => &mut value["TaskTemplate"]["ContainerSpec"],
        _ => &mut value[key],
    })
}

/// Returns the items of a JSON array, or an empty slice for any other value.
pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Removes null fields, and objects that contain only nulls. They are left behind by [`at`], which creates missing
/// fields even if the caller only reads them.
pub(crate) fn prune(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(prune),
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

/// The syntax of a single value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scalar {
    Text,
    Switch,
    Count,
    Integer,
    Ratio,
    Duration,
    Bytes,
    Cpus,
    /// A command line.
    Words,
}

impl Scalar {
    pub(crate) fn parse(self, given: &str) -> Result<Value, String> {
        let decimal = || given.parse::<f64>().ok().filter(|number| number.is_finite() && *number >= 0.0);
        let (value, expected): (Option<Value>, _) = match self {
            Self::Text => return Ok(given.into()),
            Self::Words => return words(given).map(Value::from),
            Self::Switch => match given.to_lowercase().as_str() {
                "true" | "t" | "1" | "yes" | "y" | "on" => return Ok(true.into()),
                "false" | "f" | "0" | "no" | "n" | "off" => return Ok(false.into()),
                _ => (None, "true or false"),
            },
            Self::Count => (integer(given).filter(|count| *count >= 0).map(Value::from), "a number from 0"),
            Self::Integer => (integer(given).map(Value::from), "a whole number"),
            Self::Ratio => (decimal().map(Value::from), "a number such as 0.5"),
            Self::Cpus => (decimal().map(|cpus| json!((cpus * 1e9).round() as i64)), "a number such as 0.5"),
            Self::Duration => {
                (go_duration::parse_nanos(given).ok().map(Value::from), "a duration such as 1m30s")
            }
            Self::Bytes => (engine_api::size::parse(given).map(Value::from), "a size such as 512M"),
        };
        value.ok_or_else(|| format!("expected {expected}, found \"{given}\""))
    }
}

/// Parses an integer as Go and YAML do, where a leading zero means octal.
pub(crate) fn integer(text: &str) -> Option<i64> {
    if text == "0" {
        return Some(0);
    }
    let prefixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8)];
    let prefixed = prefixes.iter().find_map(|(prefix, radix)| Some((text.strip_prefix(prefix)?, *radix)));
    match prefixed {
        Some((digits, _)) if digits.starts_with(['-', '+']) => None,
        Some((digits, radix)) => i64::from_str_radix(digits, radix).ok(),
        None => text.parse().ok(),
    }
}

/// Splits a command line into words at blanks. Unlike in a shell, a backslash between double quotes escapes any
/// character.
fn words(line: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (Some(open), _) if open == c => quote = None,
            (None | Some('"'), '\\') => word.get_or_insert_default().extend(chars.next()),
            (None, '"' | '\'') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None, ' ' | '\t' | '\r' | '\n') => words.extend(word.take()),
            (None, '#') if word.is_none() => while chars.next().is_some_and(|c| c != '\n') {},
            _ => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    quote.map_or(Ok(words), |open| Err(format!("the quote {open} is not closed")))
}

/// Parses `[PUBLISHED[-LAST]:]TARGET[-LAST][/PROTOCOL]`. A leading host address is returned separately, because a swarm
/// cannot bind to it.
pub(crate) fn ports(given: &str) -> Result<(Vec<Value>, String), String> {
    let mut bindings = crate::ports::Bindings::new();
    crate::ports::publish(given, &mut bindings).map_err(|error| error.to_string())?;
    let mut ports = Vec::new();
    let mut address = String::new();
    for (port, hosts) in &bindings {
        let (target, protocol) = port.split_once('/').unwrap_or_default();
        address = text(&hosts[0]["HostIp"]);
        let (first, last) = crate::ports::range(&text(&hosts[0]["HostPort"])).unwrap_or_default();
        ports.extend((first..=last).map(|published| {
            json!({
                "Protocol": protocol, "TargetPort": integer(target), "PublishedPort": published,
                "PublishMode": "ingress",
            })
        }));
    }
    Ok((ports, address))
}

/// Sorts a list by these fields of its items.
pub(crate) fn sort_by(list: &mut Value, fields: &[&str]) {
    let key = |value: &Value| (value.as_i64().unwrap_or(0), text(value));
    if let Value::Array(items) = list {
        items.sort_by_cached_key(|item| match fields {
            [] => vec![key(item)],
            _ => fields.iter().map(|field| key(&item[field])).collect(),
        });
    }
}

pub(crate) const PORT_ORDER: &[&str] = &["PublishedPort", "TargetPort", "Protocol", "PublishMode"];

/// Converts `NAME:ADDRESS` or `NAME=ADDRESS` to a line of /etc/hosts.
pub(crate) fn host(given: &str) -> Result<Value, String> {
    let pair = given.split_once('=').or_else(|| given.split_once(':'));
    let (name, address) = pair.ok_or_else(|| format!("expected NAME:ADDRESS, found \"{given}\""))?;
    Ok(format!("{} {name}", address.trim_matches(['[', ']'])).into())
}

/// Normalises capability names to the kernel's spelling. `ALL` supersedes the other names.
pub(crate) fn capabilities(names: impl IntoIterator<Item = String>) -> BTreeSet<String> {
    let spelled = |name: String| match name.trim().to_uppercase() {
        name if name.starts_with("CAP_") || name == "ALL" || name == "RESET" => name,
        name => format!("CAP_{name}"),
    };
    let names: BTreeSet<String> = names.into_iter().map(spelled).collect();
    if names.contains("ALL") { BTreeSet::from(["ALL".into()]) } else { names }
}

/// Sets the added and dropped capabilities of a new service. A capability in both lists is added.
pub(crate) fn set_capabilities(spec: &mut Value, add: Vec<String>, drop: Vec<String>) {
    let add = capabilities(add);
    let drop = capabilities(drop);
    *at(spec, "C.CapabilityDrop") = json!(&drop - &add);
    *at(spec, "C.CapabilityAdd") = json!(add);
}

/// Builds a task's reference to a secret or config. `file` holds the file options that the user gave.
pub(crate) fn reference(kind: &str, name: &str, file: &Value, lookup: Lookup<'_>) -> Result<Value, String> {
    let mut whole = json!({ "Name": name, "UID": "0", "GID": "0", "Mode": 0o444 });
    for (key, value) in file.as_object().into_iter().flatten() {
        whole[key] = value.clone();
    }
    let prefix = crate::display::capitalized(kind);
    Ok(json!({ "File": whole, format!("{prefix}ID"): lookup(kind, name)?, format!("{prefix}Name"): name }))
}

/// Returns an image's name without Docker Hub's prefixes. A name that has neither a tag nor a digest gets the default
/// tag.
pub(crate) fn familiar(image: &str) -> String {
    let name = image.strip_prefix("docker.io/").or_else(|| image.strip_prefix("index.docker.io/"));
    let name = name.unwrap_or(image);
    crate::streams::tagged(name.strip_prefix("library/").filter(|rest| !rest.contains('/')).unwrap_or(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines_are_split() {
        assert_eq!(words(r#"a  'b \c' "d\"\e" '' f#g #h"#).unwrap(), ["a", r"b \c", "d\"e", "", "f#g"]);
        assert!(words("a 'b").is_err());
    }

    #[test]
    fn numbers() {
        assert_eq!(
            ["0", "0440", "-1", "0x10", "09", "0-1"].map(integer),
            [Some(0), Some(288), Some(-1), Some(16), None, None]
        );
        assert_eq!(Scalar::Cpus.parse("0.57"), Ok(json!(570_000_000)));
        assert!(Scalar::Count.parse("-1").is_err() && Scalar::Cpus.parse("inf").is_err());
    }

    #[test]
    fn looking_at_a_field_adds_nothing() {
        let mut spec = json!({ "Mode": { "Global": {} } });
        at(&mut spec, "C.Healthcheck.Test");
        prune(&mut spec);
        assert_eq!(spec, json!({ "Mode": { "Global": {} } }));
    }
}
