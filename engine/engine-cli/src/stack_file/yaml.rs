//! Parses a stack file into JSON whose scalars are strings or null, expanding aliases, merge keys and variables.

use serde_json::{Map, Value};
use yaml_tree::{Content, MAX_EXPANDED, Node, Problem, RepeatedKeys};

use super::Host;

pub(super) fn parse(text: &str, host: &dyn Host) -> Result<Value, String> {
    match yaml_tree::parse(text, RepeatedKeys::Refused) {
        Ok(root) => root.map_or(Ok(Value::Null), |root| value(root, host, &mut 0)),
        Err(error) if error.problem == Problem::SecondDocument => {
            Err(format!("{error}; give it with another -c"))
        }
        Err(error) => Err(error.to_string()),
    }
}

/// Converts a node. `size` counts the bytes of all values so far, with their variables expanded.
fn value(node: Node, host: &dyn Host, size: &mut usize) -> Result<Value, String> {
    let is_null = node.is_null();
    match node.content {
        _ if is_null => Ok(Value::Null),
        Content::Scalar(scalar) => {
            let at_line = |problem| format!("line {}: {problem}", node.at.line);
            let text =
                if scalar.is_plain && node.tag.is_none() { canonical(scalar.text) } else { scalar.text };
            let text = interpolate(&text, host).map_err(at_line)?;
            *size += text.len();
            if *size > MAX_EXPANDED {
                return Err(at_line(Problem::TooLarge.to_string()));
            }
            Ok(text.into())
        }
        Content::List(items) => items.into_iter().map(|item| value(item, host, size)).collect(),
        Content::Map(entries) => {
            let entries = entries.into_iter().map(|it| Ok((it.key.text, value(it.value, host, size)?)));
            entries.collect::<Result<Map<_, _>, _>>().map(Value::from)
        }
    }
}

/// Normalises an unquoted number or boolean as the stock client does: `1.50` becomes `1.5`, and `010` becomes `8`.
fn canonical(text: String) -> String {
    let is_numeric = text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c));
    let digits = text.replace('_', "");
    match (crate::spec::integer(&digits), digits.parse::<f64>()) {
        (Some(number), _) if is_numeric => number.to_string(),
        (_, Ok(number)) if is_numeric && number.is_finite() && text.contains('.') => number.to_string(),
        _ if matches!(text.as_str(), "True" | "TRUE" | "False" | "FALSE") => text.to_lowercase(),
        _ => text,
    }
}

/// Expands `$$`, `$NAME`, `${NAME}`, `${NAME-default}` and `${NAME?error}`. With a colon before `-` or `?`, an empty
/// variable counts as unset.
fn interpolate(text: &str, host: &dyn Host) -> Result<String, String> {
    let invalid = || "invalid interpolation format: write $$ for a dollar sign".to_owned();
    let name_end =
        |text: &str| text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len());
    let mut out = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        out.push_str(before);
        if let Some(after) = after.strip_prefix('$') {
            out.push('$');
            rest = after;
            continue;
        }
        let expression;
        (expression, rest) = match after.strip_prefix('{') {
            Some(braced) => braced.split_once('}').ok_or_else(invalid)?,
            None => after.split_at(name_end(after)),
        };
        let (name, operation) = expression.split_at(name_end(expression));
        if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) {
            return Err(invalid());
        }
        let value = host.variable(name).filter(|value| !(value.is_empty() && operation.starts_with(':')));
        out += &match operation.strip_prefix(':').unwrap_or(operation).split_at_checked(1) {
            None if operation.is_empty() && value.is_none() && host.is_strict() => {
                return Err(format!(
                    "the variable {name} is not set; if it may be empty, write ${{{name}:-}}"
                ));
            }
            None if operation.is_empty() => value.unwrap_or_default(),
            Some(("-", default)) => value.unwrap_or_else(|| default.to_owned()),
            Some(("?", why)) => {
                value.ok_or_else(|| format!("required variable {name} is missing a value: {why}"))?
            }
            _ => return Err(invalid()),
        };
        if out.len() > MAX_EXPANDED {
            return Err(Problem::TooLarge.to_string());
        }
    }
    Ok(out + rest)
}
