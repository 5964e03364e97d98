//! Reads the labels with which a service has a dump backed up instead of a volume's files.
//!
//! A dump is useless until a command turns it into files again, so neither label is valid without the other.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The label with the command whose output is the backup.
pub const DUMP_LABEL: &str = "rmachine.backup.dump";
/// The label with the command that reads a dump and fills an empty volume.
pub const RESTORE_LABEL: &str = "rmachine.backup.restore";
/// The label with the mount point of the volume that the dump stands for.
pub const PATH_LABEL: &str = "rmachine.backup.path";
/// The label with the time limit for the dump.
pub const TIMEOUT_LABEL: &str = "rmachine.backup.timeout";

const DEFAULT_TIMEOUT: Duration = Duration::from_hours(1);
const LONGEST_TIMEOUT: Duration = Duration::from_hours(24);
/// Loading takes longer than dumping, because a database builds its indexes again.
const RESTORE_FACTOR: u32 = 10;

/// The values of a service's labels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Commands {
    pub dump: String,
    pub restore: String,
    pub path: String,
    pub timeout: Duration,
}

impl Commands {
    /// Returns `None` if the service has none of the labels. `mount_points` has those of its volumes.
    pub fn of<'a>(
        label: impl Fn(&str) -> Option<&'a str>,
        mount_points: &[&str],
    ) -> Result<Option<Self>, String> {
        let labels = [DUMP_LABEL, RESTORE_LABEL, PATH_LABEL, TIMEOUT_LABEL];
        let Some(present) = labels.into_iter().find(|name| label(name).is_some()) else { return Ok(None) };
        let command = |name| {
            let command = label(name).filter(|command| !command.trim().is_empty());
            command
                .map(str::to_owned)
                .ok_or_else(|| format!("the label {present} needs a command in the label {name}"))
        };
        let dump = command(DUMP_LABEL)?;
        let restore = command(RESTORE_LABEL)?;
        let path = match (label(PATH_LABEL), mount_points) {
            (Some(path), _) | (None, &[path]) if path.starts_with('/') => {
                path.trim_end_matches('/').to_owned()
            }
            _ => {
                return Err(format!(
                    "the label {PATH_LABEL} must have the mount point of the volume that the dump stands for"
                ));
            }
        };
        let timeout = label(TIMEOUT_LABEL).map_or(Ok(DEFAULT_TIMEOUT), parse_timeout)?;
        Ok(Some(Self { dump, restore, path, timeout }))
    }

    /// Returns the time limit for the restore command.
    #[must_use]
    pub fn restore_timeout(&self) -> Duration {
        self.timeout.clamp(DEFAULT_TIMEOUT, LONGEST_TIMEOUT) * RESTORE_FACTOR
    }
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    go_duration::parse(text).ok().filter(|it| !it.is_zero() && *it <= LONGEST_TIMEOUT).ok_or_else(|| {
        format!("`{text:.40}` is not a valid value for the label {TIMEOUT_LABEL}: write a time up to 24h, such as `3h`")
    })
}

/// Returns a script for `sh -c` that runs a label's command. Where the shell can do that, a pipeline such as
/// `pg_dump | gzip` fails if any of its programs does.
#[must_use]
pub fn script(command: &str) -> String {
    format!("(set -o pipefail) 2>/dev/null && set -o pipefail; set -e\n{command}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOTH: [(&str, &str); 2] = [(DUMP_LABEL, "pg_dump"), (RESTORE_LABEL, "psql")];

    fn read(labels: &[(&str, &str)], mount_points: &[&str]) -> Result<Option<Commands>, String> {
        Commands::of(
            |name| labels.iter().find(|(key, _)| *key == name).map(|(_, value)| *value),
            mount_points,
        )
    }

    #[test]
    fn a_dump_needs_a_way_back() {
        assert_eq!(read(&[], &["/data"]), Ok(None));
        assert!(read(&BOTH[..1], &["/data"]).unwrap_err().ends_with(RESTORE_LABEL));
        assert!(read(&BOTH[1..], &["/data"]).unwrap_err().ends_with(DUMP_LABEL));
        assert!(read(&[BOTH[0], (RESTORE_LABEL, " ")], &["/data"]).is_err());
        assert!(read(&[BOTH[0], BOTH[1], (TIMEOUT_LABEL, "0")], &["/data"]).is_err());
    }

    #[test]
    fn the_volume_is_never_guessed() {
        assert_eq!(read(&BOTH, &["/data/"]).unwrap().unwrap().path, "/data");
        for mount_points in [&[][..], &["/data", "/uploads"]] {
            assert!(read(&BOTH, mount_points).unwrap_err().contains(PATH_LABEL));
            let commands = read(&[BOTH[0], BOTH[1], (PATH_LABEL, "/data")], mount_points);
            assert_eq!(commands.unwrap().unwrap().path, "/data");
        }
    }
}
