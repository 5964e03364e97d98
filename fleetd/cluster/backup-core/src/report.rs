//! The backup status that a manager reports to rmachine and Prometheus. It contains no secrets.

use serde::{Deserialize, Serialize};

use crate::names::Backup;

/// The answer to `GET /fleet/v1/backups`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Report {
    pub disk: Target,
    /// The state of the uploads. Only the uploading manager reports it.
    pub bucket: Option<Target>,
    /// The backups on the manager's disk.
    pub files: Vec<Backup>,
    /// Whether a requested backup has yet to finish.
    pub is_busy: bool,
}

/// The state of the backups to one destination.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Target {
    /// The time of the newest backup, in seconds since 1970.
    pub newest: Option<i64>,
    /// A message if a backup has failed or is late.
    pub problem: Option<String>,
}

impl Report {
    /// Each target with its name.
    pub fn targets(&self) -> impl Iterator<Item = (&'static str, &Target)> {
        std::iter::once(("disk", &self.disk)).chain(self.bucket.iter().map(|bucket| ("bucket", bucket)))
    }

    /// The metrics, in Prometheus' text format.
    #[must_use]
    pub fn prometheus(&self) -> String {
        self.gauge("rmachine_backup_last_success_timestamp_seconds", |target| target.newest.unwrap_or(0))
            + &self.gauge("rmachine_backup_failing", |target| target.problem.is_some().into())
    }

    fn gauge(&self, name: &str, value: fn(&Target) -> i64) -> String {
        let lines =
            self.targets().map(|(label, target)| format!("{name}{{target=\"{label}\"}} {}\n", value(target)));
        std::iter::once(format!("# TYPE {name} gauge\n")).chain(lines).collect()
    }
}
