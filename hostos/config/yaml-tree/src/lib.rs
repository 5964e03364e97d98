//! Parses a YAML document into a tree with positions, and expands its aliases and merge keys (`<<`).
//!
//! A few lines of aliases can expand to gigabytes, so the tree's size and depth are limited. Scalars stay text, because
//! each format has its own rules for whether `0644` or `no` is a string, a number or a boolean.
//!
//! The tests are those of the three formats: configs, stack files and kubeconfigs.

use std::collections::{BTreeMap, BTreeSet};

use yaml_rust2::parser::{Event, Parser, Tag};
use yaml_rust2::scanner::{Marker, TScalarStyle};

const MAX_DEPTH: usize = 32;
/// The maximum memory of a document with its aliases expanded.
pub const MAX_EXPANDED: usize = 64 << 20;
/// The approximate memory of a node, without its text.
const NODE_SIZE: usize = 256;

/// A value and its position. The position of an alias is where it is used.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Node {
    pub at: Position,
    /// The name of a standard tag, such as `binary` for `!!binary`.
    pub tag: Option<String>,
    pub content: Content,
}

/// A line and a column, both counted from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Position {
    pub line: usize,
    pub column: usize,
}

/// The three kinds of YAML's values.
#[derive(Clone, Debug)]
pub enum Content {
    Scalar(Scalar),
    List(Vec<Node>),
    Map(Vec<Entry>),
}

/// A scalar as it was written, without its quotes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Scalar {
    pub text: String,
    /// Whether it had no quotes and was no block, so that it may stand for something other than a string.
    pub is_plain: bool,
}

/// An entry of a mapping.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Entry {
    /// The position of the key.
    pub at: Position,
    pub key: Scalar,
    pub value: Node,
}

/// Whether a mapping may have the same key twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RepeatedKeys {
    Refused,
    Kept,
}

/// Why a text is refused, and where. No message contains a value, which may be a secret.
#[derive(Clone, Debug, thiserror::Error)]
#[error("line {}: {problem}", at.line)]
#[non_exhaustive]
pub struct Error {
    pub at: Position,
    pub problem: Problem,
}

/// What is wrong with a text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Problem {
    /// The parser's own message.
    #[error("invalid YAML: {0}")]
    Syntax(String),
    #[error("the file must be one YAML document, and this is a second one")]
    SecondDocument,
    #[error("the YAML is nested more than {MAX_DEPTH} levels deep")]
    TooDeep,
    #[error("the YAML expands to more than {} MiB", MAX_EXPANDED >> 20)]
    TooLarge,
    #[error("this alias contains itself")]
    RecursiveAlias,
    #[error("the YAML tag `!{0}` is not supported")]
    LocalTag(String),
    #[error("a key must be a string")]
    ComplexKey,
    #[error("the key `{0}` appears twice")]
    RepeatedKey(String),
    #[error("expected a mapping after `<<`")]
    NothingToMerge,
}

/// Reads the only document of a text. Returns `None` if the text has none, or only empty ones.
pub fn parse(text: &str, repeated_keys: RepeatedKeys) -> Result<Option<Node>, Error> {
    let mut reader =
        Reader { parser: Parser::new_from_str(text), repeated_keys, anchors: BTreeMap::new(), size: 0 };
    let mut root = None;
    loop {
        match reader.next()? {
            (Event::StreamEnd, _) => return Ok(root),
            (Event::StreamStart | Event::DocumentStart | Event::DocumentEnd, _) => {}
            (event, at) => match reader.node(event, at, 0)? {
                node if node.is_null() => {}
                node if root.is_some() => return Err(node.at.error(Problem::SecondDocument)),
                node => root = Some(node),
            },
        }
    }
}

struct Reader<'t> {
    parser: Parser<std::str::Chars<'t>>,
    repeated_keys: RepeatedKeys,
    /// The anchored nodes by id, each with its expanded size.
    anchors: BTreeMap<usize, (Node, usize)>,
    size: usize,
}

