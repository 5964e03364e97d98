//! The types, page tokens and paths of fleet's HTTP API v1. This crate has neither a server nor a client.
//!
//! Empty fields are left out, as fleet leaves them out: clients test for their presence.

pub mod autoscale;
pub mod health;
mod page;
mod read;
pub mod rollout;

use std::collections::BTreeMap;

use fleet_unit::UnitOption;
use serde::{Deserialize, Serialize};

pub use page::{PageToken, PageTokenError};
pub use read::read;

/// The base paths of the API. The second is fleet's older path.
pub const BASE_PATHS: [&str; 2] = ["/fleet/v1", "/v1-alpha"];

/// The HTTP trailer with the exit code of the program that wrote a unit's journal or status.
pub const EXIT_CODE: &str = "fleet-exit-code";

fn is_empty<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A unit with its desired and current state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Unit {
    /// The current state: `inactive`, `loaded` or `launched`.
    #[serde(skip_serializing_if = "is_empty")]
    pub current_state: String,
    /// The desired state: `inactive`, `loaded` or `launched`.
    #[serde(skip_serializing_if = "is_empty")]
    pub desired_state: String,
    /// The machine that the unit is assigned to.
    #[serde(rename = "machineID", skip_serializing_if = "is_empty")]
    pub machine_id: String,
    /// The unit's name.
    #[serde(skip_serializing_if = "is_empty")]
    pub name: String,
    /// The unit's content.
    #[serde(skip_serializing_if = "is_empty")]
    pub options: Vec<UnitOption>,
}

/// A page of units.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UnitPage {
    /// Where the next page begins, if there is one.
    #[serde(skip_serializing_if = "is_empty")]
    pub next_page_token: String,
    /// The units, by name.
    #[serde(skip_serializing_if = "is_empty")]
    pub units: Vec<Unit>,
}

/// A unit's systemd state on one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UnitState {
    /// The hash of the unit's content on that machine.
    #[serde(skip_serializing_if = "is_empty")]
    pub hash: String,
    /// The id of the machine.
    #[serde(rename = "machineID", skip_serializing_if = "is_empty")]
    pub machine_id: String,
    /// Name of the unit.
    #[serde(skip_serializing_if = "is_empty")]
    pub name: String,
    /// The active state, such as `active` or `failed`.
    #[serde(skip_serializing_if = "is_empty")]
    pub systemd_active_state: String,
    /// The load state, such as `loaded` or `not-found`.
    #[serde(skip_serializing_if = "is_empty")]
    pub systemd_load_state: String,
    /// The sub-state, such as `running` or `dead`.
    #[serde(skip_serializing_if = "is_empty")]
    pub systemd_sub_state: String,
}

/// A page of states.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UnitStatePage {
    /// Where the next page begins, if there is one.
    #[serde(skip_serializing_if = "is_empty")]
    pub next_page_token: String,
    /// The states, by unit and machine.
    #[serde(skip_serializing_if = "is_empty")]
    pub states: Vec<UnitState>,
}

/// A live machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Machine {
    /// The machine's id.
    #[serde(skip_serializing_if = "is_empty")]
    pub id: String,
    /// The machine's metadata, both configured and set at run time.
    #[serde(skip_serializing_if = "is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// The address that the machine advertises.
    #[serde(rename = "primaryIP", skip_serializing_if = "is_empty")]
    pub primary_ip: String,
    /// The machine's host name (an extension to fleet's API).
    #[serde(skip_serializing_if = "is_empty")]
    pub hostname: String,
    /// Whether the machine is being drained of units (an extension to fleet's API).
    #[serde(skip_serializing_if = "is_empty")]
    pub draining: bool,
}

/// A page of machines.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MachinePage {
    /// The machines, by id.
    #[serde(skip_serializing_if = "is_empty")]
    pub machines: Vec<Machine>,
    /// Where the next page begins, if there is one.
    #[serde(skip_serializing_if = "is_empty")]
    pub next_page_token: String,
}

