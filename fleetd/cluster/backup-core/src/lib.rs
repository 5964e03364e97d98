//! The rules of scheduled backups. fleetd applies them, with the files and buckets of `backup-store`.
//!
//! Each manager keeps snapshots of the store on its own disk, and the leader also uploads encrypted ones. Nothing records what has
//! been done: the names in the directory and in the bucket say it, so a restart, a new leader or a restore loses no state.
//!
//! A place in a bucket belongs to one cluster, whose id is in each name. A cluster that replaces a lost one has the same settings
//! and no data. It therefore neither uploads nor deletes there until a restore has given it the lost cluster's id.

pub mod names;
pub mod report;
pub mod retention;
pub mod schedule;
mod settings;

pub use settings::{Bucket, Location, Settings, Upload, format_every, parse_every};

/// The key of the [`Settings`] in the store. Only managers and administrators may read it.
pub const SETTINGS_KEY: &str = "/_rmachine/backup/settings";
/// Where a manager keeps its backups.
pub const DIRECTORY: &str = "/var/lib/fleet/backups";
