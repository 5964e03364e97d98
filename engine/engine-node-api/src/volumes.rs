//! The messages about volumes that belong to the cluster.
//!
//! The agent reads the engine's [`Holdings`], compares them with the cluster's records, and requests one [`Change`] at a
//! time. Each change names the mark that it expects, and can be repeated, so a late request does no harm. The engine
//! decides nothing by itself, and enforces the last [`Claim`] while no agent runs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Identifies the data in a volume's directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Mark {
    /// The id of the cluster's record.
    pub id: String,
    /// Grows whenever the data is moved or restored.
    pub generation: u64,
}

impl Mark {
    /// Creates the mark of one generation of a volume.
    pub fn new(id: &str, generation: u64) -> Self {
        Self { id: id.to_owned(), generation }
    }
}

/// What the engine stores about a volume that belongs to a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Claim {
    pub mark: Mark,
    /// The names of the services that mount the volume. While there are any, users cannot remove it.
    pub users: BTreeSet<String>,
    /// Whether the machine has left its swarm since the claim was made.
    pub has_lapsed: bool,
    /// A random text with which the machine proves that it has the directory.
    pub secret: String,
}

impl Claim {
    /// Creates a claim of the machine's present swarm.
    pub fn new(mark: Mark, users: BTreeSet<String>) -> Self {
        Self { mark, users, has_lapsed: false, secret: String::new() }
    }
}

/// The engine's volumes, as far as they concern the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Holdings {
    /// By name: the volumes that have a name or a claim, or that a task mounts.
    pub volumes: BTreeMap<String, Held>,
    pub task_mounts: Vec<TaskMount>,
    /// The marks of the volumes that users have removed.
    pub removed: Vec<Mark>,
    /// The marks of the directories that were set aside and still exist.
    pub set_aside: Vec<Mark>,
    /// The names of the staging directories.
    pub staging: BTreeSet<String>,
}

/// One volume of the [`Holdings`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Held {
    pub claim: Option<Claim>,
    /// The directory that containers mount.
    pub path: PathBuf,
    pub labels: BTreeMap<String, String>,
    /// The options of the local driver.
    pub options: BTreeMap<String, String>,
    pub is_anonymous: bool,
    /// Whether the directory is out of kubelet's reach, because of [`Change::SetClosed`].
    pub is_closed: bool,
}

impl Held {
    /// Returns the directory's mark, if it has one.
    pub fn mark(&self) -> Option<&Mark> {
        self.claim.as_ref().map(|claim| &claim.mark)
    }
}

/// A volume in a task's container, which may have stopped.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TaskMount {
    pub volume: String,
    /// Where the container mounts the volume.
    pub target: String,
    /// The container's name: `SERVICE.SLOT.TASK`.
    pub container: String,
    pub service_id: String,
    /// When the container was created, in nanoseconds since 1970.
    pub created: i64,
    /// When the container was started, or 0.
    pub started: i64,
}

/// A running container of a pod. It has the field names of Docker's list of containers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[non_exhaustive]
pub struct PodContainer {
    pub id: String,
    /// `running` or `paused`.
    pub state: String,
    /// The pod's annotation `rmachine.backup.max-pause`, if it has one.
    pub labels: BTreeMap<String, String>,
    pub mounts: Vec<PodMount>,
}

/// A local PersistentVolume in a [`PodContainer`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[non_exhaustive]
pub struct PodMount {
    /// `pv/NAME`.
    pub name: String,
}

/// A change to the engine's volumes. One that a running container prevents fails with the status 409.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Change {
    /// Stores the claim of a volume that has no mark, or the same mark.
    Claim { name: String, claim: Claim },
    /// Replaces the claim of a volume that has the mark `former`.
    Reclaim { name: String, former: Mark, claim: Claim },
    /// Keeps new pods from mounting a directory of Kubernetes, or lets them again. An engine has no such volume.
    SetClosed { name: String, is_closed: bool },
    /// Makes a staging directory the volume, and sets aside whatever has that name.
    Install {
        name: String,
        staging: String,
        claim: Claim,
        labels: BTreeMap<String, String>,
        is_anonymous: bool,
    },
    /// Creates an unmarked volume as a copy of the directory `path` of an image, unless a volume has that name. The
    /// volume appears only when the copy is complete.
    Seed { name: String, image: String, path: String, labels: BTreeMap<String, String> },
    /// Takes the volume out of use if it has this mark. Its files are kept for a week.
    SetAside { name: String, mark: Mark },
    /// Replaces the driver's options of a volume that has no files in the engine's directory.
    SetOptions { name: String, options: BTreeMap<String, String> },
    /// Drops a mark from [`Holdings::removed`].
    ForgetRemoval { mark: Mark },
    /// Deletes a staging directory.
    DeleteStaging { staging: String },
}

impl Change {
    /// Returns the name of the volume that is changed, if there is one.
    pub fn volume(&self) -> Option<&str> {
        match self {
            Self::Claim { name, .. }
            | Self::Reclaim { name, .. }
            | Self::SetClosed { name, .. }
            | Self::Install { name, .. }
            | Self::Seed { name, .. }
            | Self::SetAside { name, .. }
            | Self::SetOptions { name, .. } => Some(name),
            Self::ForgetRemoval { .. } | Self::DeleteStaging { .. } => None,
        }
    }
}
