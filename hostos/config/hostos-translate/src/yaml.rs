//! Parses YAML into a tree with positions, expanding aliases and merge keys (`<<`).
//!
//! Scalars stay text: as in Butane, the key decides whether `0644` or `no` is a string, a number or a boolean.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use hostos_config::{Diagnostic, Severity};
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::{Marker, TScalarStyle};

use crate::indentation;

/// The limit on the total number of bytes that are parsed again while the indentation is being repaired.
const MAX_REPARSED: usize = 8 << 20;
const MAX_DEPTH: usize = 32;
/// The maximum memory of a document with its aliases expanded.
const MAX_EXPANDED: usize = 64 << 20;
/// The approximate memory of a node, without its text.
const NODE_SIZE: usize = 256;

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
    let mut result = parse_strictly(text);
    let mut text = Cow::Borrowed(text);
    let mut parsed = 0;
    while let Some(repaired) = result.as_ref().err().and_then(|error| indentation::repair(&text, error)) {
        parsed += repaired.len();
        if parsed > MAX_REPARSED {
            break;
        }
        result = parse_strictly(&repaired);
        text = Cow::Owned(repaired);
    }
    result
}

fn parse_strictly(text: &str) -> Result<Node> {
    let mut reader = Reader { parser: Parser::new_from_str(text), anchors: BTreeMap::new(), size: 0 };
    let mut root: Option<Node> = None;
    loop {
        match reader.next()? {
            (Event::StreamEnd, _) => break,
            (Event::StreamStart | Event::DocumentStart | Event::DocumentEnd, _) => {}
            (event, at) => match reader.node(event, at, 0)? {
                node if node.is_null() => {}
                node if root.is_some() => {
                    return Err(node.at.error("a config is one YAML document, and this is a second one"));
                }
                node => root = Some(node),
            },
        }
    }
    let mut root =
        root.unwrap_or(Node { at: Place { line: 1, column: 1, path: String::new() }, value: Value::Null });
    root.set_paths("$".into());
    Ok(root)
}

/// The prefix of a syntax error's message. The YAML parser's own text follows it.
pub(crate) const SYNTAX_ERROR_PREFIX: &str = "invalid YAML: ";

struct Reader<'t> {
    parser: Parser<std::str::Chars<'t>>,
    /// The anchored nodes by id, each with its expanded size.
    anchors: BTreeMap<usize, (Node, usize)>,
    size: usize,
}

