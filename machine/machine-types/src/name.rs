//! The name of a machine: also a directory of the store and, without what no host name has, its host name.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A name that is safe as a directory. docker-machine takes the same, but longer ones too.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct MachineName {
    text: String,
}

/// Why a text is not a valid machine name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// Nothing was given.
    #[error("a machine name cannot be empty")]
    Empty,
    /// Longer than a host name can be.
    #[error("`{0}` is not a valid machine name: it is longer than 63 characters")]
    TooLong(String),
    /// A character that docker-machine does not take either.
    #[error(
        "`{0}` is not a valid machine name: use letters, digits, `-` and `.`, and begin with a letter or digit"
    )]
    Characters(String),
}

impl MachineName {
    /// As text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// As a host name and in certificates: no label is empty there, or begins or ends with a `-`.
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
