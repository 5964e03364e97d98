//! What a machine reports about its copy of a volume.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Endpoint, Member};

/// The reports about one volume, by machine. They outlive their machines' leases, and may be old.
pub type Reports = BTreeMap<String, Report>;

/// The state of one machine's copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Report {
    /// The highest generation of the record that the machine has ever seen.
    pub generation: u64,
    /// The [number](Member::copy) of the copy.
    pub copy: u64,
    /// A random id that changes whenever the copy is attached to DRBD again, as after a boot.
    pub attachment: String,
    /// The latest [link](crate::Record::link) that this attachment has joined, or 0.
    pub joined: u64,
    /// The latest link that this attachment has cut, or 0.
    pub cut: u64,
    pub device: Device,
    /// The bytes that the copy has reserved.
    pub capacity: u64,
    /// The size to which this attachment has grown the filesystem, or 0.
    pub filesystem: u64,
    pub endpoint: Option<Endpoint>,
    /// Why the machine's last action failed, or why its link does not come up.
    pub error: String,
}

/// The state of a DRBD device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Device {
    pub is_primary: bool,
    /// Whether the kernel holds back all reads and writes, because it has lost its peer.
    pub is_suspended: bool,
    pub disk: Disk,
    pub link: Link,
    /// The size in bytes on which the two machines last agreed.
    pub size: u64,
    /// DRBD's current UUID, which names the generation of the data.
    pub data: u64,
    /// DRBD's bitmap UUID, which names the generation that the peer had when it was lost. It is 0 while both agree.
    pub parent: u64,
}

/// What DRBD says about a copy. It does not know whether the copy is current.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Disk {
    /// The disk has failed, or the copy could not be created or attached.
    #[default]
    Failed,
    /// The copy is empty, or in the middle of a resynchronisation.
    Inconsistent,
    /// The copy holds a whole filesystem, which may be old.
    Consistent,
}

/// The state of DRBD's connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Link {
    /// The kernel does not try to connect.
    #[default]
    StandAlone,
    Connecting,
    /// The percentage of the blocks that are the same in both copies.
    Syncing(u8),
    /// Both copies are up to date.
    Mirroring,
    /// The machines are connected, but one of them has lost its disk.
    Degraded,
}

impl Report {
    /// Returns the report about a member's present copy.
    pub(crate) fn of<'r>(reports: &'r Reports, member: &Member) -> Option<&'r Self> {
        reports.get(&member.machine).filter(|report| report.copy == member.copy)
    }

    /// Whether the copy is consistent, and has stayed attached since the record noted its attachment.
    pub(crate) fn is_intact(&self, member: &Member) -> bool {
        self.attachment == member.attachment && self.device.disk == Disk::Consistent
    }
}

impl Device {
    /// Whether this copy has taken writes since it had the data that `other` still has.
    pub(crate) fn is_ahead_of(&self, other: &Self) -> bool {
        self.disk == Disk::Consistent && self.parent != 0 && self.parent == other.data
    }
}
