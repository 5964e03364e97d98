//! The messages that machines, fleetd and `rmachine` exchange about updates of the host OS.
//!
//! | route below [`BASE_PATH`] | request body | what it does |
//! | --- | --- | --- |
//! | `POST /v1/pre-reboot` | [`LockRequest`] | takes the restart lock, as in the FleetLock protocol |
//! | `POST /v1/steady-state` | [`LockRequest`] | releases the restart lock, as in the FleetLock protocol |
//! | `GET` on the base path itself | | returns an [`Overview`] |
//! | `PUT /status/MACHINE` | [`Status`] | stores a machine's status |
//! | `GET /health/MACHINE` | | returns 200 if the machine is registered and its kv member serves requests |
//! | `DELETE /lock/HOLDER` | | releases the restart lock without waiting |
//! | `PUT /rejected/DIGEST` | [`Rejection`] | marks a release as rejected |
//! | `DELETE /rejected/DIGEST` | | allows a rejected release again |
//!
//! Every response with a status other than 200 has an [`ErrorBody`].

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The URL path under which fleetd serves the update API.
pub const BASE_PATH: &str = "/fleet/v1/updates";
/// The route that takes the restart lock.
pub const PRE_REBOOT: &str = "/v1/pre-reboot";
/// The route that releases the restart lock.
pub const STEADY_STATE: &str = "/v1/steady-state";
/// FleetLock requests carry this header with the value `true`.
pub const PROTOCOL_HEADER: &str = "fleet-lock-protocol";
/// The lock group of machines that do not configure a group.
pub const DEFAULT_GROUP: &str = "default";

/// The identifier of one build of the host image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseId {
    /// The version in the release's manifest.
    pub version: String,
    /// The SHA-256 digest of the release's manifest, in hex.
    pub digest: String,
}

/// Formats the id as `rmachine image ls` shows it.
impl fmt::Display for ReleaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:.8}", self.version, self.digest)
    }
}

/// A release that was rolled back and is not tried again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejection {
    /// The rejected release.
    pub release: ReleaseId,
    /// The host name of the machine that tried the release.
    pub machine: String,
    /// What went wrong, in one sentence.
    pub reason: String,
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} was rolled back on {}: {}", self.release, self.machine, self.reason)
    }
}

/// The update state of one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The running release.
    pub release: ReleaseId,
    /// The slot that the machine booted from.
    pub slot: String,
    /// The running release has not passed its health check yet.
    pub on_trial: bool,
    /// The release in the other slot that waits for a restart.
    pub pending: Option<ReleaseId>,
    /// The machine holds a restart lock, or is waiting for one.
    pub locking: bool,
    /// The machine's last rollback. It is cleared at the latest when a later update is kept.
    pub rollback: Option<Rejection>,
    /// What the updater is waiting for, or why its last step failed.
    pub note: Option<String>,
}

/// The one line that the console, `systemctl status` and `rmachine status` show.
impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "release {} in slot {}", self.release, self.slot)?;
        if self.on_trial {
            write!(f, ", on trial")?;
        }
        if let Some(pending) = &self.pending {
            write!(f, "; update to {pending} pending")?;
        }
        if let Some(rollback) = &self.rollback {
            write!(f, "; {rollback}")?;
        }
        self.note.iter().try_for_each(|note| write!(f, "; {note}"))
    }
}

/// The update state of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Overview {
    /// What each machine that boots from a disk reported last, by machine id.
    pub machines: BTreeMap<String, Status>,
    /// The holders of restart locks.
    pub holders: Vec<Holder>,
    /// The rejected releases, which no machine of the cluster will install.
    pub rejected: Vec<Rejection>,
}

impl Overview {
    /// Returns the cluster's rejection of `release`, if there is one.
    #[must_use]
    pub fn rejection_of(&self, release: &ReleaseId) -> Option<&Rejection> {
        self.rejected.iter().find(|rejection| rejection.release.digest == release.digest)
    }
}

/// A client that holds a restart lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// The holder's id and lock group.
    pub client: LockClient,
    /// The holder's host name, or its id if it is not a machine of the cluster.
    pub name: String,
    /// When the holder took the lock, in seconds since 1970.
    pub since: u64,
}

/// The body of both FleetLock requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRequest {
    /// The client that wants to restart.
    pub client_params: LockClient,
}

/// A client of the FleetLock protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockClient {
    /// Any text that is unique to the client; ours send their machine id.
    pub id: String,
    /// The client's lock group. Each group has its own lock.
    pub group: String,
}

/// Whether `name` may name a lock group or a channel: letters, digits, dots and hyphens.
#[must_use]
pub fn is_valid_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte))
}

/// An error as FleetLock defines it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorBody {
    /// A stable identifier, such as `lock_held`.
    pub kind: String,
    /// The error message, in one sentence.
    pub value: String,
}
