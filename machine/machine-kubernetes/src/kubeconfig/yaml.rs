//! A YAML document whose scalars are written back as they were read, plain or quoted.
//!
//! kubectl reads YAML 1.1, where `yes` is true and `"1_000"` must keep its quotes; a round trip through the values of
//! YAML 1.2 would change both. Comments are lost and aliases expanded, as when kubectl itself rewrites the file.

use serde_json::Value;
use yaml_tree::{Content, RepeatedKeys, Scalar};

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Node {
    Plain(String),
    Quoted(String),
    List(Vec<Node>),
    Map(Vec<(Node, Node)>),
}

impl Node {
    /// Parses a YAML document. An empty text is an empty map.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let root = yaml_tree::parse(text, RepeatedKeys::Kept).map_err(|error| error.to_string())?;
        match root.map(Self::of_tree).transpose()? {
            None => Ok(Self::Map(Vec::new())),
            Some(map @ Self::Map(_)) => Ok(map),
            Some(_) => Err("it is not a YAML mapping".into()),
        }
    }

    fn of_tree(node: yaml_tree::Node) -> Result<Self, String> {
        let scalar = |it: Scalar| if it.is_plain { Self::Plain(it.text) } else { Self::Quoted(it.text) };
        match node.content {
            _ if node.tag.is_some() => Err("it has a YAML tag, which rmachine cannot keep".into()),
            Content::Scalar(it) => Ok(scalar(it)),
            Content::List(items) => {
                items.into_iter().map(Self::of_tree).collect::<Result<_, _>>().map(Self::List)
            }
            Content::Map(entries) => {
                let pairs = entries.into_iter().map(|it| Ok((scalar(it.key), Self::of_tree(it.value)?)));
                pairs.collect::<Result<_, _>>().map(Self::Map)
            }
        }
    }

    /// Converts a JSON value. Keys are unquoted, and so are strings that cannot be mistaken for another type.
    pub(super) fn of(value: &Value) -> Self {
        let is_word = |text: &str| {
            text.len() > 5
                && text.starts_with(|c: char| c.is_ascii_alphabetic())
                && text.chars().all(|c| c.is_ascii_alphanumeric() || "-./+=".contains(c))
        };
        match value {
            Value::String(text) if is_word(text) => Self::Plain(text.clone()),
            Value::String(text) => Self::Quoted(text.clone()),
            Value::Array(items) => Self::List(items.iter().map(Self::of).collect()),
            Value::Object(map) => {
                Self::Map(map.iter().map(|(key, it)| (Self::Plain(key.clone()), Self::of(it))).collect())
            }
            other => Self::Plain(other.to_string()),
        }
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self, Self::Plain(text) if ["", "~", "null", "Null", "NULL"].contains(&text.as_str()))
    }

    /// Returns a scalar's text, or an empty string for any other node.
    pub(super) fn text(&self) -> &str {
        match self {
            Self::Plain(text) | Self::Quoted(text) if !self.is_null() => text,
            _ => "",
        }
    }

    /// Returns the value of a key, or null if there is no such key.
    pub(super) fn get(&self, key: &str) -> &Self {
        static NULL: Node = Node::Plain(String::new());
        let Self::Map(pairs) = self else { return &NULL };
        pairs.iter().find(|(name, _)| name.text() == key).map_or(&NULL, |(_, value)| value)
    }

    /// Returns a list's items, or no items for any other node.
    pub(super) fn items(&self) -> &[Self] {
        if let Self::List(items) = self { items } else { &[] }
    }

    /// Sets a key of a map. Does nothing for any other node.
    pub(super) fn set(&mut self, key: &str, value: Self) {
        let Self::Map(pairs) = self else { return };
        match pairs.iter_mut().find(|(name, _)| name.text() == key) {
            Some((_, old)) => *old = value,
            None => pairs.push((Self::Plain(key.to_owned()), value)),
        }
    }

    /// Renders the document in kubectl's layout.
    pub(super) fn render(&self) -> String {
        self.lines().into_iter().map(|line| line + "\n").collect()
    }

    fn lines(&self) -> Vec<String> {
        let indented = |first: &str, rest: &str, node: &Self| -> Vec<String> {
            let prefixes = std::iter::once(first).chain(std::iter::repeat(rest));
            prefixes.zip(node.lines()).map(|(prefix, line)| format!("{prefix}{line}")).collect()
        };
        match self {
            Self::Plain(text) if text.is_empty() => vec!["null".to_owned()],
            Self::Plain(text) if !text.contains('\n') => vec![text.clone()],
            Self::Plain(text) | Self::Quoted(text) => vec![Value::from(text.as_str()).to_string()],
            Self::List(items) if items.is_empty() => vec!["[]".to_owned()],
            Self::Map(pairs) if pairs.is_empty() => vec!["{}".to_owned()],
            Self::List(items) => items.iter().flat_map(|item| indented("- ", "  ", item)).collect(),
            Self::Map(pairs) => {
                let mut lines = Vec::new();
                for (key, value) in pairs {
                    let key = key.lines().concat();
                    match value {
                        Self::List(items) if !items.is_empty() => {
                            lines.extend([format!("{key}:")].into_iter().chain(value.lines()));
                        }
                        Self::Map(pairs) if !pairs.is_empty() => {
                            lines.extend([format!("{key}:")].into_iter().chain(indented("  ", "  ", value)));
                        }
                        _ => lines.extend(indented(&format!("{key}: "), "", value)),
                    }
                }
                lines
            }
        }
    }
}
