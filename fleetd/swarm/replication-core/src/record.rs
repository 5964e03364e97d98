//! The stored record of a replicated volume.
//!
//! ```text
//! Alone ─▶ Syncing ─▶ Mirrored ─▶ Releasing
//!   ▲         └──────────┴───────────┴─▶ Splitting
//!   └── from any phase, once the copy that continues has cut the link
//! ```

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The directory in which the primary's machine has a link to each writable device, named after its volume.
pub const DEVICES: &str = "/run/replicated-volumes/by-name";

/// Says where a volume's copies are, and which of them are current.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Record {
    pub id: String,
    /// The name by which services mount the volume. It is unique in the cluster.
    pub name: String,
    /// The size of the filesystem in bytes.
    pub size: u64,
    /// The number of the DRBD device on both machines, which also selects its TCP port.
    pub minor: u16,
    /// Grows with every change of the record.
    pub generation: u64,
    pub phase: Phase,
    /// The generation at which the latest link was allowed, or 0.
    pub link: u64,
    /// The only copy that may be written. It is always current.
    pub primary: Member,
    pub secondary: Member,
    /// Whether the secondary has every acknowledged write, as long as it keeps its attachment.
    pub is_secondary_current: bool,
    /// Whether the volume has never had two copies. No task has used it yet, so it has no data to lose.
    pub is_new: bool,
    /// Whether an operator has removed the volume. The record stays until the machines have deleted their copies.
    pub is_removed: bool,
    /// The attachment of a deposed primary whose machine may reset itself now.
    pub reset: Option<String>,
}

/// One copy of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Member {
    pub machine: String,
    /// The machine's host name, which messages need even after the machine was removed.
    pub hostname: String,
    /// The generation at which this copy was ordered. The machine replaces a file that has another number.
    pub copy: u64,
    /// The [attachment](crate::Report::attachment) for which the record's decisions hold.
    pub attachment: String,
    /// Where the other machine reaches this one during the latest link.
    pub endpoint: Option<Endpoint>,
    /// Whether DRBD's bitmap may miss some of the blocks in which this copy differs, so that it must be copied in full.
    pub needs_rebuild: bool,
}

/// A machine's end of the encrypted tunnel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Endpoint {
    pub address: IpAddr,
    /// The public key in hexadecimal.
    pub key: String,
}

/// The state of the link between the copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Phase {
    /// There is no link. The primary writes alone, and the secondary is stale.
    #[default]
    Alone,
    /// The machines may connect, and the secondary catches up.
    Syncing,
    /// Every write goes to both copies.
    Mirrored,
    /// The volume's tasks stop, and the primary steps down so that the secondary can take over.
    Releasing,
    /// Both machines must cut the link.
    Splitting,
}

impl Record {
    /// Returns the copy that a machine should have.
    pub fn member(&self, machine: &str) -> Option<&Member> {
        [&self.primary, &self.secondary].into_iter().find(|member| member.machine == machine)
    }

    /// Returns the other copy, if the machine has one of the two.
    pub fn peer(&self, machine: &str) -> Option<&Member> {
        self.member(machine)?;
        Some(if self.primary.machine == machine { &self.secondary } else { &self.primary })
    }

    /// Returns a copy of the record with the next generation.
    pub(crate) fn next(&self) -> Self {
        Self { generation: self.generation + 1, ..self.clone() }
    }

    /// Returns the next record, in which the primary continues alone.
    pub(crate) fn alone(&self) -> Self {
        Self { phase: Phase::Alone, is_secondary_current: false, ..self.next() }
    }

    /// Returns the next record, in which the secondary has become the primary and continues alone.
    pub(crate) fn swapped(&self) -> Self {
        Self { primary: self.secondary.clone(), secondary: self.primary.clone(), ..self.alone() }
    }
}

impl Member {
    /// Orders an empty copy.
    pub(crate) fn new(machine: &str, hostname: &str, generation: u64) -> Self {
        Self { machine: machine.into(), hostname: hostname.into(), copy: generation, ..Self::default() }
    }
}

impl Endpoint {
    /// Creates an endpoint from its parts.
    pub fn new(address: IpAddr, key: String) -> Self {
        Self { address, key }
    }
}
