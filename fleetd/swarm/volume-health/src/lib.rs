//! Decides which of a cluster's volumes need attention, and which command helps. `rmachine status`, the dashboard and
//! the metrics all use this crate, so that they agree. It does no I/O, and takes the time as an argument.

mod metrics;
mod replicated;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use swarm_api::Timestamp;
use swarm_api::volumes::{Condition, Phase, Volume, VolumeStatus};

/// The seconds by which a backup may be overdue. A large volume takes a while to upload.
const GRACE: i64 = 30 * 60;

/// The volumes in the answer to `GET /fleet/v1/volumes`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct Listing {
    pub volumes: Vec<VolumeStatus>,
    #[serde(default)]
    pub uploads: Uploads,
    /// The copies of those volumes that are replicated.
    #[serde(default)]
    pub replicated: Vec<replication_core::Summary>,
    /// What decides whether the machines can hold copies. Managers up to 0.5.0 list none.
    #[serde(default)]
    machines: replication_core::Cluster,
}

/// Whether a cluster backs up its volumes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "state")]
#[non_exhaustive]
pub enum Uploads {
    /// The cluster uploads nothing.
    #[default]
    NoBucket,
    /// The cluster uploads only its store.
    Off,
    /// The cluster uploads its volumes. An interval of zero means that it does so only on request.
    On { every_seconds: u64 },
}

/// Something that is wrong with a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    pub kind: ProblemKind,
    /// What is wrong, as a clause about the volume.
    pub reason: String,
    /// What the user can do. Commands are between backticks.
    pub remedy: String,
}

/// The kinds of [`Problem`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProblemKind {
    Lost,
    Duplicate,
    Transfer,
    Backup,
    /// The services of a replicated volume cannot start.
    Waiting,
    /// A volume has fewer current copies than it should have.
    Copies,
    /// A replicated volume does not get the size that its labels ask for.
    Size,
}

impl Listing {
    /// Creates a listing from its parts.
    #[must_use]
    pub fn new(volumes: Vec<VolumeStatus>, uploads: Uploads) -> Self {
        Self { volumes, uploads, ..Self::default() }
    }

    /// Returns the shortest word that identifies a volume in a command: `NAME`, `NAME@MACHINE` or its id.
    #[must_use]
    pub fn reference(&self, volume: &Volume) -> String {
        let others = || {
            let all = self.volumes.iter().map(|status| &status.volume);
            all.filter(|other| other.title() == volume.title() && other.id != volume.id)
        };
        if others().next().is_none() {
            volume.title().to_owned()
        } else if others().all(|other| other.hostname != volume.hostname) {
            format!("{}@{}", volume.title(), volume.hostname)
        } else {
            volume.id.clone()
        }
    }

    /// Returns a volume's problems, the most serious first. The remedies name `cluster`, unless it is empty.
    #[must_use]
    pub fn problems(&self, status: &VolumeStatus, cluster: &str, now: Timestamp) -> Vec<Problem> {
        let volume = &status.volume;
        let command_for = |volume: &Volume, verb: &str, rest: &str| {
            let flag = if cluster.is_empty() { String::new() } else { format!(" --cluster {cluster}") };
            format!("`rmachine volume {verb} {}{rest}{flag}`", self.reference(volume))
        };
        let command = |verb: &str, rest: &str| command_for(volume, verb, rest);
        let mut problems = self.problems_of_copies(volume, cluster);
        let mut add = |kind, reason, remedy| problems.push(Problem { kind, reason, remedy });
        let loss = loss(status);
        if let Some(reason) = loss.clone() {
            let empty = match volume.kubectl_delete() {
                Some(command) => format!("`{command}` gives it up"),
                None => format!("{} lets its services start empty", command("rm", "")),
            };
            let mut remedy = match &volume.last_backup {
                Some(backup) => format!(
                    "{} restores its backup from {} ago, and {empty}",
                    command("restore", ""),
                    age(backup.time, now)
                ),
                None => format!("it has no backup; {empty}"),
            };
            if let Some(machine) = status.found_on.first() {
                let confirm = command("move", &format!(" {machine}"));
                remedy = format!(
                    "{machine} claims to have the data, and {confirm} accepts that; otherwise {remedy}"
                );
            }
            add(ProblemKind::Lost, reason, remedy);
        }
        let recorded_on = |machine: &String| {
            let mut all = self.volumes.iter().map(|status| &status.volume);
            // A new machine may have the name of this volume's lost machine.
            all.find(|other| other.id != volume.id && other.name == volume.name && other.hostname == *machine)
        };
        // The advice must never be to remove the volume that more services use.
        let is_lesser =
            |machine: &&String| recorded_on(machine).is_none_or(|it| it.users.len() <= volume.users.len());
        if let Some(other) = status.duplicates.iter().find(is_lesser) {
            let other_data =
                format!("there is other data under the same name on {}", status.duplicates.join(", "));
            let (reason, is_right) = match loss {
                Some(_) => (other_data, "its backup".to_owned()),
                None => (format!("it is on {}, but {other_data}", volume.hostname), volume.hostname.clone()),
            };
            let removal = match recorded_on(other) {
                Some(recorded) => command_for(recorded, "rm", ""),
                None => format!("`rmachine ssh {other} docker volume rm {}`", volume.name),
            };
            let remedy = format!(
                "if {is_right} has the right data, copy what you need from {other}, and run {removal}"
            );
            add(ProblemKind::Duplicate, reason, remedy);
        }
        if let Some(transfer) = volume.transfer.as_ref().filter(|transfer| transfer.phase == Phase::Failed) {
            let (verb, rest) = if transfer.backup.is_some() { ("restore", "") } else { ("move", " MACHINE") };
            let remedy =
                format!("{} tries again, and {} gives up", command(verb, rest), command(verb, " --cancel"));
            add(ProblemKind::Transfer, format!("its {verb} failed: {}", transfer.error), remedy);
        }
        if loss.is_none()
            && let Some(reason) = self.lack_of_backup(status, now)
        {
            let remedy = match status.condition {
                Condition::Unreachable => format!("its machine {} must answer first", volume.hostname),
                _ => format!("{} takes one now", command("backup", "")),
            };
            add(ProblemKind::Backup, reason, remedy);
        } else if loss.is_none() && !status.backup_damage.is_empty() {
            let remedy = format!(
                "{} uploads again what the volume still has; other damage stays until the older backups expire",
                command("backup", "")
            );
            add(ProblemKind::Backup, format!("its backups are damaged: {}", status.backup_damage), remedy);
        }
        problems
    }

