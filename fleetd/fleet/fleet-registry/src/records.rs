//! The values that the registry stores. They are JSON, so that the output of `etcdctl get` is readable.
//!
//! If two machines have the same id, their boot ids distinguish them, and the second machine runs no units.

use std::collections::BTreeMap;

use fleet_unit::{TargetState, UnitOptions};
use serde::{Deserialize, Serialize};

use crate::RegistryError;

/// A unit that was submitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredUnit {
    /// The unit's content.
    pub options: UnitOptions,
    /// The unit's desired state.
    pub target: TargetState,
}

/// A unit that a machine should load.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// The unit's content.
    pub options: UnitOptions,
    /// The target state: `loaded` or `launched`.
    pub target: TargetState,
    /// The unit's previous machine, if that machine was alive when the unit moved. The new machine does not start the
    /// unit while the previous machine still reports a state for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
}

impl Assignment {
    /// Creates an assignment that does not wait for a previous machine.
    #[must_use]
    pub fn new(options: UnitOptions, target: TargetState) -> Self {
        Self { options, target, from: None }
    }

    /// Returns whether two assignments are equal, ignoring the previous machine.
    #[must_use]
    pub fn says_the_same(&self, other: &Self) -> bool {
        self.options == other.options && self.target == other.target
    }
}

/// An [`Assignment`] read without its content.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct AssignmentTarget {
    /// The target state: `loaded` or `launched`.
    pub target: TargetState,
    /// The unit's previous machine, as in [`Assignment`].
    #[serde(default)]
    pub from: Option<String>,
}

/// The record that a machine publishes about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MachineRecord {
    /// The address at which the machine can be reached.
    pub public_ip: String,
    /// The machine's configured metadata.
    pub metadata: BTreeMap<String, String>,
    /// The version of the machine's fleetd.
    pub version: String,
    /// The bytes of memory that units may reserve, or 0 if unknown.
    pub memory: u64,
    /// The thousandths of a CPU that units may reserve, or 0 if unknown.
    pub milli_cpus: u64,
    /// The URL of the machine's API, `https://host:port`, or empty if it is not served to other machines.
    pub api: String,
    /// Whether the machine holds the CA's key and signs certificates.
    pub signs: bool,
    /// The machine's boot id, or empty if unknown.
    pub boot: String,
    /// The machine's host name, or empty if it has none of its own.
    pub hostname: String,
}

impl MachineRecord {
    /// Returns whether two records with the same id belong to different machines. A rebooted machine counts as
    /// different until its old registration expires.
    #[must_use]
    pub fn is_twin_of(&self, other: &Self) -> bool {
        !self.boot.is_empty() && !other.boot.is_empty() && self.boot != other.boot
    }

    /// Checks that the new record `own` may replace `self`, an existing registration with the same machine id.
    ///
    /// # Errors
    /// Fails if the existing registration belongs to another boot. If both records have the same address and name, the
    /// error is [`RegistryError::Restarted`]: this machine lost power, and its old record remains until the old lease
    /// expires. Otherwise the error is [`RegistryError::Twin`].
    pub fn makes_room_for(&self, own: &Self) -> Result<(), RegistryError> {
        if !self.is_twin_of(own) {
            return Ok(());
        }
        // The existing record may come from a release that did not store host names.
        let same_name = self.hostname.is_empty() || self.hostname == own.hostname;
        let restarted = self.public_ip == own.public_ip && same_name;
        Err(if restarted { RegistryError::Restarted } else { RegistryError::Twin })
    }
}

/// A unit's state on one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StateRecord {
    /// systemd's load state.
    pub load: String,
    /// systemd's active state.
    pub active: String,
    /// systemd's sub-state.
    pub sub: String,
    /// Hash of the content.
    pub hash: String,
    /// Whether the machine has started the unit.
    pub launched: bool,
    /// Whether the unit's start is queued behind other units.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub waits: bool,
    /// The time at which the unit entered this state, in microseconds since 1970. It is 0 for a running unit.
    #[serde(skip_serializing_if = "is_zero")]
    pub since: u64,
    /// The reason why the unit is not running.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarted_machine_is_told_from_one_with_the_same_id() {
        let of = |boot: &str, ip: &str, hostname: &str| MachineRecord {
            boot: boot.into(),
            public_ip: ip.into(),
            hostname: hostname.into(),
            ..MachineRecord::default()
        };
        let own = of("2", "10.0.0.1", "a");
        assert!(of("2", "10.0.0.9", "a").makes_room_for(&own).is_ok(), "the same boot");
        for former in [of("1", "10.0.0.1", "a"), of("1", "10.0.0.1", "")] {
            let error = former.makes_room_for(&own).expect_err("its lease lives");
            assert!(!error.to_string().contains("machine-id"), "{error}");
        }
        for other in [of("1", "10.0.0.2", "a"), of("1", "10.0.0.1", "b")] {
            let error = other.makes_room_for(&own).expect_err("two machines");
            assert!(error.to_string().contains("machine-id"), "{error}");
        }
    }
}
