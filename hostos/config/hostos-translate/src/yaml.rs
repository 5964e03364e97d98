//! Reads the values of a YAML document, and reports each mistake with its position and path.
//!
//! Scalars stay text: as in Butane, the key decides whether `0644` or `no` is a string, a number or a boolean.

use std::borrow::Cow;
use std::collections::BTreeSet;

use hostos_config::{Diagnostic, Severity};
use yaml_tree::{Content, Entry, Position, Problem, RepeatedKeys};

use crate::indentation;

/// The limit on the total number of bytes that are parsed again while the indentation is being repaired.
const MAX_REPARSED: usize = 8 << 20;
/// Keys are limited in length, because each key is copied into the path of every node below it.
const MAX_KEY: usize = 128;

pub type Result<T> = std::result::Result<T, Diagnostic>;

/// A position in the user's file, and the path that leads there.
#[derive(Clone, Debug, Default)]
pub struct Place {
    pub(crate) line: u32,
    pub(crate) column: u32,
    pub(crate) path: String,
}

/// A YAML value with its position. The value of a mapping entry has the position of its key.
#[derive(Clone, Debug)]
pub struct Node {
    pub at: Place,
    value: Value,
}

#[derive(Clone, Debug)]
enum Value {
    Null,
    Scalar(String, Style),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Style {
    Plain,
    Quoted,
    /// `!!binary`: the text is base64.
    Binary,
}

/// Reads one document, within limits on its depth and its expanded size.
pub fn parse(text: &str) -> Result<Node> {
    let mut result = yaml_tree::parse(text, RepeatedKeys::Refused);
    let mut text = Cow::Borrowed(text);
    let mut parsed = 0;
    while let Some(repaired) = result.as_ref().err().and_then(|error| indentation::repair(&text, error)) {
        parsed += repaired.len();
        if parsed > MAX_REPARSED {
            break;
        }
        result = yaml_tree::parse(&repaired, RepeatedKeys::Refused);
        text = Cow::Owned(repaired);
    }
    let mut root = match result.map_err(|error| diagnostic(&error))? {
        Some(root) => Node::of(root)?,
        None => Node { at: Place { line: 1, column: 1, path: String::new() }, value: Value::Null },
    };
    root.set_paths("$".into());
    Ok(root)
}

fn diagnostic(error: &yaml_tree::Error) -> Diagnostic {
    let advice = match error.problem {
        Problem::LocalTag(_) => "quote a value that begins with `!`",
        Problem::ComplexKey => "if this is a placeholder such as `{{ name }}`, fill in the template first",
        Problem::RepeatedKey(_) => "combine the two",
        _ => "",
    };
    hint(Place::of(error.at).error(error.problem.to_string()), advice)
}

impl Node {
    fn of(node: yaml_tree::Node) -> Result<Self> {
        let entry = |Entry { at, key, value, .. }| {
            let at = Place::of(at);
            if key.text.len() > MAX_KEY {
                return Err(at.error(format!("a key has at most {MAX_KEY} bytes")));
            }
            Ok((key.text, Self { at, value: Self::of(value)?.value }))
        };
        let is_null = node.is_null();
        let value = match node.content {
            _ if is_null => Value::Null,
            Content::Scalar(scalar) => {
                let style = match node.tag.as_deref() {
                    Some("binary") => Style::Binary,
                    Some("str") => Style::Quoted,
                    _ if scalar.is_plain => Style::Plain,
                    _ => Style::Quoted,
                };
                Value::Scalar(scalar.text, style)
            }
            Content::List(items) => Value::List(items.into_iter().map(Self::of).collect::<Result<_>>()?),
            Content::Map(entries) => Value::Map(entries.into_iter().map(entry).collect::<Result<_>>()?),
        };
        Ok(Self { at: Place::of(node.at), value })
    }

    pub fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    pub fn is_list(&self) -> bool {
        matches!(self.value, Value::List(_))
    }

    pub fn is_map(&self) -> bool {
        matches!(self.value, Value::Map(_))
    }

    /// The value of a key, unless it is null.
    pub fn get(&self, key: &str) -> Option<&Node> {
        self.entries().ok()?.find(|(name, _)| *name == key).map(|(_, node)| node)
    }

    /// Returns the value of a required key.
    pub fn require(&self, key: &str) -> Result<&Node> {
        let found = self.entries()?.find(|(name, _)| *name == key).map(|(_, node)| node);
        found.ok_or_else(|| self.at.error(format!("`{key}` is missing")))
    }

    /// The entries of a mapping that are not null.
    pub fn entries(&self) -> Result<impl Iterator<Item = (&str, &Node)>> {
        let entries = match &self.value {
            Value::Map(entries) => entries.as_slice(),
            Value::Null => &[],
            _ => return Err(self.mismatch("a mapping")),
        };
        Ok(entries.iter().filter(|(_, node)| !node.is_null()).map(|(name, node)| (name.as_str(), node)))
    }

    /// Returns the entries of a mapping that have no value. [`Node::entries`] leaves these out.
    pub fn empty_entries(&self) -> impl Iterator<Item = (&str, &Node)> {
        let entries = if let Value::Map(entries) = &self.value { entries.as_slice() } else { &[] };
        entries.iter().filter(|(_, node)| node.is_null()).map(|(name, node)| (name.as_str(), node))
    }

    /// The items of a list that are not null.
    pub fn items(&self) -> Result<impl Iterator<Item = &Node>> {
        match &self.value {
            Value::List(items) => Ok(items.iter().filter(|item| !item.is_null())),
            _ => Err(hint(self.mismatch("a list"), "begin each item with `- `")),
        }
    }