    /// Returns advice if services use volumes that no schedule backs up. That is the user's choice, and not a problem.
    #[must_use]
    pub fn advice(&self, cluster: &str) -> Option<String> {
        if !self.volumes.iter().any(|status| needs_backups(&status.volume)) {
            return None;
        }
        let flag = if cluster.is_empty() { String::new() } else { format!(" --cluster {cluster}") };
        let set = format!("rmachine cluster backups set{flag}");
        Some(match self.uploads {
            Uploads::NoBucket => format!(
                "volumes are not backed up, because the cluster uploads to no bucket: see `{set} --help`"
            ),
            Uploads::Off => {
                format!("volumes are not backed up: `{set} --volumes on` adds them to the uploads")
            }
            Uploads::On { every_seconds: 0 } => {
                format!("volumes are backed up only on request: `{set} --every 12h` sets a schedule")
            }
            Uploads::On { .. } => return None,
        })
    }

    fn lack_of_backup(&self, status: &VolumeStatus, now: Timestamp) -> Option<String> {
        let volume = &status.volume;
        let Uploads::On { every_seconds } = self.uploads else { return None };
        if !needs_backups(volume) {
            return None;
        }
        if !status.backup_error.is_empty() {
            return Some(format!("it has no recent backup: {}", status.backup_error));
        }
        let every = i64::try_from(every_seconds).ok().filter(|seconds| *seconds > 0)?;
        match &volume.last_backup {
            Some(backup) => (seconds_between(backup.time, now) > every.saturating_add(GRACE))
                .then(|| format!("its last backup was {} ago", age(backup.time, now))),
            None => (seconds_between(volume.created_at, now) > GRACE).then(|| "it has no backup".to_owned()),
        }
    }
}

/// Returns why the services of a volume cannot get its data, unless a transfer is about to bring it back.
fn loss(status: &VolumeStatus) -> Option<String> {
    let volume = &status.volume;
    if volume.transfer.as_ref().is_some_and(|transfer| transfer.phase != Phase::Failed) {
        return None;
    }
    match status.condition {
        // Kubernetes deletes the directory of a deleted claim a moment before its record goes.
        _ if volume.persistent_volume().is_some() && volume.claim.is_empty() => None,
        Condition::Missing => Some(format!("its data is missing on {}", volume.hostname)),
        Condition::MachineRemoved if !volume.users.is_empty() && !volume.per_machine => {
            Some(format!("its machine {} was removed", volume.hostname))
        }
        _ => None,
    }
}

/// A volume with options keeps its data outside the engine's directory, where backups do not reach.
fn needs_backups(volume: &Volume) -> bool {
    !volume.users.is_empty() && volume.options.is_empty()
}

/// Returns how long ago `time` was, such as `3 h 5 min`.
#[must_use]
pub fn age(time: Timestamp, now: Timestamp) -> String {
    let seconds = seconds_between(time, now);
    let minutes = seconds / 60;
    match minutes {
        0 => format!("{seconds} s"),
        1..60 => format!("{minutes} min"),
        60..2880 => format!("{} h {} min", minutes / 60, minutes % 60),
        _ => format!("{} days", minutes / 1440),
    }
}

fn seconds_between(earlier: Timestamp, later: Timestamp) -> i64 {
    later.0.saturating_sub(earlier.0).max(0) / 1_000_000_000
}
