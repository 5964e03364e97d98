//! `rollouts/NAME` (ours): `PUT` begins or continues the rolling update of a template or unit, and `GET` follows it.

use fleet_unit::UnitOptions;
use serde::{Deserialize, Serialize};

/// The body of a `PUT`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct Update {
    /// The new content.
    pub options: UnitOptions,
    /// How long each unit gets to start.
    pub wait_seconds: u64,
    /// The content that is replaced does not become the previous version.
    #[serde(default)]
    pub rollback: bool,
    /// Instances that keep their content.
    #[serde(default)]
    pub except: Vec<String>,
}

impl Update {
    /// An update of all instances that is not a rollback.
    #[must_use]
    pub fn new(options: UnitOptions, wait_seconds: u64) -> Self {
        Self { options, wait_seconds, rollback: false, except: Vec::new() }
    }
}

/// The response to both methods.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Progress {
    /// The hash of the new content.
    pub hash: String,
    /// False once it has finished or failed.
    pub running: bool,
    /// How many units were outdated when it began.
    pub total: usize,
    /// The units that have passed their check, in that order.
    pub updated: Vec<String>,
    /// The units that still have another content, in the order of their turns.
    pub pending: Vec<String>,
    /// What did not stop it, oldest first.
    pub warnings: Vec<String>,
    /// Why it has stopped.
    pub failure: Option<String>,
    /// The failure is that of a unit which an earlier run had updated.
    pub failed_again: bool,
}
