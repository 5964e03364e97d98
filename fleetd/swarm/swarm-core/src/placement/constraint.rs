//! Evaluates the constraints `KEY==VALUE` and `KEY!=VALUE` against a node's attributes.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use swarm_api::agent::Presence;
use swarm_api::{NodeSpec, TaskSpec, node_id};

use crate::platforms::image_architecture;

/// What constraints and preferences see of a node.
#[derive(Clone, Copy, Debug)]
pub struct Attributes<'a> {
    pub machine: &'a str,
    pub spec: &'a NodeSpec,
    pub presence: &'a Presence,
}

impl<'a> Attributes<'a> {
    /// Returns the value for a key of the form `node.labels.K` or `engine.labels.K`, which is empty if the label is not
    /// set. Returns `None` for any other key.
    pub fn label(&self, key: &str) -> Option<&'a str> {
        let sources = [
            ("node.labels.", &self.spec.labels),
            ("engine.labels.", &self.presence.description.engine.labels),
        ];
        sources.into_iter().find_map(|(prefix, labels)| {
            let (_, name) =
                key.split_at_checked(prefix.len()).filter(|(head, _)| head.eq_ignore_ascii_case(prefix))?;
            Some(labels.get(name).map_or("", String::as_str))
        })
    }
}

/// A placement constraint. It compares whole values, ignoring case, and never holds if its key is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Constraint {
    key: String,
    equal: bool,
    value: String,
}

impl Constraint {
    /// Parses the constraints of a task spec that has been validated.
    pub(crate) fn all_of(spec: &TaskSpec) -> Vec<Self> {
        spec.placement
            .iter()
            .flat_map(|placement| &placement.constraints)
            .filter_map(|text| text.parse().ok())
            .collect()
    }

    /// Whether the node satisfies this constraint.
    pub fn holds(&self, node: &Attributes<'_>) -> bool {
        self.matches(node) == Some(self.equal)
    }

    fn matches(&self, node: &Attributes<'_>) -> Option<bool> {
        let description = &node.presence.description;
        let is = |actual: &str| Some(actual.eq_ignore_ascii_case(&self.value));
        match self.key.to_ascii_lowercase().as_str() {
            "node.id" => is(&node_id(node.machine)),
            "node.hostname" => is(&description.hostname),
            "node.role" => is(node.spec.role.as_str()),
            "node.platform.os" => is(&description.platform.os),
            "node.platform.arch" => {
                let actual = image_architecture(&description.platform.architecture);
                Some(actual.eq_ignore_ascii_case(image_architecture(&self.value.to_ascii_lowercase())))
            }
            "node.ip" => {
                let range =
                    self.value.parse::<IpAddr>().map(IpNet::from).or_else(|_| self.value.parse()).ok()?;
                Some(node.presence.addr.parse::<IpAddr>().is_ok_and(|address| range.contains(&address)))
            }
            _ => is(node.label(&self.key)?),
        }
    }
}

impl std::str::FromStr for Constraint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (key, value) = text
            .split_once("==")
            .or_else(|| text.split_once("!="))
            .ok_or("constraint expected one operator from ==, !=")?;
        let key = key.trim();
        let value = value.trim();
        let consists_of =
            |text: &str, signs: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c));
        if key.len() < 2
            || !key.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            || !consists_of(key, "-_.")
        {
            return Err(format!("key '{key}' is invalid"));
        }
        if value.is_empty() || !consists_of(value, ":-_ \t.*()?+[]\\^$|/") {
            return Err(format!("value '{value}' is invalid"));
        }
        Ok(Self { key: key.to_owned(), equal: text.contains("=="), value: value.to_owned() })
    }
}

impl fmt::Display for Constraint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}{}", self.key, if self.equal { "==" } else { "!=" }, self.value)
    }
}
