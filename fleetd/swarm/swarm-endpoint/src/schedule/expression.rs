//! Parses expressions such as `constraint:KEY==VALUE` and `affinity:KEY!=~VALUE`. The value is a pattern with `*` or a
//! regular expression between slashes. A `~` turns the requirement into a preference.

use std::fmt;

use regex::Regex;
use swarm_api::{ApiError, Labels};

use crate::Result;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    /// A condition on the machine itself.
    Constraint,
    /// A condition on the machine's containers and images.
    Affinity,
}

impl Kind {
    pub(crate) fn of(variable: &str) -> Option<Self> {
        [Self::Constraint, Self::Affinity].into_iter().find(|kind| variable.starts_with(kind.prefix()))
    }

    fn prefix(self) -> &'static str {
        match self {
            Self::Constraint => "constraint:",
            Self::Affinity => "affinity:",
        }
    }

    fn label(self) -> &'static str {
        match self {
            Self::Constraint => "com.docker.swarm.constraints",
            Self::Affinity => "com.docker.swarm.affinities",
        }
    }
}

pub(crate) struct Expression {
    pub(crate) kind: Kind,
    pub(crate) key: String,
    pub(crate) is_soft: bool,
    is_equal: bool,
    pattern: Regex,
    text: String,
}

impl Expression {
    /// Reads the expressions in `env` and `labels`, and moves those in `env` into `labels`.
    pub(crate) fn extract(env: &mut Vec<String>, labels: &mut Labels) -> Result<Vec<Self>> {
        let mut expressions = Vec::new();
        for kind in [Kind::Constraint, Kind::Affinity] {
            let label = kind.label();
            let mut texts: Vec<String> = serde_json::from_str(labels.get(label).map_or("[]", String::as_str))
                .map_err(|_| {
                    ApiError::bad_request(format!(
                        "the label {label} is not a JSON list such as [\"key==value\"]"
                    ))
                })?;
            texts.extend(env.iter().filter_map(|it| it.strip_prefix(kind.prefix())).map(str::to_owned));
            for text in &texts {
                let invalid = |why| ApiError::bad_request(format!("invalid {}{text}: {why}", kind.prefix()));
                expressions.push(Self::parse(kind, text).map_err(invalid)?);
            }
            if !texts.is_empty() {
                labels.insert(label.to_owned(), serde_json::Value::from(texts).to_string());
            }
        }
        env.retain(|variable| Kind::of(variable).is_none());
        Ok(expressions)
    }

    fn parse(kind: Kind, text: &str) -> std::result::Result<Self, String> {
        let at = ["==", "!="]
            .iter()
            .filter_map(|it| text.find(it))
            .min()
            .ok_or("One of operator ==, != is expected")?;
        let key = text[..at].trim();
        let value = text[at + 2..].trim();
        if !key.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            || !key.chars().all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c))
        {
            return Err(format!("Key '{key}' is invalid"));
        }
        let (is_soft, value) = value.strip_prefix('~').map_or((false, value), |value| (true, value));
        let pattern = match value.strip_prefix('/').and_then(|it| it.strip_suffix('/')) {
            Some(pattern) => pattern.to_owned(),
            None if value.is_empty() => return Err("the value is missing".to_owned()),
            None => format!("^{}$", value.split('*').map(regex::escape).collect::<Vec<_>>().join(".*")),
        };
        let pattern = Regex::new(&pattern).map_err(|error| error.to_string())?;
        Ok(Self {
            kind,
            key: key.to_owned(),
            is_soft,
            is_equal: text[at..].starts_with("=="),
            pattern,
            text: text.to_owned(),
        })
    }

    /// `==` holds if any of the values matches, `!=` if none does.
    pub(super) fn holds<'a>(&self, values: impl IntoIterator<Item = &'a str>) -> bool {
        values.into_iter().any(|value| self.pattern.is_match(value)) == self.is_equal
    }

    /// Whether this is a requirement such as `constraint:node==b`.
    pub(crate) fn names_machine(&self) -> bool {
        let is_name = ["node", "node.hostname", "node.id"].contains(&self.key.as_str());
        self.kind == Kind::Constraint && self.is_equal && !self.is_soft && is_name
    }

    pub(crate) fn concerns_images(&self) -> bool {
        self.kind == Kind::Affinity && self.key == "image"
    }
}

impl fmt::Display for Expression {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.kind.prefix(), self.text)
    }
}
