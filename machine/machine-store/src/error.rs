//! What can go wrong with files of the store.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use machine_types::MachineName;

/// What can go wrong with files of the store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A file or directory could not be read.
    #[error("could not read {}", path.display())]
    Read {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// A file or directory could not be written.
    #[error("could not write {}", path.display())]
    Write {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// A file or directory could not be removed.
    #[error("could not remove {}", path.display())]
    Remove {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// A record is not JSON, or not a machine's.
    #[error("{} does not describe a machine", path.display())]
    Parse {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: serde_json::Error,
    },
    /// A record has a format that this release does not know.
    #[error("{} was written by a newer rmachine (format {found}) and is left unchanged; upgrade rmachine", path.display())]
    NewerFormat {
        /// Which.
        path: PathBuf,
        /// Its `ConfigVersion`.
        found: u64,
    },
    /// No such machine.
    #[error(
        "Docker machine \"{0}\" does not exist. Use \"rmachine ls\" to list machines. Use \"rmachine create\" to add a new one."
    )]
    NoMachine(String),
    /// No such machine, but one whose name differs only in upper and lower case.
    #[error(
        "Docker machine \"{name}\" does not exist. Use \"rmachine ls\" to list machines. Use \"rmachine create\" to add a new one."
    )]
    OtherCase {
        /// What was looked for.
        name: String,
        /// The one that is there.
        similar: MachineName,
    },
    /// The machine has another name since.
    #[error("Docker machine \"{from}\" does not exist. It is called \"{to}\" now.")]
    Renamed {
        /// The name that was asked for.
        from: String,
        /// The one it has.
        to: String,
    },
    /// Someone else holds a lock for longer than we wait.
    #[error("another rmachine has worked on {what} for more than {} s", limit.as_secs())]
    Busy {
        /// On what.
        what: String,
        /// How long we waited.
        limit: Duration,
    },
    /// The user gave up while we waited for a lock.
    #[error("interrupted while waiting for another rmachine that works on {0}")]
    Interrupted(String),
    /// The user gave up while a large file was written.
    #[error("interrupted while writing {}", .0.display())]
    Cancelled(PathBuf),
}
