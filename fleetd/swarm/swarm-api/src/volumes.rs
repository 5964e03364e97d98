//! The records that make a local volume an object of the cluster. They are not part of Docker's API.
//!
//! ```text
//! leader ── Volume ───────────────────────────────▶ every machine
//!        ◀─ Inventory, TransferReport, BackupReport ─ each machine, about itself
//! ```
//!
//! A [`Volume`] says which machine holds the data. The directory on that machine carries a [`Mark`], and a task starts
//! only on a directory whose mark matches the record. A move and a restore are both a [`Transfer`]: a machine fills a
//! new directory, and one write to the record makes that directory the volume.
//!
//! The directory of a Kubernetes claim is a volume too. kubed tells the leader about it with a [`KubernetesVolume`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Labels, Timestamp};

/// The beginning of the name of a volume of Kubernetes, which the name of its PersistentVolume follows. No engine has
/// such a name.
pub const KUBERNETES_PREFIX: &str = "pv/";
/// The label of a service or a volume with which several tasks of one service may write to the volume.
pub const SHARED_LABEL: &str = "rmachine.shared";
/// The stored label of a service that has the default volume policy. An update with this label gives that policy to a
/// service of release 0.5.0 or earlier.
pub const DEFAULT_POLICY_LABEL: &str = "rmachine.volumes.is-default";
/// The label of a service that lists, with commas, the volumes on whose machine its own new volumes should be created.
pub const BESIDE_LABEL: &str = "rmachine.volumes.beside";
/// The beginning of the error of a task that its machine did not start, in order to protect a database.
pub const DECLARED_VOLUME: &str = "the image's VOLUME";
/// The same for a database that was recognized by its files.
pub const FOUND_DATABASE: &str = "the database";

/// Returns whether a volume with this value of the driver option `type` keeps its data on its machine's disks.
pub fn is_local_type(kind: &str) -> bool {
    !["9p", "ceph", "cifs", "glusterfs", "nfs", "nfs4", "smb3", "tmpfs", "virtiofs"].contains(&kind)
}

/// The stored record of a volume, which only managers write.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Volume {
    /// A random id, which the volume keeps through moves and restores.
    pub id: String,
    /// The volume's name in its machine's engine. Other machines may hold other volumes of the same name.
    pub name: String,
    /// The id of the machine that holds the data.
    pub machine: String,
    /// That machine's host name, which messages need even after the machine was removed.
    pub hostname: String,
    /// The id of the machine that held the data before the latest change of `machine`.
    pub moved_from: String,
    /// Grows with each transfer. A directory with a lower generation is superseded.
    pub generation: u64,
    /// The generation that the latest restore created, or 0.
    pub restored_generation: u64,
    pub origin: Origin,
    pub created_at: Timestamp,
    /// The names of the services that mount the volume. While there are any, the engine does not remove it.
    pub users: BTreeSet<String>,
    /// Whether the volume makes sense only on its machine, because global services are its only users, or because its
    /// name depends on the machine.
    pub per_machine: bool,
    /// The replica whose anonymous volume this is.
    pub replica: Option<Replica>,
    /// The volume's labels in the engine.
    pub labels: Labels,
    /// The options of the volume's driver. A volume with options keeps its data outside the engine's directory.
    pub options: Labels,
    pub transfer: Option<Transfer>,
    pub last_backup: Option<Backup>,
    /// The Kubernetes claim that is bound to the volume, as `NAMESPACE/NAME`.
    pub claim: String,
    /// The SHA-256 of the [secret](Holding::secret) of the present directory. It is empty until that is reported.
    pub proof: String,
    /// The names of the services that may run several tasks on the volume, whatever their images declare.
    pub sharers: BTreeSet<String>,
    /// The names of the services that already had several replicas when the volume was adopted.
    pub earlier_sharers: BTreeSet<String>,
    /// For each service's name, the other services that run the same program on the volume, as after a renaming.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub twins: BTreeMap<String, BTreeSet<String>>,
    /// The names of the services that were twins already when the volume was adopted, and may stay so.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub earlier_twins: BTreeSet<String>,
    /// Where each service last ran with the volume, by the service's id.
    pub mount_points: BTreeMap<String, BTreeSet<String>>,
    /// The same by the service's name. It outlasts the services, so that a later deployment can tell what it would hide.
    pub last_mounts: BTreeMap<String, BTreeSet<String>>,
}

impl Volume {
    /// Returns the name of the PersistentVolume, if the volume belongs to Kubernetes.
    pub fn persistent_volume(&self) -> Option<&str> {
        self.name.strip_prefix(KUBERNETES_PREFIX)
    }

