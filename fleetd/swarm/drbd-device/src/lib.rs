//! Drives the kernel's DRBD 8.4 through the `drbdsetup` and `drbdmeta` of the host image.
//!
//! ```text
//! ext4 ── /dev/drbdN ─┬─ loop device ── the preallocated file `data`
//!                     └─ loop device ── the file `metadata`
//! ```
//!
//! This crate decides nothing; `replication-core` does. The kernel calls `/usr/lib/drbd/handler` to fence its peer. That
//! script succeeds only during [`Resource::promote`], so after a lost link all writes stay suspended until
//! [`Resource::resume`]. DRBD exists only in machines, so everything but the parser is tested in `tests/tests/it/swarm`.

pub mod backing;
pub mod filesystem;
mod ioctl;
mod resource;
mod state;
mod tools;

use std::io;

pub use resource::{Address, Resource};
pub use tools::{Events, is_available};

/// The directory that has a subdirectory for each resource, and is empty after a boot. The handler knows it too.
pub const RUN_DIRECTORY: &str = "/run/replicated-volumes";

/// Why an operation on a copy failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("could not {action}")]
    Io {
        action: String,
        #[source]
        source: io::Error,
    },
    #[error("`{command}` failed: {message}")]
    Command { command: String, code: Option<i32>, message: String },
    #[error("the disk has {} MiB to spare, and the copy needs {} MiB more", .free >> 20, .needed >> 20)]
    NoSpace { free: u64, needed: u64 },
}

/// Returns a function that says which action an I/O error has prevented.
pub fn failed_to<E: Into<io::Error>>(action: impl Into<String>) -> impl FnOnce(E) -> Error {
    move |source| Error::Io { action: action.into(), source: source.into() }
}
