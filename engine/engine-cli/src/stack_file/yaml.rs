//! Parses a stack file into JSON whose scalars are strings or null, expanding aliases, merge keys and variables.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

use super::Host;

const MAX_DEPTH: usize = 32;
/// The maximum memory that an expanded file may use.
const MAX_EXPANDED: usize = 32 << 20;
/// The approximate memory that a value uses in addition to its text.
const VALUE_SIZE: usize = 128;

pub(super) fn parse(text: &str, host: &dyn Host) -> Result<Value, String> {
    let mut reader =
        Reader { parser: Parser::new_from_str(text), host, anchors: BTreeMap::new(), size: 0, line: 1 };
    reader.document().map_err(|problem| format!("line {}: {problem}", reader.line))
}

struct Reader<'a> {
    parser: Parser<std::str::Chars<'a>>,
    host: &'a dyn Host,
    /// The anchored values, each with its expanded size.
    anchors: BTreeMap<usize, (Value, usize)>,
    size: usize,
    line: usize,
}

impl Reader<'_> {
    fn document(&mut self) -> Result<Value, String> {
        let mut root = Value::Null;
        loop {
            match self.next()? {
                Event::StreamEnd => return Ok(root),
                Event::StreamStart | Event::DocumentStart | Event::DocumentEnd => {}
                event => match self.value(event, 0)? {
                    Value::Null => {}
                    value if root.is_null() => root = value,
                    _ => return Err("a stack file is one YAML document; give another with -c".into()),
                },
            }
        }
    }

    fn next(&mut self) -> Result<Event, String> {
        let token = self.parser.next_token();
        self.line = token.as_ref().map_or_else(|error| error.marker().line(), |(_, marker)| marker.line());
        token.map(|(event, _)| event).map_err(|error| format!("invalid YAML: {}", error.info()))
    }

    fn grow(&mut self, size: usize, depth: usize) -> Result<(), String> {
        self.size += size;
        if depth > MAX_DEPTH || self.size > MAX_EXPANDED {
            return Err(format!("the file expands to over {} MiB or {MAX_DEPTH} levels", MAX_EXPANDED >> 20));
        }
        Ok(())
    }

    fn value(&mut self, event: Event, depth: usize) -> Result<Value, String> {
        let start = self.size;
        self.grow(VALUE_SIZE, depth)?;
        let (value, anchor, tag) = match event {
            Event::Alias(id) => {
                let (value, size) = self.anchors.get(&id).cloned().ok_or("this alias contains itself")?;
                return self.grow(size, depth + height(&value)).map(|()| value);
            }
            Event::Scalar(text, style, anchor, tag) => {
                let value = match text.as_str() {
                    _ if style != TScalarStyle::Plain || tag.is_some() => Some(text),
                    "" | "~" | "null" | "Null" | "NULL" => None,
                    _ => Some(canonical(text)),
                };
                let value = value.map(|text| interpolate(&text, self.host)).transpose()?;
                self.grow(value.as_ref().map_or(0, String::len), depth)?;
                (Value::from(value), anchor, tag)
            }
            Event::SequenceStart(anchor, tag) => {
                let mut items = Vec::new();
                loop {
                    match self.next()? {
                        Event::SequenceEnd => break (Value::from(items), anchor, tag),
                        event => items.push(self.value(event, depth + 1)?),
                    }
                }
            }
            Event::MappingStart(anchor, tag) => (self.mapping(depth)?.into(), anchor, tag),
            _ => return Err("invalid YAML: a value is missing".into()),
        };
        if let Some(tag) = tag.filter(|tag| tag.handle == "!") {
            return Err(format!("the YAML tag !{} is not supported", tag.suffix));
        }
        if anchor != 0 {
            let size = self.size - start;
            self.grow(size, depth)?;
            self.anchors.insert(anchor, (value.clone(), size));
        }
        Ok(value)
    }

    fn mapping(&mut self, depth: usize) -> Result<Map<String, Value>, String> {
        let mut entries = Map::new();
        let mut merged = Vec::new();
        loop {
            let key = match self.next()? {
                Event::MappingEnd => break,
                Event::Scalar(key, ..) if !entries.contains_key(&key) => key,
                Event::Scalar(key, ..) => return Err(format!("the key {key} appears twice")),
                _ => return Err("a key must be a string".into()),
            };
            self.grow(key.len(), depth)?;
            let event = self.next()?;
            match (key.as_str(), self.value(event, depth + 1)?) {
                ("<<", Value::Array(several)) => merged.extend(several),
                ("<<", value) => merged.push(value),
                (_, value) => drop(entries.insert(key, value)),
            }
        }
        for defaults in merged {
            let Value::Object(defaults) = defaults else { return Err("<< takes mappings".into()) };
            for (key, value) in defaults {
                entries.entry(key).or_insert(value);
            }
        }
        Ok(entries)
    }
}

fn height(value: &Value) -> usize {
    let fields = value.as_object().into_iter().flat_map(Map::values);
    fields.chain(crate::spec::items(value)).map(|inner| height(inner) + 1).max().unwrap_or(0)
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
            return Err(format!("a value expands to over {} MiB", MAX_EXPANDED >> 20));
        }
    }
    Ok(out + rest)
}