    /// Returns the command that gives up a volume of Kubernetes, or `None` for any other volume.
    pub fn kubectl_delete(&self) -> Option<String> {
        let name = self.persistent_volume()?;
        Some(match self.claim.split_once('/') {
            Some((namespace, claim)) => format!("kubectl delete -n {namespace} pvc/{claim}"),
            None => format!("kubectl delete pv/{name}"),
        })
    }

    /// Returns the name by which users know the volume: that of its claim, or else its own.
    pub fn title(&self) -> &str {
        if self.claim.is_empty() { &self.name } else { &self.claim }
    }

    /// Returns whether this volume may have taken the place of `other`, because it has its name and was created after
    /// its last backup.
    pub fn may_succeed(&self, other: &Self) -> bool {
        let is_in_its_place = self.hostname == other.hostname || !(self.per_machine || other.per_machine);
        let ended = other.last_backup.as_ref().map_or(other.created_at, |backup| backup.time);
        self.name == other.name && is_in_its_place && self.created_at > ended
    }

    /// Returns the mark of the directory that holds the present data.
    pub fn mark(&self) -> Mark {
        Mark::new(&self.id, self.generation)
    }
}

/// What the volume's machine may do if it has no directory with the volume's [`Mark`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Origin {
    /// The machine may create the volume, or mark an unmarked volume of that name.
    New,
    /// The machine may mark a volume of that name that belongs to no other record, but never creates one.
    Adopted,
    /// The machine has reported the mark, or gets it from a transfer. Any other directory is not this volume.
    #[default]
    Marked,
}

/// Identifies the data in a volume's directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Mark {
    pub id: String,
    pub generation: u64,
}

impl Mark {
    /// Creates the mark of one generation of a volume.
    pub fn new(id: &str, generation: u64) -> Self {
        Self { id: id.to_owned(), generation }
    }
}

/// The replica that an anonymous volume belongs to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Replica {
    pub service_id: String,
    /// The middle part of the task's name: a slot's number, or a node's id.
    pub slot: String,
    /// Where the container mounts the volume.
    pub target: String,
}

/// A move or a restore that is under way. Volumes that are transferred together have the same `id`, and change their
/// phase together.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Transfer {
    pub id: String,
    /// The id of the machine that gets the data.
    pub to: String,
    /// The backup to restore. Without one, the data comes from the volume's machine.
    pub backup: Option<BackupSource>,
    pub phase: Phase,
    /// Grows with each change of the phase, so that a late report cannot be taken for a new one.
    pub step: u64,
    pub started_at: Timestamp,
    /// Why the transfer has [failed](Phase::Failed), or why it last had to go back to [`Phase::Copying`].
    pub error: String,
}

/// The phases of a [`Transfer`], in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Phase {
    /// The receiving machine fills a staging directory and syncs it, while the volume's users keep running.
    #[default]
    Copying,
    /// The leader stops the volume's users.
    Stopping,
    /// No user runs. The receiving machine copies what has changed, and syncs it. A restore skips this phase.
    Finishing,
    /// The record names the receiving machine and the new generation. That machine makes the staging directory the
    /// volume, and sets aside whatever had that name. The transfer ends when its [`Inventory`] shows the new mark.
    Installing,
    /// The transfer was given up before it changed the volume. The users run, and the staging directory is deleted.
    Failed,
}

/// Names one backup in the cluster's bucket.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct BackupSource {
    /// The id of the volume that was backed up. It differs from the restored volume's id for a restore under a new name.
    pub volume_id: String,
    pub backup: Backup,
}

/// A finished backup of a volume.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Backup {
    /// The id of restic's snapshot.
    pub snapshot: String,
    /// The instant whose data the backup holds.
    pub time: Timestamp,
    /// The total size of the files.
    pub bytes: u64,
}

/// The local volumes that a machine's engine has. The record outlives the machine's lease. Machines of releases up to
/// 0.5.0 write none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Inventory {
    /// By name: all marked volumes, all named local volumes, and the anonymous volumes of tasks.
    pub volumes: BTreeMap<String, Holding>,
    /// The marks of volumes that a user removed while no service mounted them, as long as they have a record.
    pub removed: Vec<Mark>,
    /// The answers to the transfers of this machine's volumes, by volume id.
    pub clearances: BTreeMap<String, Clearance>,
}

/// Says whether anything other than the cluster's tasks keeps a [`Transfer`] from leaving its present step.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Clearance {
    /// The transfer's id and [`step`](Transfer::step).
    pub transfer: String,
    pub step: u64,
    /// Why the transfer must be given up, if it must.
    pub obstacle: String,
    /// The UIDs of the pods that have the volume mounted. In [`Phase::Stopping`], no other pod can mount it any more.
    pub pods: BTreeSet<String>,
}