/// One change of `PATCH machines`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataPatch {
    /// The operation: `add`, `replace` or `remove`.
    pub op: String,
    /// The path to change: `/MACHINE/metadata/KEY`.
    pub path: String,
    /// The value to set. fleet's manual and fleet's code require different forms, and both are accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<PatchValue>,
}

/// A value of a patch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum PatchValue {
    /// The form in fleet's manual: `"ssd"`.
    Plain(String),
    /// The form in fleet's code: `{"value": "ssd"}`.
    Object {
        /// The value.
        value: String,
    },
}

impl PatchValue {
    /// Returns the value, whichever form it has.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Plain(value) | Self::Object { value } => value,
        }
    }
}

/// Why a request was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorReply {
    /// The error's status and message.
    pub error: ErrorBody,
}

/// The error details in an [`ErrorReply`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorBody {
    /// The HTTP status.
    pub code: u16,
    /// The error message, as one sentence.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// The explanation of a unit's placement (an extension to fleet's API).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Why {
    /// Name of the unit.
    pub name: String,
    /// A sentence that explains the placement, with counts of machines.
    pub explanation: String,
    /// The machine that the unit is assigned to.
    #[serde(rename = "machineID", skip_serializing_if = "is_empty")]
    pub machine_id: String,
    /// How many live machines there are.
    pub machines: usize,
    /// The number of machines that could run the unit.
    pub eligible: usize,
    /// A report for each machine that has the unit, or `None` if the fleetd sends no reports.
    #[serde(skip_serializing_if = "is_empty")]
    pub reports: Option<Vec<UnitReport>>,
}

/// A unit's state on one machine, with the reason (an extension to fleet's API).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UnitReport {
    /// The id of the machine.
    #[serde(rename = "machineID", skip_serializing_if = "is_empty")]
    pub machine_id: String,
    /// The hash of the unit's content on that machine.
    #[serde(skip_serializing_if = "is_empty")]
    pub hash: String,
    /// The state in machine-readable form.
    pub outcome: Outcome,
    /// A message that names the unit, the machine, the time and the reason.
    pub sentence: String,
}

/// The outcome of a unit on a machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The unit is loaded and not meant to run.
    Loaded,
    /// The unit is starting.
    Starting,
    /// The unit is running.
    Running,
    /// The unit ran and exited successfully.
    Finished,
    /// The unit failed, and may be restarted.
    Failed,
    /// The unit is stopping, or is in a state that this version does not know.
    #[default]
    #[serde(other)]
    Other,
}

/// An event in the cluster (an extension to fleet's API). The event stream has one JSON object per line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterEvent {
    /// Revision of the store.
    pub revision: i64,
    /// The kind of object: `unit`, `schedule`, `state`, `machine` or `autoscale`.
    pub kind: String,
    /// The action: `set` or `removed`, and for an autoscaler also `scaled`, `problem` or `recovered`.
    pub action: String,
    /// The name of the affected unit, if any.
    #[serde(skip_serializing_if = "is_empty")]
    pub unit: String,
    /// The id of the affected machine, if any.
    #[serde(rename = "machineID", skip_serializing_if = "is_empty")]
    pub machine_id: String,
    /// The new state, in words.
    #[serde(skip_serializing_if = "is_empty")]
    pub detail: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_fields_are_left_out() {
        let unit = Unit { name: "a.service".into(), desired_state: "launched".into(), ..Unit::default() };
        let json = serde_json::to_string(&unit).expect("serialises");
        assert_eq!(json, r#"{"desiredState":"launched","name":"a.service"}"#);
        assert_eq!(serde_json::to_string(&MachinePage::default()).expect("serialises"), "{}");
    }

    #[test]
    fn both_forms_of_a_patch_are_read() {
        for value in [r#""ssd""#, r#"{"value":"ssd"}"#] {
            let json = format!(r#"{{"op":"add","path":"/m/metadata/disk","value":{value}}}"#);
            let patch: MetadataPatch = serde_json::from_str(&json).expect("parses");
            assert_eq!(patch.value.as_ref().map(PatchValue::as_str), Some("ssd"));
        }
    }
}