    /// The items of a list, or a single value as a list of one.
    pub fn one_or_more(&self) -> Vec<&Node> {
        self.items().map_or_else(|_| vec![self], Iterator::collect)
    }

    pub fn text(&self) -> Result<&str> {
        match &self.value {
            Value::Scalar(text, Style::Plain | Style::Quoted) => Ok(text),
            Value::Map(_) => Err(hint(self.mismatch("a string"), "quote a string that contains `: `")),
            _ => Err(self.mismatch("a string")),
        }
    }

    /// Returns the bytes of a string, or the decoded bytes of a `!!binary` value.
    pub(crate) fn bytes(&self) -> Result<Vec<u8>> {
        match &self.value {
            Value::Scalar(text, Style::Binary) => crate::content::base64(text.as_bytes(), &self.at),
            _ => Ok(self.text()?.into()),
        }
    }

    /// Reads a boolean, accepting the spellings of YAML 1.1 too.
    pub fn boolean(&self) -> Result<bool> {
        match self.text().map(str::to_ascii_lowercase).as_deref() {
            Ok("true" | "yes" | "y" | "on") => Ok(true),
            Ok("false" | "no" | "n" | "off") => Ok(false),
            _ => Err(self.mismatch("true or false")),
        }
    }

    /// Reads an integer. A leading zero means octal, as in YAML 1.1.
    pub(crate) fn integer(&self) -> Result<i64> {
        let Value::Scalar(text, Style::Plain) = &self.value else {
            return Err(hint(self.mismatch("an integer"), "write the number without quotes"));
        };
        let text = text.replace('_', "");
        let prefixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8)];
        let prefixed = prefixes.iter().find_map(|(prefix, radix)| Some((text.strip_prefix(prefix)?, *radix)));
        let (digits, radix) = match prefixed {
            Some(prefixed) if text != "0" => prefixed,
            _ => (text.as_str(), 10),
        };
        i64::from_str_radix(digits, radix).map_err(|_| self.mismatch("an integer"))
    }

    /// Treats `-` in keys as `_`, at every level.
    pub(crate) fn normalize_keys(&mut self) -> Result<()> {
        match &mut self.value {
            Value::List(items) => items.iter_mut().try_for_each(Self::normalize_keys),
            Value::Map(entries) => {
                let mut seen = BTreeSet::new();
                entries.iter_mut().try_for_each(|(name, node)| {
                    *name = name.replace('-', "_");
                    if !seen.insert(name.clone()) {
                        return Err(node.at.error(format!("the key `{name}` appears twice")));
                    }
                    node.normalize_keys()
                })
            }
            Value::Null | Value::Scalar(..) => Ok(()),
        }
    }

    /// Changes the position of this value and of all values below it.
    pub(crate) fn relocate(&mut self, change: &impl Fn(&mut Place)) {
        change(&mut self.at);
        match &mut self.value {
            Value::List(items) => items.iter_mut().for_each(|item| item.relocate(change)),
            Value::Map(entries) => entries.iter_mut().for_each(|(_, node)| node.relocate(change)),
            Value::Null | Value::Scalar(..) => {}
        }
    }

    pub(crate) fn entries_mut(&mut self) -> Option<&mut Vec<(String, Node)>> {
        if let Value::Map(entries) = &mut self.value { Some(entries) } else { None }
    }

    pub(crate) fn items_mut(&mut self) -> Option<&mut Vec<Node>> {
        if let Value::List(items) = &mut self.value { Some(items) } else { None }
    }

    /// Creates the error for a value of the wrong type. The message omits the value, which may be a secret.
    fn mismatch(&self, expected: &str) -> Diagnostic {
        let found = match self.value {
            Value::Null => "nothing",
            Value::Scalar(_, Style::Binary) => "binary data",
            Value::Scalar(_, Style::Quoted) => "a string",
            Value::Scalar(_, Style::Plain) => "another value",
            Value::List(_) => "a list",
            Value::Map(_) => "a mapping",
        };
        self.at.error(format!("expected {expected}, found {found}"))
    }

    fn set_paths(&mut self, mut path: String) {
        // No schema has paths this long.
        path.truncate(path.floor_char_boundary(160));
        match &mut self.value {
            Value::List(items) => {
                items
                    .iter_mut()
                    .enumerate()
                    .for_each(|(index, item)| item.set_paths(format!("{path}.{index}")));
            }
            Value::Map(entries) => {
                entries.iter_mut().for_each(|(name, node)| node.set_paths(format!("{path}.{name}")));
            }
            Value::Null | Value::Scalar(..) => {}
        }
        self.at.path = path;
    }
}

impl Place {
    fn of(position: Position) -> Self {
        let number = |value: usize| u32::try_from(value).unwrap_or(u32::MAX);
        Self { line: number(position.line), column: number(position.column), path: String::new() }
    }

    /// Creates an error at this position. [`crate::parse`] adds the file name later.
    pub fn error(&self, message: impl Into<String>) -> Diagnostic {
        Diagnostic {
            severity: Severity::Error,
            file: String::new(),
            line: self.line,
            column: self.column,
            path: self.path.clone(),
            message: message.into(),
            hint: String::new(),
        }
    }

    pub(crate) fn warning(&self, message: impl Into<String>) -> Diagnostic {
        Diagnostic { severity: Severity::Warning, ..self.error(message) }
    }
}

/// Adds a hint to a diagnostic, which tells the user what to do next.
pub fn hint(diagnostic: Diagnostic, hint: impl Into<String>) -> Diagnostic {
    Diagnostic { hint: hint.into(), ..diagnostic }
}
