//! The values behind the keys: JSON, so that `etcdctl get` shows a person what is there.
//!
//! Two machines with one id are told apart by their boot id; the second runs nothing.

use std::collections::BTreeMap;

use fleet_unit::{TargetState, UnitOptions};
use serde::{Deserialize, Serialize};

use crate::RegistryError;

/// A unit that was submitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredUnit {
    /// Its content.
    pub options: UnitOptions,
    /// Its desired state.
    pub target: TargetState,
}

/// A unit that a machine is to have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// Its content.
    pub options: UnitOptions,
    /// `loaded` or `launched`.
    pub target: TargetState,
    /// The machine that had it before and lived when it was taken from it: the unit does not start here
    /// while it is still reported there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
}

impl Assignment {
    /// Of a unit that no other machine has to let go of.
    #[must_use]
    pub fn new(options: UnitOptions, target: TargetState) -> Self {
        Self { options, target, from: None }
    }

    /// Does it say the same to the machine, wherever the unit came from?
    #[must_use]
    pub fn says_the_same(&self, other: &Self) -> bool {
        self.options == other.options && self.target == other.target
    }
}

/// An [`Assignment`] read without its content.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct AssignmentTarget {
    /// As there.
    pub target: TargetState,
    /// As there.
    #[serde(default)]
    pub from: Option<String>,
}

/// What a machine says of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MachineRecord {
    /// Where it can be reached.
    pub public_ip: String,
    /// Its configured metadata.
    pub metadata: BTreeMap<String, String>,
    /// Version of its fleetd.
    pub version: String,
    /// Bytes that units may reserve; 0 when it does not say.
    pub memory: u64,
    /// Thousandths of a CPU that units may reserve; 0 when it does not say.
    pub milli_cpus: u64,
    /// Where its API is served to other machines, `https://host:port`; empty when it is not.
    pub api: String,
    /// It holds the authority's key and signs.
    pub signs: bool,
    /// Which boot of the machine this is; empty when it does not say.
    pub boot: String,
    /// Its host name; empty when it has none of its own.
    pub hostname: String,
}

impl MachineRecord {
    /// Does it speak of another machine, although that has the same id? A machine that was switched on again is
    /// another until its former self has run out.
    #[must_use]
    pub fn is_twin_of(&self, other: &Self) -> bool {
        !self.boot.is_empty() && !other.boot.is_empty() && self.boot != other.boot
    }

    /// Why `own` cannot be registered while this is registered under its id. A machine that lost its power
    /// finds itself until its old lease has expired: it has the same address and name.
    ///
    /// # Errors
    /// The registration is of another boot.
    pub fn makes_room_for(&self, own: &Self) -> Result<(), RegistryError> {
        if !self.is_twin_of(own) {
            return Ok(());
        }
        // A release without host names may have registered it.
        let same_name = self.hostname.is_empty() || self.hostname == own.hostname;
        let restarted = self.public_ip == own.public_ip && same_name;
        Err(if restarted { RegistryError::Restarted } else { RegistryError::Twin })
    }
}

/// What a unit is on a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StateRecord {
    /// LOAD, in systemd's words.
    pub load: String,
    /// ACTIVE, in systemd's words.
    pub active: String,
    /// SUB, in systemd's words.
    pub sub: String,
    /// Hash of the content.
    pub hash: String,
    /// The machine has started it.
    pub launched: bool,
    /// Its start is queued behind other units.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub waits: bool,
    /// Microseconds since 1970 at which it came to this state, where it does not run; else 0.
    #[serde(skip_serializing_if = "is_zero")]
    pub since: u64,
    /// Why it does not run.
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
