//! A machine's name, which also names its directory in the store and, after normalisation, is its host name.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A machine name that is safe to use as a directory name. docker-machine accepts the same characters, but also longer
/// names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct MachineName {
    text: String,
}

/// Why a text is not a valid machine name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The name is empty.
    #[error("a machine name cannot be empty")]
    Empty,
    /// The name is longer than a host name can be.
    #[error("`{0}` is not a valid machine name: it is longer than 63 characters")]
    TooLong(String),
    /// The name has an invalid character, which docker-machine rejects too.
    #[error(
        "`{0}` is not a valid machine name: use letters, digits, `-` and `.`, and begin with a letter or digit"
    )]
    Characters(String),
}

impl MachineName {
    /// Returns the name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Converts the name to a valid host name, which is also used in certificates. Strips `-` from both ends of each
    /// label, and drops empty labels.
    #[must_use]
    pub fn host_name(&self) -> String {
        let labels =
            self.text.split('.').map(|label| label.trim_matches('-')).filter(|label| !label.is_empty());
        labels.collect::<Vec<_>>().join(".")
    }
}

impl FromStr for MachineName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        if text.is_empty() {
            return Err(NameError::Empty);
        }
        if text.len() > 63 {
            return Err(NameError::TooLong(text.to_owned()));
        }
        let allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
        if text.chars().all(allowed) && text.starts_with(|c: char| c.is_ascii_alphanumeric()) {
            Ok(Self { text: text.to_owned() })
        } else {
            Err(NameError::Characters(text.to_owned()))
        }
    }
}

impl TryFrom<String> for MachineName {
    type Error = NameError;

    fn try_from(text: String) -> Result<Self, NameError> {
        text.parse()
    }
}

impl From<MachineName> for String {
    fn from(name: MachineName) -> Self {
        name.text
    }
}

impl fmt::Display for MachineName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_docker_machine_takes_is_taken() {
        for good in ["a", "0", "worker1", "Worker-1", "a.b.c", "9lives", "a.", "a-", "a..b", "a.-b"] {
            assert!(good.parse::<MachineName>().is_ok(), "{good}");
        }
    }

    #[test]
    fn names_that_could_leave_the_store_are_refused() {
        for bad in ["", ".", "..", "../x", "a/b", "-a", "-", ".a", "a_b", "ü", "a b", "a\n"] {
            assert!(bad.parse::<MachineName>().is_err(), "{bad:?}");
        }
        assert!("a".repeat(64).parse::<MachineName>().is_err());
    }

    #[test]
    fn a_host_name_is_one_whatever_the_machine_is_called() {
        for (name, host) in [("worker1", "worker1"), ("a.", "a"), ("a-", "a"), ("a..b-.c", "a.b.c")] {
            assert_eq!(name.parse::<MachineName>().expect("a name").host_name(), host);
        }
    }
}
