//! A unit's requirements on a machine's metadata. Several `key=value` items with the same key are alternatives, but
//! every key must match. `key>=7` and the like compare numbers, while `key!=value` and `key==value` compare strings.
//! Every comparison must hold.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::UnitOptions;
use crate::architecture::{self, ARCH_KEY};

/// The requirements on a machine's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// The values that each key may have.
    pub any_of: BTreeMap<String, BTreeSet<String>>,
    /// The comparisons that must also hold.
    pub comparisons: BTreeSet<Comparison>,
}

/// A key and what its value is compared with.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Comparison {
    key: String,
    operator: Operator,
    wanted: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Operator {
    AtMost,
    AtLeast,
    Not,
    Is,
    Below,
    Above,
    /// A requirement derived from `ConditionArchitecture`.
    Architecture,
}

/// The comparison operators. Two-character operators come first, so that `<=` and `>=` are not mistaken for `<` and
/// `>`.
const OPERATORS: [(&str, Operator); 6] = [
    ("<=", Operator::AtMost),
    (">=", Operator::AtLeast),
    ("!=", Operator::Not),
    ("==", Operator::Is),
    ("<", Operator::Below),
    (">", Operator::Above),
];

/// An invalid `MachineMetadata` item.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MetadataError {
    /// The item does not have the form `key=value`.
    #[error(
        "MachineMetadata `{0}` is not `key=value`; write several as MachineMetadata=\"a=b\" \"c=d\" or on lines of their own"
    )]
    NotAPair(String),
    /// An ordering operator is used with a value that is not a number.
    #[error("MachineMetadata `{0}` compares with what is not a whole number")]
    NotANumber(String),
    /// A quote is not closed.
    #[error("MachineMetadata `{0}` has a quote that does not end")]
    OpenQuote(String),
}

impl Metadata {
    /// Reads the values of all `MachineMetadata=` lines.
    ///
    /// # Errors
    /// An item is invalid. The first such item is reported.
    pub fn parse<'a>(lines: impl IntoIterator<Item = &'a str>) -> Result<Self, MetadataError> {
        let mut wanted = Self::default();
        for line in lines {
            for item in items(line)? {
                if has_no_value(&item) {
                    continue;
                }
                if let Some(comparison) = Comparison::parse(&item)? {
                    wanted.comparisons.insert(comparison);
                    continue;
                }
                match item.split_once('=') {
                    Some((key, value)) if !key.is_empty() && !value.is_empty() && !value.contains('=') => {
                        wanted.any_of.entry(key.to_owned()).or_default().insert(value.to_owned());
                    }
                    _ => return Err(MetadataError::NotAPair(item)),
                }
            }
        }
        Ok(wanted)
    }

    /// Adds the architecture that a unit's conditions require.
    pub(crate) fn with_conditions(mut self, options: &UnitOptions) -> Self {
        let comparison =
            |wanted| Comparison { key: ARCH_KEY.into(), operator: Operator::Architecture, wanted };
        self.comparisons.extend(architecture::required(options).map(comparison));
        self
    }

    /// Returns the first item in a line that has a key but no value, and therefore imposes no requirement.
    #[must_use]
    pub fn without_value(line: &str) -> Option<String> {
        items(line).ok()?.into_iter().find(|item| has_no_value(item))
    }

    /// Returns whether a machine's metadata meets the requirements.
    #[must_use]
    pub fn fits(&self, machine: &BTreeMap<String, String>) -> bool {
        self.missing(machine).is_none()
    }

    /// Returns the first requirement that a machine does not meet, formatted as `key=value|value` or `key>=value`.
    #[must_use]
    pub fn missing(&self, machine: &BTreeMap<String, String>) -> Option<String> {
        let value = |key: &str| {
            machine
                .get(key)
                .map(String::as_str)
                .or_else(|| (key == ARCH_KEY).then_some(architecture::DEFAULT))
        };
        let has_one =
            |key: &String, values: &BTreeSet<String>| value(key).is_some_and(|has| values.contains(has));
        if let Some((key, values)) = self.any_of.iter().find(|(key, values)| !has_one(key, values)) {
            return Some(format!("{key}={}", values.iter().cloned().collect::<Vec<_>>().join("|")));
        }
        let holds = |it: &&Comparison| value(&it.key).is_some_and(|has| it.holds(has));
        self.comparisons.iter().find(|it| !holds(it)).map(Comparison::to_string)
    }
}

impl Comparison {
    /// Parses a comparison. Returns `None` if the item has no operator.
    fn parse(item: &str) -> Result<Option<Self>, MetadataError> {
        let found = OPERATORS.iter().find_map(|(text, operator)| Some((item.split_once(text)?, *operator)));
        let Some(((key, wanted), operator)) = found else { return Ok(None) };
        if key.is_empty() || wanted.is_empty() || key.contains('=') {
            return Err(MetadataError::NotAPair(item.to_owned()));
        }
        let by_words = matches!(operator, Operator::Is | Operator::Not);
        if !by_words && wanted.parse::<i64>().is_err() {
            return Err(MetadataError::NotANumber(item.to_owned()));
        }
        Ok(Some(Self { key: key.to_owned(), operator, wanted: wanted.to_owned() }))
    }

