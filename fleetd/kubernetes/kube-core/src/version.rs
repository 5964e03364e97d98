//! Parses Kubernetes versions, and decides which version changes are allowed.

use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::minors::{MINORS, pinned_release};

/// A release of Kubernetes 1. It is written `v1.34.3`, and read with or without the `v`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Version {
    /// The minor version, such as 34 in v1.34.3.
    pub minor: u16,
    /// The patch version, such as 3 in v1.34.3.
    pub patch: u16,
}

impl Version {
    /// The version of a new cluster, which is the newest one that this release is tested with.
    pub const DEFAULT: Self = Self { minor: 36, patch: 2 };

    /// Accepts every version that rmachine has ever accepted, and all newer ones. See also [`Self::warning`].
    ///
    /// # Errors
    /// The version is older than those.
    pub fn check_supported(self) -> Result<(), String> {
        let oldest = MINORS[0].number;
        if self.minor >= oldest {
            return Ok(());
        }
        Err(format!(
            "Kubernetes {self} is not supported: use v1.{oldest} or later, such as {}",
            Self::DEFAULT
        ))
    }

    /// Checks that a cluster may change from this version to `next`, which may be any patch release of the same or the
    /// following minor version.
    ///
    /// # Errors
    /// Fails if `next` skips a minor version or goes back to an earlier one.
    pub fn check_change_to(self, next: Self) -> Result<(), String> {
        match next.minor.checked_sub(self.minor) {
            Some(0 | 1) => Ok(()),
            Some(_) => {
                let minor = self.minor + 1;
                let step = pinned_release(minor).map_or_else(|| format!("v1.{minor}"), String::from);
                Err(format!(
                    "Kubernetes is upgraded one minor version at a time: go from {self} to {step} before {next}"
                ))
            }
            None => Err(format!("Kubernetes cannot go back from {self} to the earlier minor version {next}")),
        }
    }
}

impl FromStr for Version {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |digits: &str| digits.parse().ok().filter(|number: &u16| number.to_string() == digits);
        let rest = text.strip_prefix('v').unwrap_or(text).strip_prefix("1.").unwrap_or_default();
        let (minor, patch) = rest.split_once('.').unwrap_or((rest, ""));
        match (number(minor), number(patch)) {
            (Some(minor), Some(patch)) => Ok(Self { minor, patch }),
            (minor, _) => {
                let example = minor.and_then(pinned_release).unwrap_or(Self::DEFAULT);
                Err(format!("`{text}` is not a valid Kubernetes version such as {example}"))
            }
        }
    }
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "v1.{}.{}", self.minor, self.patch)
    }
}

impl TryFrom<String> for Version {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Version> for String {
    fn from(version: Version) -> Self {
        version.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(text: &str) -> Version {
        text.parse().expect("a version")
    }

    #[test]
    fn only_whole_releases_are_versions() {
        assert_eq!(version("1.34.3").to_string(), "v1.34.3");
        for text in ["", "1.34", "2.0.0", "v1.34.3-rc.1", "1.+34.3", "1.034.3", "1.34.3/.."] {
            assert!(text.parse::<Version>().is_err(), "{text}");
        }
        assert!("1.34".parse::<Version>().unwrap_err().ends_with("such as v1.34.3"));
    }

    #[test]
    fn a_change_goes_at_most_one_minor_version_ahead() {
        for (next, allowed) in [("1.34.1", true), ("1.35.0", true), ("1.36.0", false), ("1.33.9", false)] {
            assert_eq!(version("1.34.3").check_change_to(version(next)).is_ok(), allowed, "{next}");
        }
    }
}
