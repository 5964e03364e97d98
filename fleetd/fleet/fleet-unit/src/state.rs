//! The state that a user wants a unit to be in.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The desired state of a unit. The unit state reports whether it has been reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TargetState {
    /// Stored in the cluster, but not assigned to a machine.
    Inactive,
    /// Assigned to a machine and loaded there, but not started.
    Loaded,
    /// Assigned to a machine and started.
    Launched,
}

/// The error for a string that is not a valid target state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid value \"{0}\" for JobState; use inactive, loaded or launched")]
pub struct StateError(pub String);

impl TargetState {
    /// Returns the state's name in the API and in tables.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Inactive => "inactive",
            Self::Loaded => "loaded",
            Self::Launched => "launched",
        }
    }
}

impl fmt::Display for TargetState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for TargetState {
    type Err = StateError;

    fn from_str(word: &str) -> Result<Self, StateError> {
        match word {
            "inactive" => Ok(Self::Inactive),
            "loaded" => Ok(Self::Loaded),
            "launched" => Ok(Self::Launched),
            other => Err(StateError(other.to_owned())),
        }
    }
}