impl Reader<'_> {
    fn next(&mut self) -> Result<(Event, Place)> {
        match self.parser.next_token() {
            Ok((event, marker)) => Ok((event, Place::of(&marker))),
            Err(error) => {
                Err(Place::of(error.marker()).error(format!("{SYNTAX_ERROR_PREFIX}{}", error.info())))
            }
        }
    }

    fn node(&mut self, event: Event, mut at: Place, depth: usize) -> Result<Node> {
        let start = self.size;
        self.grow(NODE_SIZE, depth, &at)?;
        let (value, anchor, tag) = match event {
            Event::Alias(id) => return self.alias(id, at, depth),
            Event::Scalar(text, style, anchor, tag) => {
                self.grow(text.len(), depth, &at)?;
                let value = match tag.as_ref().map(|tag| tag.suffix.as_str()) {
                    Some("binary") => Value::Scalar(text, Style::Binary),
                    Some("str") => Value::Scalar(text, Style::Quoted),
                    _ if style != TScalarStyle::Plain => Value::Scalar(text, Style::Quoted),
                    _ if matches!(text.as_str(), "" | "~" | "null" | "Null" | "NULL") => Value::Null,
                    _ => Value::Scalar(text, Style::Plain),
                };
                (value, anchor, tag)
            }
            Event::SequenceStart(anchor, tag) => (Value::List(self.list(depth)?), anchor, tag),
            Event::MappingStart(anchor, tag) => {
                let entries = self.map(depth)?;
                // The parser reports a block mapping at its first colon.
                if let Some((_, first)) = entries.first().filter(|(_, first)| first.at.line == at.line) {
                    at.column = at.column.min(first.at.column);
                }
                (Value::Map(entries), anchor, tag)
            }
            _ => return Err(at.error("invalid YAML: a value is missing")),
        };
        if let Some(tag) = tag.filter(|tag| tag.handle == "!") {
            let error = at.error(format!("the YAML tag `!{}` is not supported", tag.suffix));
            return Err(hint(error, "quote a value that begins with `!`"));
        }
        let node = Node { at, value };
        if anchor != 0 {
            let size = self.size - start;
            self.grow(size, depth, &node.at)?;
            self.anchors.insert(anchor, (node.clone(), size));
        }
        Ok(node)
    }

    fn alias(&mut self, id: usize, at: Place, depth: usize) -> Result<Node> {
        let (node, size) = self.anchors.get(&id).ok_or_else(|| at.error("this alias contains itself"))?;
        let size = *size;
        let height = node.height();
        self.grow(size, depth + height, &at)?;
        Ok(Node { at, value: self.anchors[&id].0.value.clone() })
    }

    fn grow(&mut self, size: usize, depth: usize, at: &Place) -> Result<()> {
        self.size += size;
        if depth > MAX_DEPTH {
            Err(at.error(format!("the YAML is nested more than {MAX_DEPTH} levels deep")))
        } else if self.size > MAX_EXPANDED {
            Err(at.error(format!("the YAML expands to more than {} MiB", MAX_EXPANDED >> 20)))
        } else {
            Ok(())
        }
    }

    fn list(&mut self, depth: usize) -> Result<Vec<Node>> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Ok(items),
                (event, at) => items.push(self.node(event, at, depth + 1)?),
            }
        }
    }

    fn map(&mut self, depth: usize) -> Result<Vec<(String, Node)>> {
        let mut entries = Vec::new();
        let mut merged = Vec::new();
        let mut seen = BTreeSet::new();
        loop {
            let key = match self.next()? {
                (Event::MappingEnd, _) => break,
                (event, at) => self.node(event, at, depth + 1)?,
            };
            let Value::Scalar(name, style) = key.value else {
                let error = key.at.error("a key must be a string");
                return Err(hint(
                    error,
                    "if this is a placeholder such as `{{ name }}`, fill in the template first",
                ));
            };
            let (event, at) = self.next()?;
            let node = Node { at: key.at, value: self.node(event, at, depth + 1)?.value };
            // Keys are limited in length, because each key is copied into the path of every node below it.
            if name.len() > 128 {
                return Err(node.at.error("a key has at most 128 bytes"));
            } else if name == "<<" && style == Style::Plain {
                merged.extend(node.into_merged()?);
            } else if seen.insert(name.clone()) {
                entries.push((name, node));
            } else {
                return Err(hint(
                    node.at.error(format!("the key `{name}` appears twice")),
                    "combine the two",
                ));
            }
        }
        entries.extend(merged.into_iter().filter(|(name, _)| seen.insert(name.clone())));
        Ok(entries)
    }
}

impl Node {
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

    /// Returns the entries that the merge key `<<` adds. If two entries have the same key, the first wins.
    fn into_merged(self) -> Result<Vec<(String, Node)>> {
        match self.value {
            Value::Map(entries) => Ok(entries),
            Value::List(items) => {
                Ok(items.into_iter().map(Self::into_merged).collect::<Result<Vec<_>>>()?.concat())
            }
            _ => Err(self.mismatch("a mapping after `<<`")),
        }
    }

    fn height(&self) -> usize {
        let highest = match &self.value {
            Value::List(items) => items.iter().map(Self::height).max(),
            Value::Map(entries) => entries.iter().map(|(_, node)| node.height()).max(),
            Value::Null | Value::Scalar(..) => None,
        };
        highest.map_or(0, |height| height + 1)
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
    fn of(marker: &Marker) -> Self {
        let number = |value: usize| u32::try_from(value).unwrap_or(u32::MAX);
        Self { line: number(marker.line()), column: number(marker.col() + 1), path: String::new() }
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