impl Reader<'_> {
    fn next(&mut self) -> Result<(Event, Position), Error> {
        match self.parser.next_token() {
            Ok((event, marker)) => Ok((event, Position::of(&marker))),
            Err(error) => Err(Position::of(error.marker()).error(Problem::Syntax(error.info().to_owned()))),
        }
    }

    fn node(&mut self, event: Event, mut at: Position, depth: usize) -> Result<Node, Error> {
        let start = self.size;
        self.grow(NODE_SIZE, depth, at)?;
        let (content, anchor, tag) = match event {
            Event::Alias(id) => return self.alias(id, at, depth),
            Event::Scalar(text, style, anchor, tag) => {
                self.grow(text.len(), depth, at)?;
                (Content::Scalar(Scalar { text, is_plain: style == TScalarStyle::Plain }), anchor, tag)
            }
            Event::SequenceStart(anchor, tag) => (Content::List(self.list(depth)?), anchor, tag),
            Event::MappingStart(anchor, tag) => {
                let entries = self.map(depth)?;
                // The parser reports a block mapping at its first colon.
                if let Some(first) = entries.first().filter(|first| first.at.line == at.line) {
                    at.column = at.column.min(first.at.column);
                }
                (Content::Map(entries), anchor, tag)
            }
            _ => return Err(at.error(Problem::Syntax("a value is missing".to_owned()))),
        };
        let tag = match tag {
            Some(Tag { handle, suffix }) if handle == "!" => return Err(at.error(Problem::LocalTag(suffix))),
            tag => tag.map(|tag| tag.suffix),
        };
        let node = Node { at, tag, content };
        if anchor != 0 {
            let size = self.size - start;
            self.grow(size, depth, at)?;
            self.anchors.insert(anchor, (node.clone(), size));
        }
        Ok(node)
    }

    fn alias(&mut self, id: usize, at: Position, depth: usize) -> Result<Node, Error> {
        let (node, size) = self.anchors.get(&id).ok_or_else(|| at.error(Problem::RecursiveAlias))?;
        self.grow(*size, depth + node.height(), at)?;
        Ok(Node { at, ..self.anchors[&id].0.clone() })
    }

    fn grow(&mut self, size: usize, depth: usize, at: Position) -> Result<(), Error> {
        self.size += size;
        if depth > MAX_DEPTH {
            Err(at.error(Problem::TooDeep))
        } else if self.size > MAX_EXPANDED {
            Err(at.error(Problem::TooLarge))
        } else {
            Ok(())
        }
    }

    fn list(&mut self, depth: usize) -> Result<Vec<Node>, Error> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Ok(items),
                (event, at) => items.push(self.node(event, at, depth + 1)?),
            }
        }
    }

    /// Reads a mapping. Its own entries come before those that it merges, and the first of a key wins.
    fn map(&mut self, depth: usize) -> Result<Vec<Entry>, Error> {
        let mut entries = Vec::new();
        let mut merged = Vec::new();
        let mut seen = BTreeSet::new();
        loop {
            let Node { at, content, .. } = match self.next()? {
                (Event::MappingEnd, _) => break,
                (event, at) => self.node(event, at, depth + 1)?,
            };
            let Content::Scalar(key) = content else { return Err(at.error(Problem::ComplexKey)) };
            let (event, value_at) = self.next()?;
            let value = self.node(event, value_at, depth + 1)?;
            if key.is_plain && key.text == "<<" {
                merged.extend(value.into_merged().ok_or_else(|| at.error(Problem::NothingToMerge))?);
            } else if seen.insert(key.text.clone()) || self.repeated_keys == RepeatedKeys::Kept {
                entries.push(Entry { at, key, value });
            } else {
                return Err(at.error(Problem::RepeatedKey(key.text)));
            }
        }
        entries.extend(merged.into_iter().filter(|entry| seen.insert(entry.key.text.clone())));
        Ok(entries)
    }
}

impl Node {
    /// Whether this is an empty value, or one of the spellings of null.
    #[must_use]
    pub fn is_null(&self) -> bool {
        let Content::Scalar(Scalar { text, is_plain }) = &self.content else { return false };
        let is_text = matches!(self.tag.as_deref(), Some("str" | "binary"));
        *is_plain && !is_text && matches!(text.as_str(), "" | "~" | "null" | "Null" | "NULL")
    }

    /// Returns the entries that this node adds as the value of a merge key, or `None` if it has a scalar instead.
    fn into_merged(self) -> Option<Vec<Entry>> {
        match self.content {
            Content::Map(entries) => Some(entries),
            Content::List(items) => {
                Some(items.into_iter().map(Self::into_merged).collect::<Option<Vec<_>>>()?.concat())
            }
            Content::Scalar(_) => None,
        }
    }

    fn height(&self) -> usize {
        let highest = match &self.content {
            Content::List(items) => items.iter().map(Self::height).max(),
            Content::Map(entries) => entries.iter().map(|entry| entry.value.height()).max(),
            Content::Scalar(_) => None,
        };
        highest.map_or(0, |height| height + 1)
    }
}

impl Position {
    fn of(marker: &Marker) -> Self {
        Self { line: marker.line(), column: marker.col() + 1 }
    }

    fn error(self, problem: Problem) -> Error {
        Error { at: self, problem }
    }
}
