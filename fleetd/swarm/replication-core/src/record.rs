//! The stored record of a replicated volume.
//!
//! ```text
//! Alone ─▶ Syncing ─▶ Mirrored ─▶ Releasing
//!   ▲         └──────────┴───────────┴─▶ Splitting
//!   └── from any phase, once the copy that continues has cut the link
//! ```

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use swarm_api::Timestamp;
use swarm_api::volumes::{Mark, Origin, Volume};

/// The directory in which the primary's machine has a link to each writable device, named after its volume.
pub const DEVICES: &str = "/run/replicated-volumes/by-name";
/// The option with which a volume's ext4 is mounted. It then sends no flushes, because DRBD 8.4 never completes an empty
/// flush that was under way when it suspended the device. Instead, each copy's file takes its writes synchronously.
pub const MOUNT_OPTION: &str = "nobarrier";

/// Says where a volume's copies are, and which of them are current.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Record {
    /// Names the pair of copies on the machines. A volume that is converted twice gets a new one.
    pub id: String,
    /// The name by which services mount the volume. It is unique in the cluster.
    pub name: String,
    /// The size in bytes that both copies have reserved. It never shrinks.
    pub size: u64,
    /// The size that the labels ask for. The machines reserve it before it becomes the [`size`](Self::size).
    pub wanted_size: u64,
    /// Whether the size has ever changed, so that the filesystem may be smaller than its device.
    pub has_grown: bool,
    /// The number of the DRBD device on both machines, which also selects its TCP port.
    pub minor: u16,
    /// Grows with every decision about the copies.
    pub generation: u64,
    pub phase: Phase,
    /// The generation at which the latest link was allowed, or 0.
    pub link: u64,
    /// The only copy that may be written. It is always current.
    pub primary: Member,
    pub secondary: Member,
    /// The copy that the secondary has replaced. It stays until the secondary is current, so that an operator can choose it.
    pub former: Option<Member>,
    /// Whether the secondary has every acknowledged write, as long as it keeps its attachment.
    pub is_secondary_current: bool,
    /// Since when the secondary has not been current. It is only shown to operators, and no decision depends on it.
    pub stale_since: Option<Timestamp>,
    /// Whether the volume has never had two copies. No task has used it yet, so it has no data to lose.
    pub is_new: bool,
    /// Whether an operator has removed the volume. The record stays until the machines have deleted their copies.
    pub is_removed: bool,
    /// The attachment of a deposed primary whose machine may reset itself now.
    pub reset: Option<String>,
    /// The move that is under way.
    pub destination: Option<Destination>,
    /// The local volume from which the first copy is filled.
    pub source: Option<Source>,
    /// What a replicated volume has in common with a local one, and keeps through a conversion: the id under which users
    /// and the bucket know it, its labels, its users and its last backup.
    pub volume: Volume,
    /// The names of the services that have asked for copies. If they stop asking, the volume becomes a local one.
    pub askers: BTreeSet<String>,
}

/// A machine that should get a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Destination {
    pub machine: String,
    /// Whether that copy should also become the primary.
    pub is_primary: bool,
}

/// A local volume that is being converted, or was. It stays untouched until both copies have its data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Source {
    pub machine: String,
    pub mark: Mark,
    /// Whether all tasks that could write to it have ended.
    pub is_idle: bool,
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

    /// Describes the volume as a local one on the primary's machine. Backups and listings treat it as such.
    pub fn as_volume(&self) -> Volume {
        let mut volume = self.volume.clone();
        volume.name.clone_from(&self.name);
        volume.machine.clone_from(&self.primary.machine);
        volume.hostname.clone_from(&self.primary.hostname);
        volume.origin = if self.is_new { Origin::New } else { Origin::Marked };
        volume
    }

    /// Whether the copies hold the volume's data.
    pub fn has_data(&self) -> bool {
        !self.is_new && !self.is_removed
    }

    /// Returns a copy of the record with the next generation.
    pub(crate) fn next(&self) -> Self {
        Self { generation: self.generation + 1, ..self.clone() }
    }

    /// Returns the next record, in which the primary continues alone.
    pub(crate) fn alone(&self) -> Self {
        Self { phase: Phase::Alone, is_secondary_current: false, ..self.next() }
    }

    /// Returns the next record, in which a new copy on another machine takes the place of the secondary.
    pub(crate) fn with_secondary(&self, secondary: Member) -> Self {
        // If the secondary has a predecessor itself, it has never been complete.
        let former = self.former.clone().unwrap_or_else(|| self.secondary.clone());
        let former = (self.has_data() && former.machine != secondary.machine).then_some(former);
        Self { secondary, former, ..self.next() }
    }

    /// Returns the next record, in which the secondary has become the primary and continues alone.
    pub(crate) fn swapped(&self) -> Self {
        let primary = self.secondary.clone();
        let secondary = self.primary.clone();
        Self { primary, secondary, stale_since: None, ..self.alone() }
    }
}

impl Member {
    /// Orders an empty copy.
    pub(crate) fn new(machine: &str, hostname: &str, generation: u64) -> Self {
        Self { machine: machine.into(), hostname: hostname.into(), copy: generation, ..Self::default() }
    }
}

impl Source {
    /// Describes a local volume whose tasks may still run.
    pub fn of(volume: &Volume) -> Self {
        Self { machine: volume.machine.clone(), mark: volume.mark(), is_idle: false }
    }
}

impl Endpoint {
    /// Creates an endpoint from its parts.
    pub fn new(address: IpAddr, key: String) -> Self {
        Self { address, key }
    }
}