impl Clearance {
    /// Creates an answer to the present step of a transfer that has no obstacle.
    pub fn new(transfer: &Transfer) -> Self {
        Self { transfer: transfer.id.clone(), step: transfer.step, ..Self::default() }
    }

    /// Returns whether this is an answer to the present step of a transfer.
    pub fn answers(&self, transfer: &Transfer) -> bool {
        self.transfer == transfer.id && self.step == transfer.step
    }
}

/// A PersistentVolume of Kubernetes' storage class `local`. Only managers write this record.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct KubernetesVolume {
    /// The claim that is bound to it, as `NAMESPACE/NAME`, or nothing.
    pub claim: String,
    /// The id of the machine that is its node.
    pub machine: String,
    /// Whether its directory has existed, so that no node creates it again.
    pub has_data: bool,
    /// Says whether the pods in the holder's clearance can be stopped.
    pub clearance: Option<Clearance>,
}

/// One volume of an [`Inventory`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Holding {
    pub mark: Option<Mark>,
    /// A random text that is stored with the mark. Every machine can read a record's id, but only the directory has this.
    pub secret: String,
    /// The replica whose container mounts this volume, if the volume is anonymous.
    pub replica: Option<Replica>,
    /// The id of the task whose container created the anonymous volume.
    pub task_id: String,
    pub labels: Labels,
    pub options: Labels,
}

/// The receiving machine's report about one step of a [`Transfer`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TransferReport {
    /// The transfer's id and [`step`](Transfer::step).
    pub transfer: String,
    pub step: u64,
    /// Whether the step's data is complete and on disk.
    pub is_done: bool,
    /// The bytes that are copied, and the bytes that are known to need copying.
    pub bytes: u64,
    pub total_bytes: u64,
    /// Why the last attempt failed. The machine tries again unless `is_hopeless` is set.
    pub error: String,
    /// Whether another attempt cannot help, as with a full disk or a damaged backup.
    pub is_hopeless: bool,
}

/// A machine's report about the backups of one of its volumes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct BackupReport {
    pub last: Option<Backup>,
    /// Why the latest attempt failed. A success clears it.
    pub error: String,
    /// Whether an administrator has requested a backup that has not ended yet.
    pub is_requested: bool,
    /// The latest [`Volume::restored_generation`] for which the machine has requested a backup by itself.
    pub restored_generation: u64,
    /// When the machine checks the backups next.
    pub next_check: Timestamp,
    /// The damage that the last check has found.
    pub damage: String,
}

/// A volume that has backups in the cluster's bucket, as `GET /fleet/v1/volume-backups` lists it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SavedVolume {
    /// The record at the time of the newest backup.
    #[serde(flatten)]
    pub volume: Volume,
    /// Whether the cluster lacks the password of the backups, because another cluster made them.
    pub is_locked: bool,
}

/// A volume as `GET /fleet/v1/volumes` lists it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct VolumeStatus {
    #[serde(flatten)]
    pub volume: Volume,
    pub condition: Condition,
    /// The host names of the other machines that have a volume of this name, unless that is intended.
    pub duplicates: Vec<String>,
    /// The host names of the workers that claim to have a lost volume's data, but cannot prove it.
    pub found_on: Vec<String>,
    /// The report about the transfer's present step.
    pub progress: Option<TransferReport>,
    /// Why the latest backup failed.
    pub backup_error: String,
    /// The damage that the last check of the backups has found.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub backup_damage: String,
}

/// Whether a volume's data can be reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Condition {
    /// The machine is in contact, and has the data or is about to create it.
    #[default]
    Available,
    /// The machine is not in contact.
    Unreachable,
    /// The machine no longer has the volume's directory.
    Missing,
    /// The machine was removed from the cluster.
    MachineRemoved,
}

/// The body of `POST /fleet/v1/volumes/ID/move`. The volumes that a task mounts together with this one move too.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct MoveRequest {
    /// The receiving machine's id or host name. If it is empty, a manager chooses a machine that suits the users.
    pub to: String,
}

/// The body of `POST /fleet/v1/volumes/ID/restore`. The id need not have a record any more.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RestoreRequest {
    pub backup: Backup,
    /// The id of the volume that the backup was taken of, if that is an earlier volume than the one to restore.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub source_id: String,
    /// The receiving machine's id or host name. If it is empty, the volume stays on its machine, or a manager chooses
    /// another if that machine was removed.
    pub to: String,
    /// The name of a new volume, or of an existing Kubernetes claim, to restore into. That leaves the original alone.
    pub new_name: String,
    /// The record as the bucket has it. It is used only if the cluster has no record with this id.
    pub saved: Option<Volume>,
}
