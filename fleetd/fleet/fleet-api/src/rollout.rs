//! The `rollouts/NAME` resource, an extension to fleet's API. `PUT` begins or continues the rolling update of a
//! template or unit, and `GET` reports its progress.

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
    /// Whether this is a rollback, in which the replaced content does not become the previous version.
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

/// The response to `PUT` and `GET`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Progress {
    /// The hash of the new content.
    pub hash: String,
    /// Whether the rollout has neither finished nor failed.
    pub running: bool,
    /// The number of units that were outdated when the rollout began.
    pub total: usize,
    /// The units that have passed their check, in the order in which they passed.
    pub updated: Vec<String>,
    /// The units that are still outdated, in the order in which they will be updated.
    pub pending: Vec<String>,
    /// The problems that did not stop the rollout, oldest first.
    pub warnings: Vec<String>,
    /// The reason why the rollout has stopped.
    pub failure: Option<String>,
    /// Whether the unit that failed had already been updated by an earlier run of this rollout.
    pub failed_again: bool,
}
