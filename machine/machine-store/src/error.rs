//! The errors of the store.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use machine_types::MachineName;

/// An error while accessing the store's files.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A file or directory could not be read.
    #[error("could not read {}", path.display())]
    Read {
        /// The path that could not be read.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A file or directory could not be written.
    #[error("could not write {}", path.display())]
    Write {
        /// The path that could not be written.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A file or directory could not be removed.
    #[error("could not remove {}", path.display())]
    Remove {
        /// The path that could not be removed.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A record is not valid JSON, or does not describe a machine.
    #[error("{} does not describe a machine", path.display())]
    Parse {
        /// The record's path.
        path: PathBuf,
        /// The JSON parser's error.
        #[source]
        source: serde_json::Error,
    },
    /// A record has a format that this release does not know.
    #[error("{} was written by a newer rmachine (format {found}) and is left unchanged; upgrade rmachine", path.display())]
    NewerFormat {
        /// The record's path.
        path: PathBuf,
        /// The record's `ConfigVersion`.
        found: u64,
    },
    /// No machine has this name.
    #[error(
        "Docker machine \"{0}\" does not exist. Use \"rmachine ls\" to list machines. Use \"rmachine create\" to add a new one."
    )]
    NoMachine(String),
    /// No machine has this name, but another machine's name differs only in case.
    #[error(
        "Docker machine \"{name}\" does not exist. Use \"rmachine ls\" to list machines. Use \"rmachine create\" to add a new one."
    )]
    OtherCase {
        /// The requested name.
        name: String,
        /// The name of the existing machine.
        similar: MachineName,
    },
    /// The machine has been renamed.
    #[error("Docker machine \"{from}\" does not exist. It is called \"{to}\" now.")]
    Renamed {
        /// The name that was asked for.
        from: String,
        /// The machine's current name.
        to: String,
    },
    /// Another process held a lock for longer than the timeout.
    #[error("another rmachine has worked on {what} for more than {} s", limit.as_secs())]
    Busy {
        /// A description of the locked object.
        what: String,
        /// How long we waited.
        limit: Duration,
    },
    /// The user interrupted the command while we waited for a lock.
    #[error("interrupted while waiting for another rmachine that works on {0}")]
    Interrupted(String),
    /// The user interrupted the command while a large file was written.
    #[error("interrupted while writing {}", .0.display())]
    Cancelled(PathBuf),
}