    /// Returns whether the value `has` satisfies the comparison. As in fleet, a non-numeric value fails every numeric
    /// comparison.
    fn holds(&self, has: &str) -> bool {
        let order = || Some(has.parse::<i64>().ok()?.cmp(&self.wanted.parse::<i64>().ok()?));
        match self.operator {
            Operator::AtMost => order().is_some_and(std::cmp::Ordering::is_le),
            Operator::AtLeast => order().is_some_and(std::cmp::Ordering::is_ge),
            Operator::Below => order().is_some_and(std::cmp::Ordering::is_lt),
            Operator::Above => order().is_some_and(std::cmp::Ordering::is_gt),
            Operator::Is => has == self.wanted,
            Operator::Not => has != self.wanted,
            Operator::Architecture => architecture::of_machine(has) == self.wanted,
        }
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operator = OPERATORS.iter().find(|(_, it)| *it == self.operator).map_or("=", |(text, _)| text);
        write!(f, "{}{operator}{}", self.key, self.wanted)
    }
}

/// Returns whether an item ends after its operator, as `ip=` and `ram>=` do.
fn has_no_value(item: &str) -> bool {
    let key = item.trim_end_matches(['=', '<', '>', '!']);
    key.len() < item.len() && !key.is_empty() && !key.contains(['=', '<', '>', '!', ' '])
}

/// Splits a line into items. A line that begins with a quote is a list of quoted items, and any other line is a single
/// item.
fn items(line: &str) -> Result<Vec<String>, MetadataError> {
    let line = line.trim();
    if line.is_empty() {
        return Ok(Vec::new());
    }
    if !line.starts_with('"') && !line.starts_with('\'') {
        return Ok(vec![line.to_owned()]);
    }
    unit_file::split_words(line).map_err(|_| MetadataError::OpenQuote(line.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn one_key_is_any_of_its_values_and_all_keys_must_fit() {
        let wanted = Metadata::parse(["region=eu", "\"region=us\" \"disk=ssd\""]).expect("parses");
        assert!(wanted.fits(&machine(&[("region", "us"), ("disk", "ssd")])));
        assert!(wanted.fits(&machine(&[("region", "eu"), ("disk", "ssd"), ("x", "y")])));
        assert!(!wanted.fits(&machine(&[("region", "eu")])));
        assert_eq!(wanted.missing(&machine(&[("disk", "ssd")])), Some("region=eu|us".to_owned()));
    }

    #[test]
    fn what_fleet_dropped_is_an_error() {
        for line in ["region", "=eu", "a=b=c", "a=b c=d", "\"a=b\" \"c\"", "\"a=b", "<3", "a<b", "a=b!=c"] {
            assert!(Metadata::parse([line]).is_err(), "{line}");
        }
    }

    /// Tests that a requirement without a value does not keep a unit from running, as in fleet. Real units get such a
    /// requirement when an empty value is substituted into a template.
    #[test]
    fn a_key_without_a_value_demands_nothing() {
        for line in ["ip=", "\"ip=\"", "ram>=", "zone!=", "zone=="] {
            assert_eq!(Metadata::parse([line]), Ok(Metadata::default()), "{line}");
            assert!(Metadata::without_value(line).is_some(), "{line}");
        }
        let rest = Metadata::parse(["\"ip=\" \"zone=a\""]).expect("parses");
        assert_eq!(rest.missing(&machine(&[])), Some("zone=a".to_owned()));
        for line in ["zone=a", "region", "=eu", "a=b c="] {
            assert_eq!(Metadata::without_value(line), None, "{line}");
        }
    }

    /// The cases of fleet's own functional test of operators, and some more.
    #[test]
    fn comparisons_are_of_numbers_or_of_words() {
        let machine = machine(&[("ram", "1024"), ("zone", "eu")]);
        for holds in [
            "ram>=1024",
            "ram<=1024",
            "ram>1023",
            "ram<1025",
            "ram!=1025",
            "ram==1024",
            "zone==eu",
            "zone!=us",
        ] {
            let wanted = Metadata::parse([format!("\"{holds}\"").as_str()]).expect(holds);
            assert_eq!(wanted.missing(&machine), None, "{holds}");
        }
        for lacks in [
            "ram>=1025",
            "ram<=1023",
            "ram>1024",
            "ram<1024",
            "ram!=1024",
            "ram==1025",
            "zone>1",
            "disk!=ssd",
        ] {
            let wanted = Metadata::parse([lacks]).expect(lacks);
            assert_eq!(wanted.missing(&machine).as_deref(), Some(lacks));
        }
        let range = Metadata::parse(["ram>=512", "ram<=1024", "zone=eu"]).expect("parses");
        assert!(range.fits(&machine));
    }
}
